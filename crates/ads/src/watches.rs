//! The inputs that are being watched.
//!
//! Invariants: proxies share a watch only if they read with the same token. A watch ends with its last proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use acl::Secret;
use agent::Agent;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::watch;
use xds::input::{Input, Reading, Readings};

use crate::source::Source;

/// The watches of all proxies.
pub(crate) struct Watches {
    agent: Agent,
    /// By token and input. The lock also orders a new subscriber and the end of a watch.
    running: Mutex<BTreeMap<(String, Input), watch::Sender<Reading>>>,
}

impl Watches {
    pub(crate) fn new(agent: Agent) -> Arc<Self> {
        Arc::new(Watches { agent, running: Mutex::default() })
    }

    fn subscribe(self: &Arc<Self>, token: &Secret, input: &Input) -> watch::Receiver<Reading> {
        let mut running = self.running.lock();
        let sender = running.entry((token.expose().to_owned(), input.clone())).or_insert_with(|| {
            let reading = watch::Sender::default();
            let source = Source {
                agent: self.agent.clone(),
                token: token.clone(),
                input: input.clone(),
                reading: reading.clone(),
            };
            tokio::spawn(Arc::clone(self).run(source));
            reading
        });
        let mut receiver = sender.subscribe();
        if *receiver.borrow() != Reading::Pending {
            receiver.mark_changed();
        }
        receiver
    }

    async fn run(self: Arc<Self>, source: Source) {
        let mut following = source.follow();
        loop {
            tokio::select! {
                never = &mut following => match never {},
                () = source.reading.closed() => {}
            }
            let mut running = self.running.lock();
            if source.reading.is_closed() {
                running.remove(&(source.token.expose().to_owned(), source.input.clone()));
                return;
            }
        }
    }
}

/// The watches of one proxy.
#[derive(Default)]
pub(crate) struct WatchSet {
    pub token: Secret,
    receivers: BTreeMap<Input, watch::Receiver<Reading>>,
}

impl WatchSet {
    pub(crate) fn new(token: Secret) -> Self {
        WatchSet { token, receivers: BTreeMap::new() }
    }

    /// The current values, which count as seen.
    pub(crate) fn readings(&mut self) -> Readings {
        self.receivers
            .iter_mut()
            .map(|(input, receiver)| (input.clone(), receiver.borrow_and_update().clone()))
            .collect()
    }

    /// Watches these inputs. While one is pending the others stay too, since its value may lead to them again.
    pub(crate) fn keep(&mut self, watches: &Arc<Watches>, inputs: BTreeSet<Input>, is_pending: bool) {
        self.receivers.retain(|input, _| is_pending || inputs.contains(input));
        for input in inputs {
            self.receivers.entry(input).or_insert_with_key(|input| watches.subscribe(&self.token, input));
        }
    }

    /// Returns when an input has a value that was not seen.
    pub(crate) async fn changed(&mut self) {
        let mut changes: FuturesUnordered<_> = self.receivers.values_mut().map(watch::Receiver::changed).collect();
        if changes.next().await.is_none() {
            std::future::pending().await
        }
    }
}
