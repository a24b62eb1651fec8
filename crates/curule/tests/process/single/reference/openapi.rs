//! The OpenAPI document: the agent's table of routes, with the shapes from `operations.txt`, `parameters.txt` and
//! `types.txt`. A real agent must answer the requests of `tour.txt` in these shapes, without any other field.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::assert_current;
use super::routes::{Operation, operations};
use crate::clusters::streams::Stream;
use crate::harness::Home;

const JSON: &str = "application/json";
const TYPES: &str = "#/components/schemas/";
const EVENTS: &str = "Server-sent events without an end. The data of an event is JSON. Its schema is KeyEvent, ServiceEvent, \
                      CheckEvent, SyncedEvent, ResetEvent or ErrorEvent, by the name of the event.";
const OF_EVERY_READ: &str = "dc index wait stale consistent";

fn lines(file: &'static str) -> impl Iterator<Item = &'static str> {
    file.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn columns<const N: usize>(line: &str) -> [&str; N] {
    line.split('|').map(str::trim).collect::<Vec<_>>().try_into().unwrap_or_else(|_| panic!("columns of {line}"))
}

fn schema(shape: &str) -> Value {
    let within = |open, close| shape.strip_prefix(open)?.strip_suffix(close);
    if let Some(shape) = shape.strip_suffix('?') {
        return nullable(schema(shape));
    }
    match (shape, within('[', ']'), within('{', '}')) {
        (_, Some(item), _) => json!({"type": "array", "items": schema(item)}),
        (_, _, Some(value)) => json!({"type": "object", "additionalProperties": schema(value)}),
        ("str" | "text", ..) => json!({"type": "string"}),
        ("int", ..) => json!({"type": "integer", "format": "int64"}),
        ("span", ..) => json!({"anyOf": [schema("str"), schema("int")], "description": "A duration, or nanoseconds."}),
        ("num", ..) => json!({"type": "number"}),
        ("bool" | "flag", ..) => json!({"type": "boolean"}),
        ("bytes", ..) => json!({"type": "string", "format": "byte"}),
        ("raw", ..) => json!({"type": "string", "format": "binary"}),
        ("events", ..) => json!({"type": "string", "description": EVENTS}),
        ("object", ..) => json!({"type": "object"}),
        _ if shape.contains('/') => json!({"type": "string", "enum": shape.split('/').collect::<Vec<_>>()}),
        _ => json!({"$ref": format!("{TYPES}{shape}")}),
    }
}

fn nullable(schema: Value) -> Value {
    // OpenAPI 3.0 ignores everything beside a reference.
    let mut schema = if schema.get("$ref").is_some() { json!({"allOf": [schema]}) } else { schema };
    schema["nullable"] = true.into();
    schema
}

fn types() -> Map<String, Value> {
    let mut types = Map::new();
    for (name, groups) in lines(include_str!("types.txt")).map(|line| line.split_once(": ").expect("a type")) {
        let (mut fields, mut required) = (Map::new(), Vec::new());
        for group in groups.split("; ") {
            if let Some(other) = group.strip_prefix('+') {
                let other: &Value = &types[other];
                fields.extend(other["properties"].as_object().cloned().unwrap_or_default());
                required.extend(other["required"].as_array().cloned().unwrap_or_default());
                continue;
            }
            let (names, shape) = group.rsplit_once(' ').expect("fields and their shape");
            let shape = if shape.starts_with(['[', '{']) { nullable(schema(shape)) } else { schema(shape) };
            fields.extend(names.split(' ').map(|name| (name.trim_end_matches('!').to_owned(), shape.clone())));
            required.extend(names.split(' ').filter_map(|name| name.strip_suffix('!')).map(Value::from));
        }
        let mut schema = json!({"type": "object", "properties": fields});
        if !required.is_empty() {
            schema["required"] = required.into();
        }
        types.insert(name.to_owned(), schema);
    }
    types
}

/// The key of a component cannot have a colon.
fn parameter_key(name: &str) -> String {
    name.trim_end_matches('!').replace(':', ".")
}

fn parameters() -> Map<String, Value> {
    let parameter = |[name, shape, meaning]: [&str; 3]| {
        let more = if shape == "flag" { " Leave it out to turn it off." } else { "" };
        let parameter = json!({
            "name": name.split([':', '!']).next(), "in": "query", "required": name.ends_with('!'),
            "schema": schema(shape), "description": format!("{meaning}{more}"),
        });
        (parameter_key(name), parameter)
    };
    lines(include_str!("parameters.txt")).map(columns).map(parameter).collect()
}

/// The shapes of a body, by their media types.
fn content<'a>(shapes: impl IntoIterator<Item = &'a str>) -> Value {
    let mut media = BTreeMap::<&str, Vec<Value>>::new();
    for shape in shapes.into_iter().filter(|shape| *shape != "none") {
        let kind = match shape {
            "raw" => "application/octet-stream",
            "text" => "text/plain",
            "events" => "text/event-stream",
            _ => JSON,
        };
        media.entry(kind).or_default().push(schema(shape));
    }
    let one = |mut all: Vec<Value>| if all.len() == 1 { all.remove(0) } else { json!({"anyOf": all}) };
    media.into_iter().map(|(kind, all)| (kind.to_owned(), json!({"schema": one(all)}))).collect()
}

/// Adds the columns of a line of `operations.txt`.
fn describe(operation: &mut Value, [name, parameters, body, responses]: [&str; 4]) {
    operation["operationId"] = name.into();
    let reference = |name| json!({"$ref": format!("#/components/parameters/{}", parameter_key(name))});
    let named = parameters.replace("@read", OF_EVERY_READ);
    operation["parameters"].as_array_mut().expect("a list").extend(named.split_whitespace().map(reference));
    if !body.is_empty() {
        operation["requestBody"] = json!({"required": true, "content": content([body])});
    }
    let (others, usual): (Vec<&str>, _) = responses.split(' ').partition(|shape| shape.contains(':'));
    let mut all = json!({
        "200": {"description": "Success.", "content": content(usual)},
        "default": {"description": "An error, with its cause as text."},
    });
    if named.contains("index") {
        let index = json!({"description": "The index for the next request that waits.", "schema": schema("int")});
        all["200"]["headers"] = json!({"X-Consul-Index": index});
    }
    for (status, shape) in others.iter().filter_map(|other| other.split_once(':')) {
        all[status] = json!({"description": "The body says what has failed.", "content": content([shape, "text"])});
    }
    operation["responses"] = all;
}

fn paths() -> BTreeMap<&'static str, Map<String, Value>> {
    let mut paths = BTreeMap::<_, Map<String, Value>>::new();
    for Operation { method, path, summary, permission } in operations() {
        let name = path.split_once('{').map(|(_, rest)| rest.trim_end_matches('}'));
        let parameter = name.map(|name| json!({"name": name, "in": "path", "required": true, "schema": schema("str")}));
        let operation = json!({
            "summary": summary, "description": format!("Permission: {permission}."), "parameters": Vec::from_iter(parameter),
            "tags": [path.split('/').nth(2)], "responses": {"default": {"description": "As in Consul."}},
        });
        paths.entry(path).or_default().insert(method.to_lowercase(), operation);
    }
    let plain = paths.clone();
    for [request, rest @ ..] in lines(include_str!("operations.txt")).map(columns::<5>) {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        // The route of `/v1/query/{id}` also serves `/v1/query/{id}/execute`.
        let (method, route) = (method.to_lowercase(), path.split_inclusive('}').next().unwrap_or(path));
        let operation = plain.get(route).and_then(|methods| methods.get(&method));
        let mut operation = operation.unwrap_or_else(|| panic!("no route serves {request}")).clone();
        describe(&mut operation, rest);
        paths.entry(path).or_default().insert(method, operation);
    }
    paths
}

