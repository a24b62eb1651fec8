//! Binds routes to the listeners of gateways, and reports the result in their status.
//!
//! Invariants: the result depends only on the entries that users wrote, never on an earlier status. One pass
//! therefore brings everything up to date.

use std::collections::{BTreeMap, BTreeSet};

use acl::{Need, Resource};
use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::{ApiGateway, BOUND, Condition, GATEWAY, Listener, Reference};
use crate::config_entry::{Body, ConfigEntryRequest, Entry, KINDS, Meta, Op, Rules, is_http};
use crate::discovery_chain::{Scope, Watched, compile};
use crate::{ReadSet, State};

/// The routes and certificates that are in effect on a gateway (`structs.BoundAPIGatewayConfigEntry`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BoundApiGateway {
    pub name: String,
    pub listeners: Vec<BoundListener>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BoundListener {
    pub name: String,
    pub routes: Vec<Reference>,
    pub certificates: Vec<Reference>,
}

impl Rules for BoundApiGateway {
    fn name(&self) -> &str {
        &self.name
    }

    fn read_needs(&self) -> Vec<Need<'_>> {
        vec![Need::read(Resource::Service(&self.name))]
    }

    fn write_needs(&self) -> Vec<Need<'_>> {
        vec![Need::write(Resource::Mesh)]
    }

    fn normalize(&mut self) -> Result<(), String> {
        Ok(())
    }

    fn validate(&self, _meta: &Meta) -> Result<(), String> {
        Ok(())
    }
}

/// The writes that bring all statuses and bound gateways up to date. Empty if nothing is outdated.
#[must_use]
pub fn status_updates(state: &State, now: GoTime) -> Vec<ConfigEntryRequest> {
    let table = &state.config_entry;
    let gateways = table.of_kind(GATEWAY).filter_map(|entry| Some((entry.name(), Gateway::new(state, entry)?)));
    let mut gateways: BTreeMap<&str, Gateway<'_>> = gateways.collect();
    let mut updates = Vec::new();
    for route in table.of_kind("http-route").chain(table.of_kind("tcp-route")).filter_map(|entry| Route::new(entry)) {
        updates.extend(with_status(route.entry, route.bind(state, &mut gateways), now));
    }
    for gateway in gateways.into_values() {
        updates.extend(with_status(gateway.entry, gateway.conditions(), now));
        let bound = BoundApiGateway { name: gateway.body.name.clone(), listeners: gateway.bound };
        let bound = Entry::new(Body::BoundApiGateway(bound));
        if table.get(BOUND, bound.name()).is_none_or(|stored| stored.body != bound.body) {
            updates.push(ConfigEntryRequest::new(Op::Upsert, bound));
        }
    }
    let orphans = table.of_kind(BOUND).filter(|bound| table.get(GATEWAY, bound.name()).is_none());
    updates.extend(orphans.map(|bound| ConfigEntryRequest::new(Op::Delete, Entry::clone(bound))));
    updates
}

/// A check-and-set, so that it cannot undo a user's concurrent write.
fn with_status(stored: &Entry, conditions: Vec<Condition>, now: GoTime) -> Option<ConfigEntryRequest> {
    let mut entry = stored.clone();
    let status = entry.body.status_mut()?;
    *status = status.updated(conditions, now);
    (entry != *stored).then(|| ConfigEntryRequest::new(Op::StatusCas, entry))
}

struct Route<'a> {
    entry: &'a Entry,
    protocol: &'static str,
    parents: &'a [Reference],
    hosts: &'a [String],
}

impl<'a> Route<'a> {
    fn new(entry: &'a Entry) -> Option<Self> {
        let (protocol, parents, hosts) = match &entry.body {
            Body::HttpRoute(route) => ("http", &route.parents, route.hostnames.as_deref()),
            Body::TcpRoute(route) => ("tcp", &route.parents, None),
            _ => return None,
        };
        Some(Route {
            entry,
            protocol,
            parents: parents.as_deref().unwrap_or_default(),
            hosts: hosts.unwrap_or_default(),
        })
    }

    /// Adds the route to its gateways. Returns its conditions.
    fn bind(&self, state: &State, gateways: &mut BTreeMap<&str, Gateway<'_>>) -> Vec<Condition> {
        let (accepted, protocols) = match self.protocols(state) {
            Ok(protocols) => (Condition::new("Accepted", true, "Accepted", "route is valid"), Some(protocols)),
            Err((reason, message)) => (Condition::new("Accepted", false, reason, &message), None),
        };
        let bound = self.parents.iter().map(|parent| {
            let gateway = gateways.get_mut(parent.name.as_str());
            let condition = match gateway.map(|gateway| gateway.add(self, protocols.as_ref(), &parent.section_name)) {
                None => Condition::new("Bound", false, "GatewayNotFound", "gateway was not found"),
                Some(Err(error)) => Condition::new("Bound", false, "FailedToBind", &error),
                Some(Ok(())) => Condition::new("Bound", true, "Bound", "successfully bound route"),
            };
            condition.about(parent)
        });
        [accepted].into_iter().chain(bound).collect()
    }

