//! Tells checks when their port on this machine closes or opens. One thread lists the listening sockets for all of them.
//!
//! Invariants: it never connects to a service. The thread runs only while a check has a port, and takes less than 1% of
//! a core. Another socket at the same address is no change.
//!
//! Not here: whether a change causes a run (`local::check::extra_runs`).

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use net::dial;
use parking_lot::Mutex;
use platform::clocks::thread_cpu_time;
use platform::listeners::Listeners;
use tokio::sync::watch;
use tokio::time::Instant;

const PAUSE_MIN: Duration = Duration::from_millis(60);
/// The pause is at least this many times the CPU time of a look.
const PAUSE_FACTOR: u32 = 150;
/// The pause after an error, such as a lack of open files.
const ERROR_PAUSE: Duration = Duration::from_secs(10);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The addresses at which a port listens, in order. `None` until the first look.
type Bound = Option<Vec<IpAddr>>;

#[derive(Default)]
pub(super) struct Ports(Arc<Mutex<Watched>>);

#[derive(Default)]
struct Watched {
    ports: BTreeMap<u16, watch::Sender<Bound>>,
    has_new_port: bool,
    has_thread: bool,
}

/// The port of one check.
pub(super) struct Port {
    host: String,
    bound: watch::Receiver<Bound>,
}

impl Ports {
    /// `None` if `host:port` cannot be on this machine, or the system cannot list its sockets.
    pub(super) fn watch(&self, address: &str) -> Option<Port> {
        platform::Feature::WatchingPorts.require().ok()?;
        let (host, port) = dial::split_host_port(address).ok()?;
        let port = port.parse().ok().filter(|_| host.parse().ok().is_none_or(is_own))?;

        let mut watched = self.0.lock();
        let mut bound = watched.ports.entry(port).or_default().subscribe();
        bound.mark_changed();
        watched.has_new_port = true;

        if !watched.has_thread {
            let shared = Arc::clone(&self.0);
            watched.has_thread =
                std::thread::Builder::new().name("ports".into()).spawn(move || follow(&shared)).is_ok();
        }
        Some(Port { host: host.to_owned(), bound })
    }
}

impl Port {
    /// Returns when the port may have closed or opened.
    pub(super) async fn changed(&mut self) {
        if self.bound.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// A port of another machine counts as closed. `None` if that is not known.
    pub(super) async fn is_open(&mut self) -> Option<bool> {
        let bound = self.bound.borrow_and_update().clone()?;
        if bound.is_empty() {
            return Some(false);
        }

        let host = if self.host.is_empty() { "127.0.0.1" } else { &self.host };
        let targets = dial::lookup(host, Some(Instant::now() + LOOKUP_TIMEOUT)).await.ok()?;
        Some(targets.into_iter().any(|target| bound.iter().any(|own| accepts(*own, target))))
    }
}

fn accepts(bound: IpAddr, target: IpAddr) -> bool {
    // Linux takes a connection to an unspecified address for one to loopback. After `::`, the dialer also tries `0.0.0.0`.
    if target.is_unspecified() {
        return accepts(bound, Ipv4Addr::LOCALHOST.into()) || target.is_ipv6() && bound == Ipv6Addr::LOCALHOST;
    }

    let target = target.to_canonical();
    bound == target || bound.is_unspecified() && (bound.is_ipv6() || target.is_ipv4()) && is_own(target)
}

fn is_own(address: IpAddr) -> bool {
    address.is_loopback() || UdpSocket::bind((address, 0)).is_ok()
}

/// Runs until no check has a port.
#[expect(clippy::disallowed_methods, reason = "runs on its own thread")]
fn follow(shared: &Mutex<Watched>) {
    let mut listeners = None;
    let mut known = Vec::new();
    let mut has_warned = false;

    loop {
        let began = thread_cpu_time();
        let looked = look(&mut listeners, &known);

        let mut watched = shared.lock();
        watched.ports.retain(|_, bound| !bound.is_closed());
        watched.has_thread = !watched.ports.is_empty();
        if !watched.has_thread {
            return;
        }

        let pause = match looked {
            Ok(changed) => {
                let is_new = std::mem::take(&mut watched.has_new_port) || changed.is_some();
                known = changed.unwrap_or(known);
                if is_new {
                    watched.publish(&known);
                }
                PAUSE_MIN.max(thread_cpu_time().saturating_sub(began) * PAUSE_FACTOR)
            }
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::info!(target: "agent", %error, "cannot watch ports, so checks run only at their intervals");
                }
                ERROR_PAUSE
            }
        };
        drop(watched);
        std::thread::sleep(pause);
    }
}

/// Returns the listening sockets by their ports, if they differ from the known ones.
fn look(listeners: &mut Option<Listeners>, known: &[SocketAddr]) -> io::Result<Option<Vec<SocketAddr>>> {
    let mut open = listeners.take().map_or_else(Listeners::open, Ok)?;
    let mut found = in_order(open.list()?);

    // A long list comes in parts, and misses a socket if another one closes between them.
    if found != known {
        found = in_order([found, open.list()?].concat());
    }
    *listeners = Some(open);
    Ok((found != known).then_some(found))
}

fn in_order(mut sockets: Vec<SocketAddr>) -> Vec<SocketAddr> {
    sockets.sort_unstable_by_key(|socket| (socket.port(), socket.ip()));
    sockets.dedup();
    sockets
}

impl Watched {
    fn publish(&self, sockets: &[SocketAddr]) {
        for (port, bound) in &self.ports {
            let from = &sockets[sockets.partition_point(|socket| socket.port() < *port)..];
            let new = Some(from.iter().take_while(|socket| socket.port() == *port).map(SocketAddr::ip).collect());
            bound.send_if_modified(|old| std::mem::replace(old, new) != *old);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::accepts;

    #[test]
    fn a_socket_accepts_its_own_address_and_a_wildcard_those_of_this_machine() {
        for (bound, target, expected) in [
            ("127.0.0.2", "127.0.0.2", true),
            ("127.0.0.2", "127.0.0.3", false),
            ("127.0.0.1", "0.0.0.0", true),
            ("0.0.0.0", "::", true),
            ("::1", "::", true),
            ("::1", "0.0.0.0", false),
            ("0.0.0.0", "127.0.0.3", true),
            ("0.0.0.0", "::1", false),
            ("::", "127.0.0.1", true),
            ("0.0.0.0", "203.0.113.9", false),
        ] {
            assert_eq!(accepts(bound.parse().unwrap(), target.parse().unwrap()), expected, "{bound} {target}");
        }
    }
}
