//! Adapts Envoy's routes to what gRPC's libraries support.
//!
//! Invariants: a call takes the same route as through Envoy, and is not retried in more cases.

use std::collections::BTreeSet;

use regex::Regex;
use serde_json::{Value, json};

use crate::envoy::named_matcher;
use crate::plan::route::WHOLE;

const MILLION: u64 = 1_000_000;
/// The retry conditions that gRPC has.
const STATUSES: [&str; 5] = ["cancelled", "deadline-exceeded", "internal", "resource-exhausted", "unavailable"];
/// These cover a broken connection, which gRPC reports as `unavailable`. It retries a failed attempt to connect itself.
const BROKEN_CONNECTION: [&str; 3] = ["5xx", "gateway-error", "reset"];
const HEADER_CHANGES: [&str; 4] =
    ["request_headers_to_add", "request_headers_to_remove", "response_headers_to_add", "response_headers_to_remove"];

pub(super) fn adapt(mut routes: Vec<Value>, warnings: &mut BTreeSet<String>) -> Vec<Value> {
    make_fractions_independent(&mut routes);
    routes.retain_mut(|route| adapt_match(&mut route["match"], warnings));
    for route in &mut routes {
        if !route["route"].is_object() {
            // Java rejects a direct response. With this action, the call fails as unavailable.
            *route = json!({"match": route["match"].take(), "non_forwarding_action": {}});
            continue;
        }
        let splits = route["route"]["weighted_clusters"]["clusters"].as_array().into_iter().flatten();
        if splits.chain([&*route]).any(changes_requests) {
            warnings.insert("gRPC clients change no headers and no paths".to_owned());
        }
        adapt_action(&mut route["route"]);
    }
    routes
}

fn changes_requests(message: &Value) -> bool {
    HEADER_CHANGES.iter().any(|field| message[field].as_array().is_some_and(|changes| !changes.is_empty()))
        || message["route"]["prefix_rewrite"].as_str().is_some_and(|prefix| !prefix.is_empty())
}

/// Envoy draws one random number for all routes, and gRPC draws one for each.
fn make_fractions_independent(routes: &mut [Value]) {
    let mut before = 0;
    for route in routes {
        let Some(sum) = route["match"]["runtime_fraction"]["default_value"]["numerator"].as_u64() else {
            before = 0;
            continue;
        };
        let numerator = (sum - before) * MILLION / (u64::from(WHOLE) - before).max(1);
        route["match"]["runtime_fraction"]["default_value"] = json!({"numerator": numerator, "denominator": "MILLION"});
        before = sum;
    }
}

/// Returns whether a call can match. Each one is a POST without parameters, but the libraries do not see its method.
fn adapt_match(matcher: &mut Value, warnings: &mut BTreeSet<String>) -> bool {
    let mut can_match = matcher["query_parameters"].as_array().is_none_or(Vec::is_empty);
    let Some(headers) = matcher.get_mut("headers").and_then(Value::as_array_mut) else { return can_match };

    let mut kept = Vec::new();
    for mut header in std::mem::take(headers) {
        let name = header["name"].as_str().unwrap_or_default().to_ascii_lowercase();
        let is_inverted = header["invert_match"] == true;
        let condition = &header["string_match"];
        if name == ":method" {
            can_match &= accepts(condition, "POST") != is_inverted;
            continue;
        }
        if name == ":path" && !is_inverted && matcher["prefix"] == "/" {
            match_path(matcher, condition);
            continue;
        }

        if name.starts_with(':') {
            warnings.insert(format!("a route may take no calls: not all gRPC clients see the header {name}"));
        }
        if is_inverted && condition.is_object() {
            // In Node, an inverted condition would also match a call without the header.
            kept.push(named_matcher(&name, None));
        }
        header["name"] = name.into();
        kept.push(header);
    }

    matcher["headers"] = kept.into();
    can_match
}

/// A condition on a header's value, as a regular expression for all of it. Without a condition, any value matches.
fn pattern_of(condition: &Value) -> String {
    let literal = |field: &str| condition[field].as_str().map(regex::escape);
    literal("exact")
        .or_else(|| literal("prefix").map(|prefix| format!("{prefix}.*")))
        .or_else(|| literal("suffix").map(|suffix| format!(".*{suffix}")))
        .unwrap_or_else(|| condition["safe_regex"]["regex"].as_str().unwrap_or(".*").to_owned())
}

fn accepts(condition: &Value, value: &str) -> bool {
    Regex::new(&format!("^(?:{})$", pattern_of(condition))).is_ok_and(|regex| regex.is_match(value))
}

/// Turns a route for any path into one for the paths that meet a condition.
fn match_path(matcher: &mut Value, condition: &Value) {
    if let Some(fields) = matcher.as_object_mut() {
        fields.retain(|field, _| field != "prefix" && field != "case_sensitive");
    }
    matcher["safe_regex"] = json!({"regex": pattern_of(condition)});
}

fn adapt_action(action: &mut Value) {
    if let Some(timeout) = action.get_mut("timeout").map(Value::take).filter(Value::is_string) {
        action["max_stream_duration"] = json!({"max_stream_duration": timeout});
    }
    if let Some(splits) = action.pointer_mut("/weighted_clusters/clusters").and_then(Value::as_array_mut) {
        splits.retain(|split| split["weight"] != 0);
    }
    if let Some(policies) = action.get_mut("hash_policy").and_then(Value::as_array_mut) {
        policies.retain(|policy| policy["header"].is_object());
        for name in policies.iter_mut().map(|policy| &mut policy["header"]["header_name"]) {
            *name = name.as_str().unwrap_or_default().to_ascii_lowercase().into();
        }
    }
    action["retry_policy"] = retry_policy(&action["retry_policy"]).into();
}

fn retry_policy(of_envoy: &Value) -> Option<Value> {
    let conditions = of_envoy["retry_on"].as_str()?.split(',');
    let conditions = conditions.map(|own| if BROKEN_CONNECTION.contains(&own) { "unavailable" } else { own });
    let statuses: BTreeSet<&str> = conditions.filter(|own| STATUSES.contains(own)).collect();
    (!statuses.is_empty())
        .then(|| json!({"retry_on": Vec::from_iter(statuses).join(","), "num_retries": of_envoy["num_retries"]}))
}
