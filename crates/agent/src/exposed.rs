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
use state::health::HealthCheck;
use tokio::time::Instant;
use url::Url;

use crate::Agent;
use crate::local::Local;
use ::local::check::definition::{CheckType, Kind};

/// By check ID: the ID of the proxy, and what it forwards.
pub(crate) type ExposedChecks = BTreeMap<String, (String, ExposePath)>;

impl Agent {
    /// The paths that a proxy has to serve for checks.
    #[must_use]
    pub fn exposed_checks(&self, proxy_id: &str) -> Vec<ExposePath> {
        self.shared
            .exposed
            .lock()
            .values()
            .filter(|(proxy, _)| proxy == proxy_id)
            .map(|(_, path)| path.clone())
            .collect()
    }

    /// Brings the targets of all checks in line with the registered proxies.
    pub(crate) fn expose_checks(&self) {
        let mut exposed = self.shared.exposed.lock();
        let wanted = self.with_local(|local| checks_with_proxies(local));
        let mut before = std::mem::take(&mut *exposed);
        let taken: BTreeSet<i64> = before.values().map(|(_, path)| path.listener_port).collect();
        let mut free = self.settings().expose_ports.clone().filter(|port| *port > 0 && !taken.contains(port));
        let mut definitions = self.shared.definitions.lock();
        for (id, proxy) in wanted {
            let Some(check) = definitions.get_mut(&id) else { continue };
            let Some(path) = path_of(check) else { continue };
            let port = before.get(&id).map(|(_, path)| path.listener_port).or_else(|| free.next());
            let Some((ip, port)) = self.address_of(&proxy).zip(port.and_then(|port| u16::try_from(port).ok())) else {
                tracing::warn!(check = id, "cannot expose a check: no port is free, or its proxy has no IP address");
                continue;
            };
            self.redirect(&id, check, Some(SocketAddr::new(ip, port)));
            before.remove(&id);
            exposed.insert(id, (proxy.id.clone(), ExposePath { listener_port: port.into(), ..path }));
        }
        for id in before.keys() {
            if let Some(check) = definitions.get_mut(id) {
                self.redirect(id, check, None);
            }
        }
    }

    fn address_of(&self, proxy: &NodeService) -> Option<IpAddr> {
        if proxy.address.is_empty() { &self.settings().advertise_address } else { &proxy.address }.parse().ok()
    }

    /// Restarts a check with the proxy as its target, or with its own, unless it has that target already.
    fn redirect(&self, id: &str, check: &mut CheckType, proxy: Option<SocketAddr>) {
        let (http, grpc) = proxy.map(|proxy| targets(check, proxy)).unwrap_or_default();
        if (&http, &grpc) == (&check.proxy_http, &check.proxy_grpc) {
            return;
        }
        (check.proxy_http, check.proxy_grpc) = (http, grpc);
        self.with_local(|local| {
            let Some(own) = local.check(id) else { return };
            let shown = HealthCheck {
                exposed_port: proxy.map_or(0, |proxy| proxy.port().into()),
                ..HealthCheck::clone(&own.check)
            };
            local.put_check(shown, own.token.clone(), own.source, Instant::now());
        });
        if let Err(error) = self.shared.runners.start(self, id, check) {
            tracing::error!(check = id, error, "failed to restart a check");
        }
    }
}

/// The checks whose service has a proxy with `expose.checks`, by ID.
fn checks_with_proxies(local: &Local) -> BTreeMap<String, Arc<NodeService>> {
    let proxies = local.services().map(|own| &own.service).filter(|service| {
        let proxy = &service.proxy;
        // The token that registered the proxy was checked against the name of the destination, not its ID.
        proxy.expose.checks
            && local
                .service(&proxy.destination_service_id)
                .is_some_and(|own| own.service.service == proxy.destination_service_name)
    });
    let checks = proxies.flat_map(|proxy| {
        local.checks_of(&proxy.proxy.destination_service_id).map(|own| (own.check.check_id.clone(), Arc::clone(proxy)))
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
            (crate::check::grpc::PATH.to_owned(), port.parse().ok()?, "http2")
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
