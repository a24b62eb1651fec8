//! The reference of the HTTP routes, as a page and as OpenAPI.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use api::http::Guard;
use serde_json::{Value, json};

use super::{GENERATED, assert_current};

struct Operation {
    method: &'static str,
    path: &'static str,
    summary: &'static str,
    permission: String,
}

/// Joins the agent's table of routes with `routes.txt`. Each must have every route of the other.
fn operations() -> Vec<Operation> {
    let lines = include_str!("routes.txt").lines().filter(|line| !line.starts_with('#'));
    let rows = lines.map(|line| line.split('|').map(str::trim).collect::<Vec<_>>());
    let mut described: BTreeMap<&str, Vec<&str>> =
        rows.map(|row| (row[0].split('{').next().unwrap_or_default(), row)).collect();
    let (mut all, mut faults) = (Vec::new(), Vec::new());
    for route in api::routes() {
        let Some(row) = described.remove(route.pattern) else {
            faults.push(route.pattern.to_owned());
            continue;
        };
        for method in if route.methods.is_empty() { &["GET", "PUT", "DELETE"] } else { route.methods } {
            let written = row.get(if *method == "GET" { 2 } else { 3 }).filter(|text| !text.is_empty());
            let permission = match (route.guard, written) {
                (Guard::Agent(access), _) => format!("agent:{access:?}").to_lowercase(),
                (Guard::Node(access), _) => format!("node:{access:?}").to_lowercase(),
                (Guard::Operator(access), _) => format!("operator:{access:?}").to_lowercase(),
                (Guard::Open(_), _) => "none".to_owned(),
                (Guard::Handler(text), _) | (_, Some(&text)) => text.to_owned(),
                (Guard::Executed | Guard::Bearer(_), None) => {
                    faults.push(format!("the permission for {method} {}", route.pattern));
                    continue;
                }
            };
            all.push(Operation { method, path: row[0], summary: row[1], permission });
        }
    }
    assert!(
        faults.is_empty() && described.is_empty(),
        "routes.txt lacks {faults:?}, and has too much: {:?}",
        described.keys()
    );
    all.sort_by_key(|operation| operation.path);
    all
}

#[test]
fn the_page_is_current() {
    let mut text = format!(
        "# HTTP routes\n\n{GENERATED}\n\nParameters and bodies are [those of Consul](../consul/compatibility.md). Send a token as \
         `X-Consul-Token`. Lists leave out what it may not read.\nThe last part of a path may contain slashes. The same table is \
         in [openapi.json](openapi.json).\n\n| route | is or does | permission |\n|---|---|---|\n"
    );
    for same in operations().chunk_by(|one, other| (one.path, &one.permission) == (other.path, &other.permission)) {
        let (methods, first) = (same.iter().map(|operation| operation.method).collect::<Vec<_>>(), &same[0]);
        writeln!(text, "| `{} {}` | {} | {} |", methods.join(", "), first.path, first.summary, first.permission)
            .unwrap();
    }
    assert_current("routes.md", &text);
}

#[test]
fn the_openapi_document_is_current() {
    let mut paths = BTreeMap::<&str, BTreeMap<String, Value>>::new();
    for Operation { method, path, summary, permission } in operations() {
        let name = path.split_once('{').map(|(_, rest)| rest.trim_end_matches('}'));
        let parameter =
            name.map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}));
        let operation = json!({
            "summary": summary, "description": format!("Permission: {permission}."), "parameters": Vec::from_iter(parameter),
            "responses": {"default": {"description": "As in Consul."}},
        });
        paths.entry(path).or_default().insert(method.to_lowercase(), operation);
    }
    let head = json!({
        "openapi": "3.0.3", "info": {"title": "Curule", "version": "1", "description": "Routes and permissions, without bodies."},
        "components": {"securitySchemes": {"token": {"type": "apiKey", "in": "header", "name": "X-Consul-Token"}}},
        "security": [{"token": []}, {}],
    });
    // One path on each line keeps the file short, and its changes readable.
    let lines: Vec<String> =
        paths.iter().map(|(path, operations)| format!("{path:?}: {}", json!(operations))).collect();
    let head = head.to_string();
    let text = format!("{}, \"paths\": {{\n{}\n}}}}\n", &head[..head.len() - 1], lines.join(",\n"));
    assert!(serde_json::from_str::<Value>(&text).unwrap()["paths"]["/v1/kv/{key}"]["put"].is_object());
    assert_current("openapi.json", &text);
}
