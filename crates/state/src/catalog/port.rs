//! The named ports of a multi-port service.
//!
//! Invariants: a stored service has `port` or `ports`, never both, because Consul's agents compare it with their own.
//! Rows for service discovery also carry the default port in `port`, for clients and agents that know no `ports`.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

use super::service::{CONNECT_PROXY, NodeService};

/// One port of a service (`structs.ServicePort`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServicePort {
    pub name: String,
    pub port: i64,
    /// Clients that ask for no name get this port.
    pub default: bool,
}

impl NodeService {
    /// The port for clients that ask for no name; zero if there is none.
    #[must_use]
    pub fn default_port(&self) -> i64 {
        match self.port {
            0 => self.ports.iter().find(|port| port.default).map_or(0, |port| port.port),
            port => port,
        }
    }

    /// The port with this name in any case, as DNS requires.
    #[must_use]
    pub fn port_named(&self, name: &str) -> Option<i64> {
        let named = self.ports.iter().find(|port| port.name.eq_ignore_ascii_case(name))?;
        // For other datacenters, the port of the WAN address replaces the default port.
        Some(if named.default { self.default_port() } else { named.port })
    }
}

/// Serializes a service with its default port in `Port`.
pub(super) fn with_default<S: Serializer>(service: &Arc<NodeService>, serializer: S) -> Result<S::Ok, S::Error> {
    if service.ports.is_empty() {
        return service.serialize(serializer);
    }
    NodeService { port: service.default_port(), ..NodeService::clone(service) }.serialize(serializer)
}

/// Adds what is wrong with the ports of a service.
pub(super) fn faults(service: &NodeService, faults: &mut Vec<String>) {
    if service.ports.is_empty() {
        return;
    }
    if service.kind == CONNECT_PROXY || service.is_gateway() {
        faults.push(format!("Ports cannot be set for a {}", service.kind));
    }
    if service.port != 0 {
        faults.push("Cannot set both Port and Ports".to_owned());
    }
    faults.extend(list_fault(&service.ports));
}

fn list_fault(ports: &[ServicePort]) -> Option<String> {
    let mut names = BTreeSet::new();
    let of_one = ports.iter().find_map(|port| match port {
        _ if port.name.trim().is_empty() => Some("Ports.Name cannot be empty".to_owned()),
        _ if port.port < 1 => Some("Ports.Port must be greater than zero".to_owned()),
        _ if port.port > i64::from(u16::MAX) => Some("Ports.Port must be at most 65535".to_owned()),
        _ if !names.insert(&port.name) => Some(format!("Ports.Name {} has to be unique", go::quote(&port.name))),
        _ => None,
    });
    of_one.or_else(|| match ports.iter().filter(|port| port.default).count() {
        0 => Some("One of the Ports must be marked as Default".to_owned()),
        1 => None,
        _ => Some("Only one port can be marked as default".to_owned()),
    })
}
