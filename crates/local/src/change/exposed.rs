//! Sends the HTTP and gRPC checks of a service through its sidecar (`expose.checks`).
//!
//! Each such check gets a port from `ports.expose_min_port` to `ports.expose_max_port`, on which the sidecar forwards the
//! check's path to the application.
//!
//! Invariants: a check keeps its port while it is exposed. One that cannot be exposed runs as it was written.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use state::catalog::{ExposePath, NodeService};
use url::Url;

use super::draft::Draft;
use crate::check::GRPC_HEALTH_PATH;
use crate::check::definition::{CheckType, Kind};
use crate::{Local, LocalCheck};

/// How a proxy forwards a check.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Exposure {
    pub proxy_id: String,
    pub path: ExposePath,
    address: SocketAddr,
}

impl Draft {
    /// Brings the targets of all checks in line with the registered proxies.
    pub(super) fn expose_checks(&mut self) {
        let before = self.local.clone();
        let port_of = |own: &LocalCheck| own.exposure.as_ref().map(|exposure| exposure.path.listener_port);
        let taken: BTreeSet<i64> = before.exposed_checks().filter_map(port_of).collect();
        let mut free = before.settings.expose_ports.clone().filter(|port| *port > 0 && !taken.contains(port));
        let mut exposed = BTreeSet::new();
        for (id, (own, proxy)) in checks_with_proxies(&before) {
            let Some(path) = own.definition.as_deref().and_then(path_of) else { continue };
            let port = port_of(own).or_else(|| free.next()).and_then(|port| u16::try_from(port).ok());
            let Some((ip, port)) = address_of(&before, proxy).zip(port) else {
                self.unexposed.push(id.to_owned());
                continue;
            };
            let path = ExposePath { listener_port: port.into(), ..path };
            self.redirect(own, Some(Exposure { proxy_id: proxy.id.clone(), path, address: SocketAddr::new(ip, port) }));
            exposed.insert(id);
        }
        for own in before.exposed_checks().filter(|own| !exposed.contains(own.check.check_id.as_str())) {
            self.redirect(own, None);
        }
    }

    /// Restarts a check with the proxy as its target, or with its own, unless it has that target already.
    fn redirect(&mut self, own: &LocalCheck, exposure: Option<Exposure>) {
        if own.exposure.as_deref() == exposure.as_ref() {
            return;
        }
        let mut own = LocalCheck { exposure: exposure.map(Arc::new), run: self.local.next_serial(), ..own.clone() };
        Arc::make_mut(&mut own.check).exposed_port = own.exposure.as_ref().map_or(0, |to| to.path.listener_port);
        self.update_check(own);
    }
}

impl LocalCheck {
    /// The definition with the target that the check really has.
    pub(crate) fn effective_definition(&self) -> Option<Arc<CheckType>> {
        let check = self.definition.as_ref()?;
        let Some(exposure) = &self.exposure else { return Some(Arc::clone(check)) };
        let (proxy_http, proxy_grpc) = targets(check, exposure.address);
        Some(Arc::new(CheckType { proxy_http, proxy_grpc, ..CheckType::clone(check) }))
    }
}

fn address_of(local: &Local, proxy: &NodeService) -> Option<IpAddr> {
    if proxy.address.is_empty() { &local.settings.node.address } else { &proxy.address }.parse().ok()
}

/// The checks whose service has a proxy with `expose.checks`, by ID.
fn checks_with_proxies(local: &Local) -> BTreeMap<&str, (&LocalCheck, &NodeService)> {
    let proxies = local.exposing_proxies().map(|own| &*own.service).filter(|service| {
        // The token that registered the proxy was checked against the name of the destination, not its ID.
        let destination = local.service(&service.proxy.destination_service_id);
        destination.is_some_and(|own| own.service.service == service.proxy.destination_service_name)
    });
    let checks = proxies.flat_map(|proxy| {
        local.checks_of(&proxy.proxy.destination_service_id).map(move |own| (own.check.check_id.as_str(), (own, proxy)))
    });
    checks.collect()
}

/// What a proxy has to forward for a check. `None` for other kinds and for TLS, which the listener does not speak.
fn path_of(check: &CheckType) -> Option<ExposePath> {
    let (path, port, protocol) = match check.kind()? {
        Kind::Http => {
            let url = Url::parse(&check.http).ok().filter(|url| url.scheme() == "http")?;
            (url.path().to_owned(), url.port_or_known_default()?, "http")
        }
        Kind::Grpc if !check.grpc_use_tls => {
            let (_, port) = check.grpc.split('/').next()?.rsplit_once(':')?;
            (GRPC_HEALTH_PATH.to_owned(), port.parse().ok()?, "http2")
        }
        _ => return None,
    };
    Some(ExposePath {
        listener_port: 0,
        path,
        local_path_port: port.into(),
        protocol: protocol.to_owned(),
        parsed_from_check: true,
    })
}

/// The HTTP and the gRPC target of a check, with the address of its proxy. One of them is empty.
fn targets(check: &CheckType, proxy: SocketAddr) -> (String, String) {
    if let Ok(mut url) = Url::parse(&check.http)
        && url.set_ip_host(proxy.ip()).and(url.set_port(Some(proxy.port()))).is_ok()
    {
        return (url.into(), String::new());
    }
    let service = check.grpc.find('/').map_or("", |at| &check.grpc[at..]);
    (String::new(), format!("{proxy}{service}"))
}
