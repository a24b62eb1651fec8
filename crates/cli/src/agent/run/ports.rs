//! Warns if the program does not listen where clients will connect.
//!
//! It reads the system's list of listeners, so the program sees no connection. Only Linux has that list.
//! Not here: the instance's health. A proxy or a firewall rule may lead clients to the program anyway.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use platform::host::network::interfaces;
use platform::listeners::Listeners;
use tokio::time::Instant;

use super::Complain;
use super::service::{Service, join_host_port};

/// How long a program may take to open its port.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct PortWarnings {
    service_id: String,
    /// Behind a sidecar, a program should listen only on loopback.
    has_sidecar: bool,
    /// The ports that have not been seen open, and whether that was reported.
    awaited: Vec<(u16, bool)>,
    first_look: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
enum Finding {
    Reachable,
    Closed,
    OnlyLoopback(SocketAddr),
    OtherAddress(SocketAddr),
}

impl PortWarnings {
    pub(super) fn new(service: &Service) -> Self {
        PortWarnings {
            service_id: service.id().to_owned(),
            has_sidecar: service.has_sidecar(),
            awaited: service.ports().into_iter().map(|port| (port, false)).collect(),
            first_look: None,
        }
    }

    /// `address` is what clients get, if it is known. A port is judged once it is open.
    pub(super) async fn look(&mut self, address: Option<&str>, complain: Complain<'_>) {
        if self.awaited.is_empty() {
            return;
        }

        let is_late = self.first_look.get_or_insert_with(Instant::now).elapsed() >= OPEN_TIMEOUT;
        let Ok(listeners) = Listeners::open().and_then(|mut listeners| listeners.list()) else { return };
        let is_open = |port: u16| listeners.iter().any(|listener| listener.port() == port);
        if !self.awaited.iter().any(|(port, is_reported)| is_open(*port) || is_late && !is_reported) {
            return;
        }

        let targets = resolve(address).await;
        let own = of_this_host(&targets);
        // The address of a container's host may lead to another port in the container.
        let is_translated = own.is_empty() && !targets.is_empty();

        for (port, is_reported) in std::mem::take(&mut self.awaited) {
            let finding = judge(port, &own, &listeners);
            if finding == Finding::Closed {
                self.awaited.push((port, is_late));
                if !is_late || is_reported || is_translated {
                    continue;
                }
            }

            if let Some(warning) = self.warning(&finding, address, port) {
                complain(warning);
            }
        }
    }

    fn warning(&self, finding: &Finding, address: Option<&str>, port: u16) -> Option<String> {
        let id = go::quote(&self.service_id);
        let wanted = address.map_or_else(|| "the node's address".to_owned(), |address| join_host_port(address, port));

        match finding {
            Finding::Reachable => None,
            Finding::Closed => Some(format!(
                "Warning: service {id} has port {port}, but nothing listens on that TCP port after {OPEN_TIMEOUT:?}"
            )),
            _ if self.has_sidecar => None,
            Finding::OnlyLoopback(actual) => Some(format!(
                "Warning: clients of service {id} connect to {wanted}, but the program listens only on loopback \
                 ({actual}). Make it listen on all addresses"
            )),
            Finding::OtherAddress(actual) => Some(format!(
                "Warning: clients of service {id} connect to {wanted}, but the program listens on {actual}"
            )),
        }
    }
}

/// `targets` are the addresses of this host to which clients connect. Without any, each one but loopback may be right.
fn judge(port: u16, targets: &[IpAddr], listeners: &[SocketAddr]) -> Finding {
    let on_port: Vec<SocketAddr> = listeners.iter().copied().filter(|listener| listener.port() == port).collect();
    let Some(first) = on_port.first() else { return Finding::Closed };

    // The wildcard of IPv6 takes IPv4 too, unless the program has turned that off.
    let accepts =
        |own: IpAddr, target: &IpAddr| own == *target || own.is_unspecified() && (own.is_ipv6() || target.is_ipv4());
    if on_port.iter().any(|listener| targets.iter().any(|target| accepts(listener.ip(), target))) {
        return Finding::Reachable;
    }

    match on_port.iter().find(|listener| !listener.ip().is_loopback()) {
        None => Finding::OnlyLoopback(*first),
        Some(_) if targets.is_empty() => Finding::Reachable,
        Some(other) => Finding::OtherAddress(*other),
    }
}

async fn resolve(address: Option<&str>) -> Vec<IpAddr> {
    let Some(address) = address else { return Vec::new() };
    let host = address.trim_matches(['[', ']']);
    net::dial::lookup(host, Some(Instant::now() + LOOKUP_TIMEOUT)).await.unwrap_or_default()
}

fn of_this_host(addresses: &[IpAddr]) -> Vec<IpAddr> {
    let interfaces = interfaces();
    let is_own = |address: &IpAddr| address.is_loopback() || interfaces.iter().any(|one| one.address == *address);
    addresses.iter().map(IpAddr::to_canonical).filter(is_own).collect()
}

#[cfg(test)]
mod tests {
    use super::judge;

    fn finding(targets: &[&str], listeners: &[&str]) -> String {
        let targets: Vec<_> = targets.iter().map(|text| text.parse().unwrap()).collect();
        let listeners: Vec<_> = listeners.iter().map(|text| text.parse().unwrap()).collect();
        format!("{:?}", judge(80, &targets, &listeners))
    }

    #[test]
    fn a_listener_must_accept_the_address_that_clients_get() {
        for listener in ["10.0.0.1:80", "0.0.0.0:80", "[::]:80"] {
            assert_eq!(finding(&["10.0.0.1"], &["127.0.0.1:80", listener]), "Reachable");
        }
        assert_eq!(finding(&["::1", "127.0.0.1"], &["127.0.0.1:80"]), "Reachable");
        assert_eq!(finding(&["10.0.0.1"], &["0.0.0.0:81"]), "Closed");
        assert_eq!(finding(&["10.0.0.1"], &["[::1]:80", "0.0.0.0:81"]), "OnlyLoopback([::1]:80)");
        assert_eq!(finding(&["10.0.0.1"], &["10.0.0.2:80"]), "OtherAddress(10.0.0.2:80)");
        assert_eq!(finding(&["fd00::1"], &["0.0.0.0:80"]), "OtherAddress(0.0.0.0:80)");
    }

    #[test]
    fn with_a_foreign_address_only_loopback_is_wrong() {
        assert_eq!(finding(&[], &["172.17.0.2:80"]), "Reachable");
        assert_eq!(finding(&[], &["127.0.0.1:80"]), "OnlyLoopback(127.0.0.1:80)");
    }
}
