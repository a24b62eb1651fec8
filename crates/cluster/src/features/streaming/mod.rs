//! Health subscriptions (`subscribe.StateChangeSubscription`), which Consul's client agents use to serve blocking
//! health queries.
//!
//! A subscriber receives all instances of a service, followed by updates. Each update has the index that the equivalent
//! query has on this server, so clients can switch between streaming and blocking queries.
//!
//! Invariants:
//! - Events are filtered by the subscriber's token. If its permissions change, the subscription ends and the client
//!   resubscribes.
//! - A slow subscriber skips revisions and uses no extra memory.
//! - A new index is sent only with the last message of its changes.
//!
//! Not here: config entry topics, which only proxies use, and the transport (`net::grpc`).

mod elsewhere;
mod feed;
pub(crate) mod message;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

use acl::{AllowAll, Authorizer, Secret};

use futures_util::{TryFutureExt as _, stream};
use net::grpc::Messages;
use server::Registration;
use state::ReadSet;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};

use self::elsewhere::RemoteFeed;
pub(crate) use self::feed::Feeds;
use self::feed::{Change, Feed, Key, Revision, Subject};
use self::message::{Event, EventBatch, Payload, ServiceHealthUpdate, SubscribeRequest};
use crate::{Error, LocalServer};

/// The maximum size of a batch of instances, well below the clients' message limit (8 MiB).
const BATCH_BYTES: usize = 256 << 10;

/// Serves a subscription.
pub(crate) fn subscribe(server: LocalServer, feeds: Arc<Feeds>, request: SubscribeRequest) -> Messages<Event> {
    let begun = async move { Subscription::begin(&server, &feeds, request).await };
    let events = |subscription| {
        stream::try_unfold(subscription, |mut subscription: Subscription| async {
            let event = subscription.next().await?;
            Ok(Some((event, subscription)))
        })
    };
    Box::pin(begun.map_ok(events).try_flatten_stream())
}

/// One subscriber.
struct Subscription {
    server: LocalServer,
    token: String,
    may: Arc<dyn Authorizer>,
    /// Fires when the token's permissions change.
    rights: Registration,
    revisions: watch::Receiver<Arc<Revision>>,
    /// The revision that the subscriber has or is receiving.
    seen: Arc<Revision>,
    /// The last index sent to the subscriber.
    told: u64,
    stage: Stage,
    ready: VecDeque<Event>,
    /// Keeps the feed running.
    _feed: FeedGuard,
}

