//! The reference of the HTTP routes as a page.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use api::http::Guard;

use super::{GENERATED, assert_current};

pub(super) struct Operation {
    pub method: &'static str,
    pub path: &'static str,
    pub summary: &'static str,
    pub permission: String,
}

/// Joins the agent's table of routes with `routes.txt`. Each must have every route of the other.
pub(super) fn operations() -> Vec<Operation> {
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
        "# HTTP routes\n\n{GENERATED}\n\nSend a token as `X-Consul-Token`. Lists leave out what it may not read. The last part of a \
         path may contain slashes.\n\n[openapi.json](openapi.json) has the parameters, bodies and responses of keys, \
         transactions, sessions, the agent, the catalog, health,\nprepared queries, events, streaming watches, ACLs and the status. You can \
         generate a client from it. Consul's other routes keep [their formats](../consul/compatibility.md).\n\n| route | is or does | permission |\n|---|---|---|\n"
    );
    for same in operations().chunk_by(|one, other| (one.path, &one.permission) == (other.path, &other.permission)) {
        let (methods, first) = (same.iter().map(|operation| operation.method).collect::<Vec<_>>(), &same[0]);
        writeln!(text, "| `{} {}` | {} | {} |", methods.join(", "), first.path, first.summary, first.permission)
            .unwrap();
    }
    assert_current("routes.md", &text);
}
