//! Limits the parts of an entry that cost more than their size.
//!
//! Invariants: only a user's write is checked, never `apply`. The check comes before validation.

use super::Body;

/// The format is parsed into a tree, which can take a hundred times its size.
const JSON_FORMAT_BYTES_MAX: usize = 32 << 10;
/// The leader tries each host name of a route on each listener of each of its parents. Kubernetes allows 64 listeners,
/// 32 parents and 16 host names.
const LISTENERS_MAX: usize = 512;
const PARENTS_MAX: usize = 64;
const HOSTNAMES_MAX: usize = 256;

pub(super) fn check(body: &Body) -> Result<(), String> {
    match body {
        Body::ProxyDefaults(defaults) => {
            at_most(defaults.access_logs.json_format.len(), JSON_FORMAT_BYTES_MAX, "bytes in AccessLogs.JSONFormat")
        }
        Body::ApiGateway(gateway) => at_most(gateway.listeners.len(), LISTENERS_MAX, "Listeners"),
        Body::HttpRoute(route) => {
            at_most(route.parents.as_ref().map_or(0, Vec::len), PARENTS_MAX, "Parents")?;
            at_most(route.hostnames.as_ref().map_or(0, Vec::len), HOSTNAMES_MAX, "Hostnames")
        }
        Body::TcpRoute(route) => at_most(route.parents.as_ref().map_or(0, Vec::len), PARENTS_MAX, "Parents"),
        _ => Ok(()),
    }
}

fn at_most(count: usize, limit: usize, what: &str) -> Result<(), String> {
    if count <= limit { Ok(()) } else { Err(format!("the entry has {count} {what}, and may have {limit}")) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::State;

    #[test]
    fn a_route_has_few_parents() {
        let route = |count: usize| {
            let parents: Vec<_> = (0..count).map(|at| json!({"Name": format!("gateway-{at}")})).collect();
            State::default().put_entry(&json!({"Kind": "http-route", "Name": "r", "Parents": parents})).map(drop)
        };
        assert!(route(64).is_ok());
        assert!(route(65).unwrap_err().to_string().contains("65 Parents, and may have 64"));
    }
}
