//! Kubernetes: pods with a label.

pub(crate) mod kubeconfig;
mod schema;
mod user;
mod yaml;

use std::collections::BTreeMap;

use serde::Deserialize;

use self::kubeconfig::Access;
use crate::arguments::Arguments;
use crate::request::{PAGES_MAX, ProviderClient, cut_short, encoded};

/// The pod annotation that selects the port to join, by name or number.
const PORT: &str = "consul.hashicorp.com/auto-join-port";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Page {
    metadata: ListMetadata,
    items: Vec<Pod>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListMetadata {
    #[serde(rename = "continue")]
    next: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pod {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    ports: Vec<Port>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Port {
    name: String,
    container_port: u16,
    host_port: u16,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    conditions: Vec<Condition>,
    #[serde(rename = "podIP")]
    pod_address: String,
    #[serde(rename = "hostIP")]
    host_address: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

pub(crate) async fn addresses(arguments: &Arguments, caller: &ProviderClient<'_>) -> Result<Vec<String>, String> {
    let is_on_host = match arguments.get("host_network") {
        // Compat: these are the spellings that Go accepts.
        "" | "0" | "f" | "F" | "false" | "False" | "FALSE" => false,
        "1" | "t" | "T" | "true" | "True" | "TRUE" => true,
        written => return Err(format!("host_network is {written:?}, it must be true or false")),
    };
    let Access { server, tls, headers, proxy } = kubeconfig::access(arguments, caller).await?;
    let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let mut caller = caller.clone();
    caller.api.tls = Some(tls.when_needed());
    caller.api.proxies = proxy.unwrap_or(caller.api.proxies);
    let list = format!(
        "{}/api/v1/namespaces/{}/pods?limit=500&labelSelector={}&fieldSelector={}",
        server.trim_end_matches('/'),
        encoded(arguments.get_or("namespace", "default")),
        encoded(arguments.get("label_selector")),
        encoded(arguments.get("field_selector"))
    );
    let (mut found, mut next) = (Vec::new(), String::new());
    for _ in 0..PAGES_MAX {
        let page: Page = caller.json(&format!("{list}{next}"), &headers).await?;
        found.extend(page.items.iter().filter_map(|pod| address(pod, is_on_host)));
        if page.metadata.next.is_empty() {
            return Ok(found);
        }
        next = format!("&continue={}", encoded(&page.metadata.next));
    }
    cut_short(found)
}

/// A pod's join address; `None` if it is not ready or lacks the requested address or port.
fn address(pod: &Pod, is_on_host: bool) -> Option<String> {
    let is_ready =
        pod.status.conditions.iter().all(|condition| condition.kind != "Ready" || condition.status == "True");
    let address = if is_on_host { &pod.status.host_address } else { &pod.status.pod_address };
    if pod.status.phase != "Running" || !is_ready || address.is_empty() {
        return None;
    }
    let Some(wanted) = pod.metadata.annotations.get(PORT).filter(|wanted| !wanted.is_empty()) else {
        return Some(address.clone());
    };
    let ports = pod.spec.containers.iter().flat_map(|container| &container.ports);
    let named = ports.filter(|port| port.name == *wanted);
    let named = named.map(|port| if is_on_host { port.host_port } else { port.container_port }).find(|port| *port > 0);
    let port = named.or_else(|| wanted.parse().ok())?;
    Some(if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") })
}
