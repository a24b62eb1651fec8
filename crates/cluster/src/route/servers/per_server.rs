//! State that the calls which wait for the same server share, such as their last probe.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct PerServer<T>(Mutex<BTreeMap<SocketAddr, Arc<T>>>);

impl<T: Default> PerServer<T> {
    /// Also forgets the other servers, unless a call still uses their state or `is_needed` says so.
    pub(super) fn entry(&self, server: SocketAddr, is_needed: impl Fn(&T) -> bool) -> Arc<T> {
        let mut all = self.0.lock();
        all.retain(|other, state| *other == server || Arc::strong_count(state) > 1 || is_needed(state));
        Arc::clone(all.entry(server).or_default())
    }

    pub(super) fn is(&self, server: SocketAddr, condition: impl FnOnce(&T) -> bool) -> bool {
        self.0.lock().get(&server).is_some_and(|state| condition(state))
    }
}

/// The last result of one kind of probe, for each server.
#[derive(Debug)]
pub(super) struct Shared<T>(PerServer<Last<T>>);

/// The lock is held during the probe.
type Last<T> = tokio::sync::Mutex<Option<(Instant, T)>>;

impl<T> Default for Shared<T> {
    fn default() -> Self {
        Shared(PerServer::default())
    }
}

impl<T: Copy> Shared<T> {
    pub(super) async fn run(&self, server: SocketAddr, memory: Duration, probe: impl Future<Output = T>) -> T {
        let is_fresh = |(at, _): &(Instant, T)| at.elapsed() < memory;
        let last = self.0.entry(server, |last| last.try_lock().is_ok_and(|last| last.as_ref().is_some_and(is_fresh)));

        let mut last = last.lock().await;
        if let Some((_, known)) = last.filter(is_fresh) {
            return known;
        }

        let result = probe.await;
        last.insert((Instant::now(), result)).1
    }
}