    /// The protocols of the route's services, or the reason and the message why the route is not accepted.
    fn protocols(&self, state: &State) -> Result<BTreeSet<String>, (&'static str, String)> {
        let services = self.entry.body.rules().related();
        if services.is_empty() {
            return Err(("NoUpstreamServicesTargeted", "route must target at least one upstream service".into()));
        }
        let protocol = |service| {
            let chain =
                compile(&mut Watched { state, seen: &mut ReadSet::default() }, service, &Scope::for_validation())?;
            let protocol = Some(chain.protocol).filter(|protocol| self.carries(protocol));
            protocol.ok_or_else(|| "route protocol does not match targeted service protocol".to_owned())
        };
        services.into_iter().map(protocol).collect::<Result<_, _>>().map_err(|error| ("InvalidDiscoveryChain", error))
    }

    /// An `http-route` is also for HTTP/2 and gRPC.
    fn carries(&self, protocol: &str) -> bool {
        protocol == self.protocol || (is_http(self.protocol) && is_http(protocol))
    }

    /// Why the route cannot be bound to this listener.
    fn mismatch(&self, gateway: &str, listener: &Listener, protocols: &BTreeSet<String>) -> Option<String> {
        let (route, name, protocol) = (self.entry.name(), &listener.name, self.protocol);
        // Gateways before Consul 2.1 fail as a whole on a service that does not have the listener's protocol.
        let needs_http2 = protocols.iter().find(|own| listener.protocol == "http" && *own != "http");
        if !self.carries(&listener.protocol) || needs_http2.is_some() {
            let protocol = needs_http2.map_or(protocol, String::as_str);
            return Some(format!(
                "failed to bind route {route} to gateway {gateway}: listener {name} is not a {protocol} listener"
            ));
        }
        (!self.hosts.is_empty() && !self.hosts.iter().any(|host| listener.serves(host))).then(|| {
            format!("failed to bind route to gateway {gateway}: listener {name} does not have any hostnames that match the route")
        })
    }
}

struct Gateway<'a> {
    entry: &'a Entry,
    body: &'a ApiGateway,
    /// In the order of the listeners.
    bound: Vec<BoundListener>,
    /// A certificate that does not exist, by the name of the listener.
    missing: BTreeMap<&'a str, String>,
}

impl<'a> Gateway<'a> {
    fn new(state: &State, entry: &'a Entry) -> Option<Self> {
        let Body::ApiGateway(body) = &entry.body else { return None };
        let exists = |reference: &Reference| {
            KINDS.iter().any(|kind| *kind == reference.kind && state.config_entry.get(kind, &reference.name).is_some())
        };
        let mut gateway = Gateway { entry, body, bound: Vec::new(), missing: BTreeMap::new() };
        for listener in &body.listeners {
            let (certificates, mut missing): (Vec<_>, _) =
                listener.tls.certificates.iter().flatten().cloned().partition(exists);
            gateway.missing.extend(missing.pop().map(|certificate| (listener.name.as_str(), certificate.name)));
            gateway.bound.push(BoundListener { name: listener.name.clone(), routes: Vec::new(), certificates });
        }
        Some(gateway)
    }

    /// Binds a route to the listener named `section`, or without a name to all that fit. At least one must fit.
    /// `protocols` are those of its services; `None` if it is not accepted.
    fn add(&mut self, route: &Route<'_>, protocols: Option<&BTreeSet<String>>, section: &str) -> Result<(), String> {
        let (gateway, name) = (&self.body.name, route.entry.name());
        let Some(protocols) = protocols.filter(|_| self.missing.is_empty()) else {
            let which = if self.missing.is_empty() { "route" } else { "gateway" };
            return Err(format!("failed to bind route to gateway {gateway}: {which} has not been accepted"));
        };
        let reference = Reference::new(route.entry.kind(), name, "");
        let mut result = Err(format!("failed to bind route {name} to gateway {gateway} with listener '{section}'"));
        let listeners = self.body.listeners.iter().zip(&mut self.bound);
        for (listener, bound) in listeners.filter(|(listener, _)| section.is_empty() || listener.name == section) {
            if let Some(error) = route.mismatch(gateway, listener, protocols) {
                result = result.or(Err(error));
                continue;
            }
            // Two parents of a route may name the same listener.
            if bound.routes.last() != Some(&reference) {
                bound.routes.push(reference.clone());
            }
            result = Ok(());
        }
        result
    }

