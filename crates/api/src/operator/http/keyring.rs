//! `/v1/operator/keyring`: the keys that gossip is encrypted with.
//!
//! Invariants: an operation fails if a member refuses it or does not answer. The error names the members that refused
//! it.
//! Not here: the operation itself, which the members of the pools carry out.

use std::fmt::Write as _;

use ::agent::{KeyringOperation, KeyringResponse};
use acl::{Need, Resource};
use http::Method;
use serde::Deserialize;
use wire::http_api::{RELAY_FACTOR_MAX, RELAY_FACTOR_RANGE};

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Reply, Request, Route, decode};

pub(super) fn route() -> Route {
    Route {
        pattern: "/v1/operator/keyring",
        methods: &["GET", "POST", "PUT", "DELETE"],
        guard: Guard::Handler("keyring:read to list, else keyring:write, checked after parsing"),
        facts: Facts::AGENT.ignoring_tenancy(),
        handler: |api, req, caller| Box::pin(keyring(api, req, caller)),
    }
}

/// The request body. Only the key is used; the rest comes from query parameters.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename = "agent.keyringArgs", rename_all = "PascalCase")]
#[allow(dead_code, reason = "accepted in the body, but the query parameters are used instead")]
struct KeyringBody {
    key: String,
    token: String,
    relay_factor: u8,
    local_only: bool,
}

async fn keyring(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let is_list = req.method == Method::GET;
    let sent: KeyringBody = if is_list {
        KeyringBody::default()
    } else {
        let body = decode::whole(req).await?;
        decode::strict(&body).map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?
    };
    let relay_factor = relay_factor(req)?;
    let local_only = local_only(req, is_list)?;
    let (need, operation) = match req.method {
        Method::GET => (Need::read(Resource::Keyring), KeyringOperation::List),
        Method::POST => (Need::write(Resource::Keyring), KeyringOperation::Install(sent.key)),
        Method::PUT => (Need::write(Resource::Keyring), KeyringOperation::Use(sent.key)),
        _ => (Need::write(Resource::Keyring), KeyringOperation::Remove(sent.key)),
    };
    caller.may.require(need)?;
    let responses = api.agent.keyring_everywhere(operation, relay_factor, local_only, &caller.may).await?;
    if let Some(text) = errors(&responses) {
        return Err(Failure::internal(text));
    }
    if !is_list {
        return Ok(Reply::empty());
    }
    Ok(Reply::json(&responses))
}

fn relay_factor(req: &Request) -> Result<u8, Failure> {
    let Some(text) = req.filled("relay-factor") else { return Ok(0) };
    let number = go::parse_signed_decimal(text)
        .map_err(|error| Failure::bad_request(format!("Error parsing relay factor: {error}")))?;
    let in_range = u8::try_from(number).ok().filter(|_| number <= RELAY_FACTOR_MAX);
    in_range.ok_or_else(|| Failure::bad_request(format!("Invalid relay-factor: {RELAY_FACTOR_RANGE}")))
}

fn local_only(req: &Request, is_list: bool) -> Result<bool, Failure> {
    let Some(text) = req.filled("local-only") else { return Ok(false) };
    let local_only =
        go::parse_bool(text).map_err(|error| Failure::bad_request(format!("Error parsing local-only: {error}")))?;
    if local_only && !is_list {
        let text = "Invalid use of local-only: local-only can only be set for list requests";
        return Err(Failure::bad_request(text));
    }
    Ok(local_only)
}

/// All errors of pools and members, in Go's list format; `None` if there are none.
fn errors(responses: &[KeyringResponse]) -> Option<String> {
    let mut errors = Vec::new();
    for response in responses.iter().filter(|response| !response.error.is_empty()) {
        let mut pool = if response.wan { "WAN".to_owned() } else { format!("{} (LAN)", response.datacenter) };
        if !response.segment.is_empty() {
            // Writing to a `String` cannot fail.
            let _ = write!(pool, " [segment: {}]", response.segment);
        }
        errors.push(format!("{pool} error: {}", response.error));
        errors.extend(response.messages.iter().map(|(member, message)| format!("{member}: {message}")));
    }
    let noun = if errors.len() == 1 { "error" } else { "errors" };
    (!errors.is_empty()).then(|| format!("{} {noun} occurred:\n\t* {}\n\n", errors.len(), errors.join("\n\t* ")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ::agent::KeyringResponse;

    use super::errors;

    fn response(wan: bool, segment: &str, error: &str, messages: &[(&str, &str)]) -> KeyringResponse {
        let messages = messages.iter().map(|(member, message)| ((*member).to_owned(), (*message).to_owned()));
        KeyringResponse {
            wan,
            datacenter: "dc1".to_owned(),
            segment: segment.to_owned(),
            messages: messages.collect(),
            keys: BTreeMap::new(),
            primary_keys: BTreeMap::new(),
            num_nodes: 2,
            error: error.to_owned(),
        }
    }

    /// The messages are pinned by `operator.rs` and `pool.rs` of the conformance tests; segments exist only here.
    #[test]
    fn every_failed_pool_is_reported_with_its_members() {
        let well = response(true, "", "", &[("a", "only said")]);
        assert_eq!(errors(std::slice::from_ref(&well)), None);
        let alone = response(true, "", "no", &[]);
        assert_eq!(errors(&[alone]).as_deref(), Some("1 error occurred:\n\t* WAN error: no\n\n"));
        let failed = response(false, "s", "1/2 nodes reported failure", &[("b", "odd"), ("c", "odder")]);
        assert_eq!(
            errors(&[well, failed]).as_deref(),
            Some(
                "3 errors occurred:\n\t* dc1 (LAN) [segment: s] error: 1/2 nodes reported failure\n\t* b: odd\n\t* c: \
                 odder\n\n"
            )
        );
    }
}
