//! Lookups with the system's resolver. Each keeps its thread until the resolver gives up.
//!
//! Invariants: a name takes at most one thread, however many callers ask for it.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Found, NameError};
use crate::blocking::Lane;

/// An older lookup has probably lost its packet, so further callers do not wait for it.
const SHARED_FOR: Duration = Duration::from_millis(500);

type ByName = Arc<Mutex<BTreeMap<String, Lookup>>>;

#[derive(Clone)]
pub(super) struct Lookup {
    shared_until: Instant,
    answer: watch::Receiver<Option<Found>>,
}

impl Lookup {
    pub(super) async fn result(mut self) -> Found {
        let found = self.answer.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        found.unwrap_or(Err(NameError::TimedOut))
    }
}

/// The lookups that are running.
pub(super) struct Lookups {
    lane: Lane,
    running: ByName,
    shared_for: Duration,
}

/// Removes a name from the running lookups, also if the runtime stops before its lookup has begun.
struct Running {
    host: String,
    all: ByName,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.all.lock().remove(&self.host);
    }
}

impl Lookups {
    pub(super) fn new(threads: usize) -> Lookups {
        Lookups { lane: Lane::new(threads), running: Arc::default(), shared_for: SHARED_FOR }
    }

    /// `None` if no thread is free, or if a lookup of this name hangs.
    pub(super) fn start(&self, host: &str, ask: impl FnOnce(&str) -> Found + Send + 'static) -> Option<Lookup> {
        let mut all = self.running.lock();
        if let Some(lookup) = all.get(host) {
            return (Instant::now() < lookup.shared_until).then(|| lookup.clone());
        }

        let turn = self.lane.free_turn()?;
        let (sender, answer) = watch::channel(None);
        let lookup = Lookup { shared_until: Instant::now() + self.shared_for, answer };
        all.insert(host.to_owned(), lookup.clone());
        drop(all);

        let running = Running { host: host.to_owned(), all: Arc::clone(&self.running) };
        turn.spawn(move || {
            let found = ask(&running.host);
            drop(running);
            sender.send_replace(Some(found));
        });
        Some(lookup)
    }
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
pub(super) fn ask(host: &str) -> Found {
    let found: Vec<SocketAddr> = (host, 0).to_socket_addrs().map_err(|error| reason(&error))?.collect();
    if found.is_empty() { Err(NameError::NotFound) } else { Ok(found) }
}

/// The standard library has the reason of most getaddrinfo errors only in their text.
fn reason(error: &io::Error) -> NameError {
    if platform::files::is_out_of_descriptors(error) {
        NameError::TooManyFiles
    } else if ["emporary", "recoverable"].iter().any(|word| error.to_string().contains(word)) {
        NameError::ServerFailed
    } else {
        NameError::NotFound
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::Lookups;
    use super::NameError::{NotFound, ServerFailed};

    #[tokio::test]
    async fn callers_share_a_lookup_but_never_wait_for_a_thread() {
        let lookups = Lookups { shared_for: Duration::from_secs(600), ..Lookups::new(1) };
        let (server, answer) = mpsc::channel();
        lookups.start("slow", move |_| answer.recv().unwrap()).unwrap();

        let shared = lookups.start("slow", |_| Err(NotFound)).unwrap();
        assert!(lookups.start("other", |_| Err(NotFound)).is_none());

        server.send(Err(ServerFailed)).unwrap();
        assert_eq!(shared.result().await, Err(ServerFailed));
    }

    #[tokio::test]
    async fn a_hung_lookup_is_not_joined_and_its_result_is_not_cached() {
        let lookups = Lookups { shared_for: Duration::ZERO, ..Lookups::new(2) };
        let (server, answer) = mpsc::channel();
        let hung = lookups.start("hung", move |_| answer.recv().unwrap()).unwrap();
        assert!(lookups.start("hung", |_| Err(NotFound)).is_none());

        server.send(Err(ServerFailed)).unwrap();
        assert_eq!(hung.result().await, Err(ServerFailed));
        assert_eq!(lookups.start("hung", |_| Err(NotFound)).unwrap().result().await, Err(NotFound));
    }
}
