//! The inputs that are being watched.
//!
//! Invariants: a proxy plans only with values that its token may read. A watch ends with its last proxy.
//!
//! A server reads most inputs once for all proxies, without a token. A proxy whose token may not read all of such a
//! value gets a watch for its token instead. Client agents have only watches for a token. On Kubernetes each pod
//! has its own token, so no two proxies would share such a watch.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use acl::{Authorizer, Secret};
use agent::Agent;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::watch;
use xds::input::{Input, Readings};

use crate::contact::Contact;
use crate::source::{Source, Value};

/// A watch without a token is for all proxies.
type Key = (Option<String>, Input);

/// The watches of all proxies.
pub(crate) struct Watches {
    agent: Agent,
    contact: Arc<Contact>,
    /// The lock also orders a new subscriber and the end of a watch.
    running: Mutex<BTreeMap<Key, watch::Sender<Value>>>,
}

impl Watches {
    pub(crate) fn new(agent: Agent) -> Arc<Self> {
        Arc::new(Watches { contact: Arc::default(), agent, running: Mutex::default() })
    }

    fn subscribe(self: &Arc<Self>, token: Option<&Secret>, input: &Input) -> Subscription {
        let mut running = self.running.lock();
        let key = (token.map(|token| token.expose().to_owned()), input.clone());
        let sender = running.entry(key).or_insert_with_key(|key| {
            let value = watch::Sender::default();
            let source = Source {
                agent: self.agent.clone(),
                contact: Arc::clone(&self.contact),
                token: token.cloned(),
                input: input.clone(),
                value: value.clone(),
            };
            tokio::spawn(Arc::clone(self).run(key.clone(), source));
            value
        });
        let mut receiver = sender.subscribe();
        if !receiver.borrow().is_pending() {
            receiver.mark_changed();
        }
        Subscription { receiver, checked: Value::default() }
    }

    async fn run(self: Arc<Self>, key: Key, source: Source) {
        while_subscribed(source.follow(), &source.value, &self.running, &key).await;
    }
}

/// Runs `work` until `publisher` has no subscribers, and removes it from `running` then. New subscribers take the same lock.
pub(crate) async fn while_subscribed<K: Ord, V>(
    mut work: impl Future<Output = Infallible> + Unpin,
    publisher: &watch::Sender<V>,
    running: &Mutex<BTreeMap<K, watch::Sender<V>>>,
    key: &K,
) {
    loop {
        tokio::select! {
            never = &mut work => match never {},
            () = publisher.closed() => {}
        }
        let mut running = running.lock();
        if publisher.is_closed() {
            running.remove(key);
            return;
        }
    }
}

struct Subscription {
    receiver: watch::Receiver<Value>,
    /// The last value that the proxy's token may read.
    checked: Value,
}

/// The watches of one proxy.
#[derive(Default)]
pub(crate) struct WatchSet {
    pub token: Secret,
    /// The permissions that the values were checked with.
    may: Option<Arc<dyn Authorizer>>,
    subscriptions: BTreeMap<Input, Subscription>,
}

impl WatchSet {
    pub(crate) fn new(token: Secret) -> Self {
        WatchSet { token, ..WatchSet::default() }
    }

    /// Takes the current values, as far as the token may read them. Returns whether any has changed.
    pub(crate) fn refresh(&mut self, watches: &Arc<Watches>, may: Arc<dyn Authorizer>) -> bool {
        let has_same_rights = self.may.as_ref().is_some_and(|known| Arc::ptr_eq(known, &may));
        let mut has_changed = false;
        for (input, subscription) in &mut self.subscriptions {
            let current = subscription.receiver.borrow_and_update().clone();
            let is_new = !current.is_same(&subscription.checked);
            if (is_new || !has_same_rights) && !current.is_readable(&*may) {
                *subscription = watches.subscribe(Some(&self.token), input);
                has_changed = true;
            } else if is_new {
                (subscription.checked, has_changed) = (current, true);
            }
        }
        self.may = Some(may);
        has_changed
    }

    pub(crate) fn readings(&self) -> Readings {
        self.subscriptions.iter().map(|(input, one)| (input.clone(), one.checked.reading.clone())).collect()
    }

    /// Watches these inputs. While one is pending the others stay too, since its value may lead to them again.
    pub(crate) fn keep(&mut self, watches: &Arc<Watches>, inputs: BTreeSet<Input>, is_pending: bool) {
        self.subscriptions.retain(|input, _| is_pending || inputs.contains(input));
        for input in inputs {
            self.subscriptions.entry(input).or_insert_with_key(|input| {
                watches.subscribe((!Source::can_share(&watches.agent, input)).then_some(&self.token), input)
            });
        }
    }

    /// Returns when an input has a value that was not seen.
    pub(crate) async fn changed(&mut self) {
        let mut changes: FuturesUnordered<_> =
            self.subscriptions.values_mut().map(|one| one.receiver.changed()).collect();
        if changes.next().await.is_none() {
            std::future::pending().await
        }
    }
}
