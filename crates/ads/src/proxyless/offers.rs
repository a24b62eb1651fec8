//! Keeps the resources of each listener current, once for all streams with the same token.
//!
//! Invariants: an offer stays while its inputs cannot be read. Its task ends with its last stream.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use acl::{ForwardedToken, Secret};
use agent::Agent;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use xds::Resources;
use xds::input::{Input, Reading, Readings};
use xds::plan::Plan;
use xds::proxyless::{Offer, announcing};

use crate::session::PLAN_PAUSE;
use crate::watches::{WatchSet, Watches, while_subscribed};

/// Each offer causes three blocking queries.
const OFFERS_MAX: usize = 10_000;
/// How often an offer looks whether the agent's token for DNS was replaced.
const TICK: Duration = Duration::from_secs(2);
/// How long clients get to connect to a new cluster before calls go there.
const ANNOUNCEMENT: Duration = Duration::from_millis(500);
/// How long the first read of one target may keep the others waiting. A client gives up on its listener after 15 s.
const PATIENCE: Duration = Duration::from_secs(3);

/// `None` until the resources are known.
pub(super) type Subscription = watch::Receiver<Option<Arc<Offer>>>;
type Publisher = watch::Sender<Option<Arc<Offer>>>;
/// A token and a listener.
type Key = (String, String);

pub(super) struct Offers {
    pub agent: Agent,
    watches: Arc<Watches>,
    /// The lock also orders a new subscriber and the end of a task.
    running: Mutex<BTreeMap<Key, Publisher>>,
}

impl Offers {
    pub(super) fn new(agent: Agent, watches: Arc<Watches>) -> Arc<Self> {
        Arc::new(Offers { agent, watches, running: Mutex::default() })
    }

    pub(super) fn subscribe(self: &Arc<Self>, token: &Secret, listener: &str) -> Result<Subscription, Status> {
        let (mut running, key) = (self.running.lock(), (token.expose().to_owned(), listener.to_owned()));
        if let Some(publisher) = running.get(&key) {
            return Ok(publisher.subscribe());
        }
        if running.len() >= OFFERS_MAX {
            return Err(Status::resource_exhausted("this agent watches too many services for gRPC clients"));
        }
        let (publisher, subscription) = watch::channel(None);
        running.insert(key.clone(), publisher.clone());
        tokio::spawn(Arc::clone(self).run(key, publisher));
        Ok(subscription)
    }

    async fn run(self: Arc<Self>, key: Key, publisher: Publisher) {
        while_subscribed(std::pin::pin!(self.plan(&key, &publisher)), &publisher, &self.running, &key).await;
    }

    async fn plan(&self, (own_token, listener): &Key, publisher: &Publisher) -> Infallible {
        let (mut watches, mut warnings, mut is_due) = (WatchSet::default(), BTreeSet::new(), true);
        let mut last = None;
        let mut awaited = Awaited::default();
        loop {
            let token = match own_token.as_str() {
                "" => self.agent.with_own_tokens(|own| own.for_dns().clone()),
                own => Secret::new(own),
            };
            if token != watches.token {
                (watches, is_due) = (WatchSet::new(token), true);
                awaited = Awaited::default();
            }
            let may = self.agent.cluster().with_own_token(&watches.token);
            let may = may.unwrap_or_else(|_| Arc::new(ForwardedToken::undecided(watches.token.clone())));
            is_due |= watches.refresh(&self.watches, may);
            is_due |= awaited.expire(Instant::now());
            if std::mem::take(&mut is_due) {
                let readings = watches.readings();
                let plan = Plan::proxyless(&self.agent.settings().datacenter, listener, &readings, &awaited.overdue);
                awaited.follow(&plan.inputs, &readings, Instant::now());
                watches.keep(&self.watches, plan.inputs, plan.is_pending);
                let mut found = plan.warnings;
                if let Some(resources) = plan.resources {
                    if let Some(first) = last.as_ref().and_then(|last| announcing(last, &resources)) {
                        found.extend(publish(publisher, &first).err());
                        sleep(ANNOUNCEMENT).await;
                    }
                    found.extend(publish(publisher, last.insert(resources)).err());
                }
                for warning in found.difference(&warnings) {
                    tracing::warn!(target: "agent.grpc", service = listener, "{warning}");
                }
                warnings = found;
                if awaited.deadlines.is_empty() {
                    sleep(PLAN_PAUSE).await;
                }
            }
            let _ = timeout(awaited.pause(Instant::now()), watches.changed()).await;
        }
    }
}

/// The inputs whose first read has not ended.
#[derive(Default)]
struct Awaited {
    deadlines: BTreeMap<Input, Instant>,
    overdue: BTreeSet<Input>,
}

impl Awaited {
    /// Gives each new input a deadline, and forgets those that have arrived or are no longer needed.
    fn follow(&mut self, inputs: &BTreeSet<Input>, readings: &Readings, now: Instant) {
        let is_pending =
            |input: &Input| inputs.contains(input) && matches!(readings.get(input), None | Some(Reading::Pending));
        self.deadlines.retain(|input, _| is_pending(input));
        self.overdue.retain(is_pending);

        for input in inputs.difference(&self.overdue).filter(|input| is_pending(input)) {
            self.deadlines.entry(input.clone()).or_insert(now + PATIENCE);
        }
    }

    /// Returns whether another input has become overdue.
    fn expire(&mut self, now: Instant) -> bool {
        let before = self.overdue.len();
        let late = self.deadlines.iter().filter(|(_, deadline)| **deadline <= now);
        self.overdue.extend(late.map(|(input, _)| input.clone()));
        self.deadlines.retain(|_, deadline| *deadline > now);
        self.overdue.len() > before
    }

    /// The time until the next deadline or tick.
    fn pause(&self, now: Instant) -> Duration {
        self.deadlines.values().map(|deadline| deadline.saturating_duration_since(now)).fold(TICK, Duration::min)
    }
}

/// Streams wake only if their resources have changed.
fn publish(publisher: &Publisher, resources: &Resources) -> Result<(), String> {
    let offer = Offer::of(resources).map_err(|fault| fault.to_string())?;
    if publisher.borrow().as_deref() != Some(&offer) {
        publisher.send_replace(Some(Arc::new(offer)));
    }
    Ok(())
}