/// Produces new revisions until dropped.
enum FeedGuard {
    Here(#[expect(dead_code, reason = "is dropped")] Arc<Feed>),
    There(#[expect(dead_code, reason = "is dropped")] AbortOnDropHandle<()>),
}

enum Stage {
    /// The subscriber must discard its state from an earlier subscription.
    Reset,
    /// The snapshot has been sent up to this instance.
    Snapshot(Option<Key>),
    Updates,
}

fn subject(request: SubscribeRequest) -> Result<Subject, Status> {
    let invalid = |text: &str| Status::new(Code::InvalidArgument, text);
    let (service, peer) = match request.subject {
        Some(message::Subject::Wildcard(true)) => {
            return Err(Status::new(Code::Unknown, "this topic does not support wildcard subscriptions"));
        }
        Some(message::Subject::Named(named)) => (named.key, named.peer_name),
        _ => (request.key, request.peer_name),
    };
    if service.is_empty() {
        return Err(invalid("either WildcardSubject or NamedSubject.Key is required"));
    }
    let connect = match request.topic {
        message::SERVICE_HEALTH => false,
        message::SERVICE_HEALTH_CONNECT => true,
        topic => return Err(invalid(&format!("cannot construct subject for topic {topic}"))),
    };
    Ok(Subject { service, peer, connect })
}

impl Subscription {
    async fn begin(server: &LocalServer, feeds: &Feeds, request: SubscribeRequest) -> Result<Self, Status> {
        if !server.has_caught_up() {
            return Err(Error::NoLeader.into());
        }
        let stage = if request.index == 0 { Stage::Snapshot(None) } else { Stage::Reset };
        let (mut token, asked) = (request.token.clone(), request.datacenter.clone());
        let subject = subject(request)?;
        let (mut revisions, feed, (may, rights)) = if asked.is_empty() || asked == server.config().datacenter {
            server.fetch_token(&Secret::new(&token)).await;
            let rights = rights(server, &token)?;
            let feed = feeds.follow(server, &subject)?;
            (feed.revisions(), FeedGuard::Here(feed), rights)
        } else {
            let there = RemoteFeed { datacenter: asked, token: Secret::new(std::mem::take(&mut token)), subject };
            let (revisions, following) = there.follow(server.clone()).await?;
            // The remote datacenter enforces ACLs.
            let (_, rights) = rights(server, "")?;
            (revisions, FeedGuard::There(following), (Arc::new(AllowAll) as Arc<dyn Authorizer>, rights))
        };
        let seen = Arc::clone(&revisions.borrow_and_update());
        let (server, ready) = (server.clone(), VecDeque::new());
        Ok(Subscription { server, token, may, rights, revisions, seen, told: 0, stage, ready, _feed: feed })
    }

    /// Waits for the next event.
    async fn next(&mut self) -> Result<Event, Status> {
        loop {
            if self.rights.signal().is_touched() {
                return Err(self.rights_changed());
            }
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            match &self.stage {
                Stage::Reset => {
                    self.stage = Stage::Snapshot(None);
                    return Ok(Event { index: 0, payload: Some(Payload::NewSnapshotToFollow(true)) });
                }
                Stage::Snapshot(sent) => return Ok(self.snapshot(sent.clone())),
                Stage::Updates => self.wait().await?,
            }
        }
    }

    /// The next batch of the snapshot, or the end-of-snapshot event.
    fn snapshot(&mut self, sent: Option<Key>) -> Event {
        let index = self.seen.index.0;
        let rest = self.seen.instances.range((sent.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let (mut events, mut bytes, mut last) = (Vec::new(), 0, None);
        for (key, instance) in rest {
            last = Some(key.clone());
            if instance.may_be_seen(&*self.may) {
                bytes += instance.encoded.len();
                events.push(event(index, &Change::Put(Arc::clone(instance)), &*self.may));
            }
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        if events.is_empty() {
            (self.stage, self.told) = (Stage::Updates, index);
            return Event { index, payload: Some(Payload::EndOfSnapshot(true)) };
        }
        self.stage = Stage::Snapshot(last);
        together(index, events)
    }

    /// Waits for a new revision and queues its changes.
    async fn wait(&mut self) -> Result<(), Status> {
        tokio::select! {
            changed = self.revisions.changed() => changed.map_err(|_| reset())?,
            () = self.rights.touched() => return Ok(()),
        }
        let revision = Arc::clone(&self.revisions.borrow_and_update());
        // Nothing in the state changes when a token expires, or when the primary datacenter deletes one.
        if revision.generation != self.seen.generation || self.server.authorizer(&self.token).is_err() {
            return Err(reset());
        }
        let changes = revision.since(&self.seen);
        self.seen = revision;
        let mut changes = changes.iter().filter(|change| change.instance().may_be_seen(&*self.may)).peekable();
        while changes.peek().is_some() {
            let (mut some, mut bytes) = (Vec::new(), 0);
            while bytes < BATCH_BYTES
                && let Some(change) = changes.next()
            {
                bytes += change.instance().encoded.len();
                some.push(change);
            }
            // Clients resume from the last index they received, so send it only with the final change.
            if changes.peek().is_none() {
                self.told = self.seen.index.0;
            }
            let events = some.into_iter().map(|change| event(self.told, change, &*self.may)).collect();
            self.ready.push_back(together(self.told, events));
        }
        Ok(())
    }

    fn rights_changed(&self) -> Status {
        match self.server.authorizer(&self.token) {
            Ok(_) if self.rights.signal().is_replaced() => reset(),
            Ok(_) => Status::new(Code::Aborted, "subscription closed by server, ACL change occurred"),
            Err(error) => Error::from(error).into(),
        }
    }
}

/// Resolves a token and watches for changes to its permissions.
fn rights(server: &LocalServer, token: &str) -> Result<(Arc<dyn Authorizer>, Registration), Error> {
    let (state, mut seen) = (server.state(), ReadSet::default());
    let may = server.watched_authorizer(&state, token, &mut seen)?;
    Ok((may, server.watch(&seen, &state)))
}

/// Compat: this status makes clients discard their state and resubscribe immediately, without failing pending queries.
fn reset() -> Status {
    Status::new(Code::Aborted, "subscription closed by server, client must reset state and resubscribe")
}

fn event(index: u64, change: &Change, may: &dyn Authorizer) -> Event {
    let op = if matches!(change, Change::Put(_)) { message::REGISTER } else { message::DEREGISTER };
    let update = ServiceHealthUpdate { op, instance: change.instance().shown_to(may) };
    Event { index, payload: Some(Payload::ServiceHealth(update)) }
}

/// Combines events into a batch. A single event is not wrapped.
fn together(index: u64, mut events: Vec<Event>) -> Event {
    match (events.pop(), events.is_empty()) {
        (Some(event), true) => event,
        (last, _) => {
            events.extend(last);
            Event { index, payload: Some(Payload::Batch(EventBatch { events })) }
        }
    }
}