    fn conditions(&self) -> Vec<Condition> {
        let mut conditions = vec![if self.missing.is_empty() {
            Condition::new("Accepted", true, "Accepted", "gateway is valid")
        } else {
            Condition::new("Accepted", false, "InvalidCertificates", "gateway references invalid certificates")
        }];
        for (listener, bound) in self.body.listeners.iter().zip(&self.bound) {
            let conflict = if listener.protocol == "tcp" && bound.routes.len() > 1 {
                let message = "TCP-based listeners currently only support binding a single route";
                Condition::new("Conflicted", true, "RouteConflict", message)
            } else {
                Condition::new("Conflicted", false, "NoConflict", "listener has no route conflicts")
            };
            let references = match self.missing.get(listener.name.as_str()).map(|name| go::quote(name)) {
                Some(name) => Condition::new(
                    "ResolvedRefs",
                    false,
                    "InvalidCertificateRef",
                    &format!("certificate {name} not found"),
                ),
                None => Condition::new("ResolvedRefs", true, "ResolvedRefs", "resolved refs"),
            };
            let resource = Reference::new(GATEWAY, &self.body.name, &listener.name);
            conditions.extend([conflict.about(&resource), references.about(&resource)]);
        }
        conditions
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wire::time::GoTime;

    use super::{BOUND, status_updates};
    use crate::{Command, State};

    /// Brings the statuses up to date, and returns the reasons in one of them.
    fn reasons(state: &mut State, kind: &'static str, name: &str) -> String {
        for update in status_updates(state, GoTime::from_unix(1, 0)) {
            state.commit(Command::ConfigEntry(update)).unwrap();
        }
        assert_eq!(status_updates(state, GoTime::from_unix(2, 0)), [], "one pass is enough");
        let status = state.config_entry.get(kind, name).unwrap().body.clone().status_mut().cloned().unwrap();
        status.conditions.unwrap().into_iter().map(|condition| condition.reason).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_status_follows_the_entries() {
        let state = &mut State::default();
        let route =
            |name| json!({"Kind": "tcp-route", "Name": name, "Parents": [{"Name": "g"}], "Services": [{"Name": "db"}]});
        state.put_entry(&route("r")).unwrap();
        assert_eq!(reasons(state, "tcp-route", "r"), "Accepted GatewayNotFound");
        assert_eq!(state.config_entry.get("tcp-route", "r").unwrap().modify_index.0, 1, "a status keeps the index");
        assert!(state.put_entry(&route("r")).unwrap().is_empty(), "a user's write keeps the status");

        let certificate = json!({"Kind": "file-system-certificate", "Name": "c"});
        let listener = json!({"Name": "l", "Port": 1, "Protocol": "tcp", "TLS": {"Certificates": [certificate]}});
        state.put_entry(&json!({"Kind": "api-gateway", "Name": "g", "Listeners": [listener]})).unwrap();
        assert_eq!(reasons(state, "api-gateway", "g"), "InvalidCertificates NoConflict InvalidCertificateRef");
        state.put_entry(&certificate).unwrap();
        assert_eq!(reasons(state, "tcp-route", "r"), "Accepted Bound");
        state.put_entry(&route("second")).unwrap();
        assert_eq!(reasons(state, "api-gateway", "g"), "Accepted RouteConflict ResolvedRefs");
        state.put_entry(&json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"})).unwrap();
        assert_eq!(reasons(state, "tcp-route", "r"), "InvalidDiscoveryChain FailedToBind");
        state.delete_entry("api-gateway", "g");
        assert_eq!(reasons(state, "tcp-route", "r"), "InvalidDiscoveryChain GatewayNotFound");
        assert!(state.config_entry.get(BOUND, "g").is_none());
    }

    #[test]
    fn an_http_route_carries_grpc() {
        let state = &mut State::default();
        let listener = json!({"Name": "l", "Port": 1, "Protocol": "grpc"});
        for entry in [
            json!({"Kind": "service-defaults", "Name": "api", "Protocol": "grpc"}),
            json!({"Kind": "api-gateway", "Name": "g", "Listeners": [listener]}),
            json!({"Kind": "http-route", "Name": "r", "Parents": [{"Name": "g"}], "Rules": [{"Services": [{"Name": "api"}]}]}),
        ] {
            state.put_entry(&entry).unwrap();
        }
        assert_eq!(reasons(state, "http-route", "r"), "Accepted Bound");
        let listener = json!({"Name": "l", "Port": 1, "Protocol": "http"});
        state.put_entry(&json!({"Kind": "api-gateway", "Name": "g", "Listeners": [listener]})).unwrap();
        assert_eq!(reasons(state, "http-route", "r"), "Accepted FailedToBind");
    }
}
