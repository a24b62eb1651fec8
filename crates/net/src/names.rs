//! Looks up host names with the system's resolver, which blocks and cannot be cancelled.
//!
//! Invariants: callers that ask for the same name at the same time share one lookup. So a name whose servers are silent
//! takes one thread, however many checks use it. Results are not cached.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::blocking::Lane;

/// How many different names are looked up at a time: half of the runtime's blocking threads.
const LOOKUPS_MAX: usize = 256;
/// How much of `/etc/resolv.conf` is read to name the server in a lookup error.
const RESOLV_CONF_BYTES_MAX: usize = 64 * 1024;
/// After this, the error names no server.
const RESOLV_CONF_WAIT: Duration = Duration::from_secs(1);

/// At least one address, with port 0; or the reason in Go's words.
type Found = Result<Vec<SocketAddr>, &'static str>;
type Answer = watch::Receiver<Option<Found>>;

/// The lookups that are running, by name.
struct Lookups {
    lane: Lane,
    running: Arc<Mutex<BTreeMap<String, Answer>>>,
}

/// Removes a name from the running lookups, also if the runtime stops before its lookup has begun.
struct Running {
    host: String,
    all: Arc<Mutex<BTreeMap<String, Answer>>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.all.lock().remove(&self.host);
    }
}

pub(crate) async fn addresses(host: &str) -> Found {
    static LOOKUPS: LazyLock<Lookups> = LazyLock::new(|| Lookups::new(LOOKUPS_MAX));
    LOOKUPS.find(host, ask_system).await
}

impl Lookups {
    fn new(threads: usize) -> Lookups {
        Lookups { lane: Lane::new(threads), running: Arc::default() }
    }

    async fn find(&self, host: &str, ask: impl FnOnce(&str) -> Found + Send + 'static) -> Found {
        let running = self.running.lock().get(host).cloned();
        let mut answer = match running {
            Some(answer) => answer,
            None => self.start(host, ask).await,
        };
        let found = answer.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        found.unwrap_or(Err("operation was canceled"))
    }

    async fn start(&self, host: &str, ask: impl FnOnce(&str) -> Found + Send + 'static) -> Answer {
        let turn = self.lane.turn().await;
        let (sender, own) = watch::channel(None);
        // Another caller may have started this lookup meanwhile.
        let answer = self.running.lock().entry(host.to_owned()).or_insert_with(|| own.clone()).clone();
        if answer.same_channel(&own) {
            let running = Running { host: host.to_owned(), all: Arc::clone(&self.running) };
            turn.spawn(move || {
                let found = ask(&running.host);
                drop(running);
                sender.send_replace(Some(found));
            });
        }
        answer
    }
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
fn ask_system(host: &str) -> Found {
    let found: Vec<SocketAddr> = (host, 0).to_socket_addrs().map_err(|error| reason(&error))?.collect();
    if found.is_empty() { Err("no such host") } else { Ok(found) }
}

/// The reason of a getaddrinfo error is only in its text.
fn reason(error: &io::Error) -> &'static str {
    if error.to_string().contains("Temporary failure") { "server misbehaving" } else { "no such host" }
}

/// The name server to mention in a lookup error. We cannot tell which one responded, so use the first.
pub(crate) async fn first_name_server() -> Option<String> {
    static LANE: LazyLock<Lane> = LazyLock::new(|| Lane::new(4));
    #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
    let read = LANE.run(platform::host::network::resolv_conf);
    let text = tokio::time::timeout(RESOLV_CONF_WAIT, read).await.ok()?.ok()?;
    let text = String::from_utf8_lossy(&text[..text.len().min(RESOLV_CONF_BYTES_MAX)]);
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        match (words.next(), words.next()) {
            (Some("nameserver"), Some(server)) => {
                let ip: IpAddr = server.parse().ok()?;
                Some(SocketAddr::from((ip, 53)).to_string())
            }
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::Lookups;

    #[tokio::test]
    async fn a_hung_name_takes_one_thread_and_is_not_cached() {
        let lookups = Lookups::new(2);
        let mut servers = Vec::new();
        for _ in 0..10 {
            let (server, answer) = mpsc::channel();
            servers.push(server);
            let given_up = lookups.find("hung", move |_| answer.recv().unwrap_or(Err("gone"))).now_or_never();
            assert_eq!(given_up, None);
        }
        let other = lookups.find("other", |_| Err("other"));
        assert_eq!(tokio::time::timeout(Duration::from_secs(30), other).await, Ok(Err("other")));

        let mut shared = Box::pin(lookups.find("hung", |_| Err("second")));
        assert_eq!((&mut shared).now_or_never(), None);
        servers[0].send(Err("first")).unwrap();
        assert_eq!(shared.await, Err("first"));
        assert_eq!(lookups.find("hung", |_| Err("third")).await, Err("third"));
    }
}
