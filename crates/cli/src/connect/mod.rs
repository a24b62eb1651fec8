//! The commands that set up proxies and gRPC clients, and finding a proxy among the services of an agent.

mod envoy;
mod envoy_process;
mod firewall;
mod gateway;
mod grpc_bootstrap;
mod grpc_port;
mod redirect_traffic;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use state::catalog::{CONNECT_PROXY, Proxy};

use crate::client::{Path, Request};
use crate::{Command, CommandError, Invocation};

pub const COMMANDS: &[Command] = &[envoy::ENVOY, grpc_bootstrap::GRPC_BOOTSTRAP, redirect_traffic::REDIRECT_TRAFFIC];

/// A service as its agent shows it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Registered {
    kind: String,
    service: String,
    port: i64,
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

/// A proxy or gateway with its central defaults, from the agent or from a node of the catalog.
fn find_proxy(invocation: &mut Invocation<'_>, node: Option<&str>, proxy_id: &str) -> Result<Registered, CommandError> {
    const ERROR_PREFIX: &str = "failed fetch proxy config from local agent";
    let registered: Registered = match node {
        Some(node) => in_catalog(invocation, node, proxy_id)?,
        None => {
            let answer = invocation.ask(Request::get(Path::to("/v1/agent/service/", proxy_id)), ERROR_PREFIX)?;
            answer.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?
        }
    };
    if registered.kind.is_empty() { Err("service is not a Connect proxy or gateway".into()) } else { Ok(registered) }
}

fn in_catalog(invocation: &mut Invocation<'_>, node: &str, proxy_id: &str) -> Result<Registered, CommandError> {
    const ERROR_PREFIX: &str = "failed to fetch proxy config from catalog";
    let request = Request::get(Path::to("/v1/catalog/node-services/", node)).with_if(true, "merge-central-config");
    let listed: Value =
        invocation.ask(request, ERROR_PREFIX)?.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
    let has_id = |service: &&Value| service["ID"].as_str().is_some_and(|id| id.eq_ignore_ascii_case(proxy_id));
    let service = listed["Services"].as_array().into_iter().flatten().find(has_id);
    let service = service
        .ok_or_else(|| format!("{ERROR_PREFIX}: node {node:?} has no service {proxy_id:?} that the token may read"))?;
    let registered = serde_json::from_value(service.clone()).map_err(|error| format!("{ERROR_PREFIX}: {error}"))?;
    Ok(Registered { datacenter: listed["Node"]["Datacenter"].as_str().unwrap_or_default().to_owned(), ..registered })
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