#[test]
fn the_document_is_current() {
    // One item on each line keeps the file short, and its changes readable.
    fn block(items: impl IntoIterator<Item = (impl AsRef<str>, impl Into<Value>)>) -> String {
        let lines: Vec<_> =
            items.into_iter().map(|(key, value)| format!("{:?}: {}", key.as_ref(), value.into())).collect();
        format!("{{\n{}\n}}", lines.join(",\n"))
    }
    let description = "An operation without an operationId has only its route and its permission here. The last part \
                       of a path may contain slashes.";
    let text = format!(
        "{{\"openapi\": \"3.0.3\", \"info\": {}, \"security\": {},\n\"paths\": {},\n\"components\": {{\"securitySchemes\": {},\n\
         \"parameters\": {},\n\"schemas\": {}}}}}\n",
        json!({"title": "Curule", "version": "1", "description": description}),
        json!([{"token": []}, {}]),
        block(paths()),
        json!({"token": {"type": "apiKey", "in": "header", "name": "X-Consul-Token"}}),
        block(parameters()),
        block(types()),
    );
    let document: Value = serde_json::from_str(&text).unwrap();
    for reference in text.split("\"$ref\":\"#").skip(1).filter_map(|rest| rest.split('"').next()) {
        assert!(document.pointer(reference).is_some(), "{reference} does not exist");
    }
    assert_current("openapi.json", &text);
}

