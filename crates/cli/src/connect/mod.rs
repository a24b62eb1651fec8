//! `connect envoy`, and finding a proxy among the services of an agent.

mod envoy;
mod envoy_process;
mod gateway;

use std::collections::BTreeMap;

use serde::Deserialize;
use state::catalog::{CONNECT_PROXY, Proxy};

use crate::client::Request;
use crate::{Command, CommandError, Invocation};

pub const COMMANDS: &[Command] = &[envoy::ENVOY];

/// A service as its agent shows it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Registered {
    kind: String,
    service: String,
    datacenter: String,
    proxy: Proxy,
}

/// The ID of the only proxy that is registered for a service instance.
pub fn sidecar_of(invocation: &mut Invocation<'_>, service_id: &str) -> Result<String, CommandError> {
    let is_its = |own: &Registered| {
        own.kind == CONNECT_PROXY && own.proxy.destination_service_id.eq_ignore_ascii_case(service_id)
    };
    match &ids_where(invocation, &format!("Failed looking up sidecar proxy info for {service_id}"), is_its)?[..] {
        [id] => Ok(id.clone()),
        [] => Err(format!("No sidecar proxy registered for {service_id}").into()),
        ids => Err(format!(
            "More than one sidecar proxy registered for {service_id}.\n    \
             Start proxy with -proxy-id and one of the following IDs: {}",
            ids.join(", ")
        )
        .into()),
    }
}

/// The IDs of the agent's services that meet a condition. Error messages start with `words`.
fn ids_where(
    invocation: &mut Invocation<'_>,
    words: &str,
    is_wanted: impl Fn(&Registered) -> bool,
) -> Result<Vec<String>, CommandError> {
    let services = invocation.ask(Request::get("/v1/agent/services"), words)?.json::<BTreeMap<String, Registered>>();
    let services = services.map_err(|failure| format!("{words}: {failure}"))?;
    Ok(services.into_iter().filter(|(_, service)| is_wanted(service)).map(|(id, _)| id).collect())
}
