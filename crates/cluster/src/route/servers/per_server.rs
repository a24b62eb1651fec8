//! State that the calls which wait for the same server share, such as their last probe.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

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