/// Says where a value does not fit. A type may not have other fields than those that it lists.
fn check(value: &Value, schema: &Value, types: &Map<String, Value>) -> Result<(), String> {
    if let Some(name) = schema["$ref"].as_str() {
        return check(value, &types[&name[TYPES.len()..]], types);
    }
    if value.is_null() && schema["nullable"] == true {
        return Ok(());
    }
    if let Some(choices) = schema["anyOf"].as_array().or(schema["allOf"].as_array()) {
        let faults: Vec<String> = choices.iter().filter_map(|choice| check(value, choice, types).err()).collect();
        return if faults.len() < choices.len() { Ok(()) } else { Err(faults.join(", or ")) };
    }
    let field = |(name, value): (&String, &Value)| match (schema.get("properties"), schema.get("additionalProperties"))
    {
        (Some(known), _) if known.get(name).is_none() => Err(format!("{name} is not listed")),
        (Some(known), _) => check(value, &known[name], types).map_err(|fault| format!("{name}: {fault}")),
        (None, Some(each)) => check(value, each, types),
        (None, None) => Ok(()),
    };
    let has_required = || {
        schema["required"]
            .as_array()
            .into_iter()
            .flatten()
            .flat_map(Value::as_str)
            .all(|name| value.get(name).is_some())
    };
    match (schema["type"].as_str().unwrap_or_default(), value) {
        ("object", Value::Object(fields)) if has_required() => fields.iter().try_for_each(field),
        ("array", Value::Array(items)) => items.iter().try_for_each(|item| check(item, &schema["items"], types)),
        ("string", Value::String(_)) if schema["enum"].as_array().is_none_or(|words| words.contains(value)) => Ok(()),
        ("integer", Value::Number(number)) if !number.is_f64() => Ok(()),
        ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => Ok(()),
        (kind, _) => Err(format!("{value} does not fit its {kind}")),
    }
}

/// How well a path of the document fits that of a request.
fn fit(template: &str, path: &str) -> Option<usize> {
    let Some((start, rest)) = template.split_once('{') else { return (template == path).then_some(usize::MAX) };
    let (_, end) = rest.split_once('}')?;
    path.strip_prefix(start)?.ends_with(end).then_some(start.len() + end.len())
}

#[test]
fn an_agent_answers_as_the_document_says() {
    let home = Home::dev().config(r#"acl { enabled = true tokens { initial_management = "root" } }"#);
    let home = home.config(r#"external_checks { enabled = true allowed_cidrs = ["127.0.0.4/32"] }"#);
    let agent = home.start();
    let (paths, types, mut kept, mut faults) = (paths(), types(), Vec::<(String, String)>::new(), Vec::new());
    for line in lines(include_str!("tour.txt")) {
        let line = kept.iter().fold(line.to_owned(), |line, (name, value)| line.replace(name, value));
        let (request, keep) = line.split_once(" -> ").unwrap_or((&line, ""));
        let mut words = request.splitn(3, ' ');
        let [method, target, body] = std::array::from_fn(|_| words.next().unwrap_or_default());
        let path = target.split('?').next().unwrap_or_default();
        let (_, methods) = paths.iter().max_by_key(|(template, _)| fit(template, path)).expect("there are paths");
        let operation = &methods[&method.to_lowercase()];
        let answer = agent.call(method, target).header("X-Consul-Token", "root").body(body).send();
        let response = &operation["responses"][answer.code.to_string()];
        assert!(response.is_object(), "{request}: status {}, {}", answer.code, answer.text());
        let is_json = answer.find("Content-Type") == Some(JSON) && !answer.body.is_empty();
        let sent = operation["requestBody"]["content"].get(JSON).map(|_| serde_json::from_str(body).expect("JSON"));
        for (value, place) in [(sent, &operation["requestBody"]), (is_json.then(|| answer.json()), response)] {
            let fault = value.and_then(|value| check(&value, &place["content"][JSON]["schema"], &types).err());
            faults.extend(fault.map(|fault| format!("{method} {target}: {fault}")));
        }
        if let Some((name, pointer)) = keep.split_once('=') {
            let value = answer.json().pointer(pointer).map(|value| value.to_string().replace('"', ""));
            kept.push((format!("${name}"), value.expect("the response has it")));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn a_stream_has_the_parameters_and_events_of_the_document() {
    let agent = Home::dev().start();
    let service = json!({"Node": "a", "Address": "127.0.0.2", "Service": {"Service": "a"}, "Check": {"Name": "a"}});
    agent.put("/v1/catalog/register", service.to_string()).status(200);
    agent.put("/v1/kv/a", "1").status(200);
    let (paths, types, parameters) = (paths(), types(), parameters());
    let listed = paths["/v1/watch"]["get"]["parameters"].as_array().expect("a list").iter();
    let listed = listed.filter_map(|one| parameters.get(one["$ref"].as_str()?.rsplit('/').next()?));
    let selectors = listed.filter(|one| one["schema"]["type"] == "array").filter_map(|one| one["name"].as_str());
    // The history does not have this index, so the stream begins with a reset.
    let query = selectors.fold("index=1000000".to_owned(), |query, name| query + "&" + name + "=a");
    let fields = types["Selectors"]["properties"].as_object().expect("it has fields");
    let body: Value = fields.keys().map(|field| (field.clone(), json!(["a"]))).collect();
    let streams = [Stream::request(&agent, &query, "", ""), Stream::request(&agent, "", "1000000", &body.to_string())];
    agent.call("DELETE", "/v1/kv/a").status(200);
    for mut stream in streams {
        for name in ["Reset", "Key", "Service", "Check", "Synced", "Key"] {
            let mut data = stream.event();
            let event = data.as_object_mut().and_then(|fields| fields.remove("Event"));
            assert_eq!(event, Some(name.to_lowercase().into()));
            assert_eq!(check(&data, &types[&format!("{name}Event")], &types), Ok(()), "{name}");
        }
    }
}
