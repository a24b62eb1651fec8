//! The subscriptions that other agents have on this server. `upstream.rs` describes the protocol.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use cluster::Error;
use cluster::serve::Call;
use parking_lot::Mutex;
use server::ReadMode;
use state::watch::{Selection, Selector};
use tokio::sync::oneshot;

use super::permit::{Permit, Purpose};
use super::upstream::{Open, WatchCall, WatchReply};
use super::{Origin, Subscription};
use crate::Agent;

/// How long a shared subscription is kept between calls. Its agent calls again at once.
const FOLLOW_IDLE_MAX: Duration = Duration::from_secs(15);
/// The same for one that is catching up. Its agent calls again when the HTTP client has read the last batch.
const CATCH_UP_IDLE_MAX: Duration = Duration::from_secs(180);

/// The ID and the token of a subscription. Another token cannot read or close it.
type SlotKey = (u64, Box<str>);
pub(super) type Slots = Mutex<HashMap<SlotKey, Slot>>;

pub(super) struct Slot {
    /// The number of the last call.
    sequence: u64,
    /// `None` during a call.
    subscription: Option<Box<Subscription>>,
    /// Dropping this ends the last call, or its expiry timer.
    _replaced: oneshot::Sender<()>,
}

/// Removes a slot on drop, unless a later call has replaced it.
struct SlotGuard {
    agent: Agent,
    key: SlotKey,
    sequence: u64,
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        let mut slots = self.agent.shared.streams.downstream.lock();
        if slots.get(&self.key).is_some_and(|slot| slot.sequence == self.sequence) {
            slots.remove(&self.key);
        }
    }
}

pub(crate) async fn answer(agent: Agent, call: Call) -> Result<WatchReply, Error> {
    let WatchCall { token, subscription: id, sequence, open, .. } = call.read()?;
    let slots = &agent.shared.streams.downstream;
    let guard = SlotGuard { agent: agent.clone(), key: (id, token.expose().into()), sequence };
    let (sender, mut replaced) = oneshot::channel();
    let previous = slots.lock().insert(guard.key.clone(), Slot { sequence, subscription: None, _replaced: sender });
    let continued =
        previous.filter(|slot| slot.sequence.checked_add(1) == Some(sequence)).and_then(|slot| slot.subscription);
    let opened = open.map(|open| subscribe(&agent, token, call.peer, open)).transpose()?;
    let Some(mut subscription) = opened.or(continued) else { return Ok(WatchReply::default()) };
    let batch = tokio::select! {
        biased;
        () = agent.streams_ended() => return Err(Error::Stopping),
        _ = &mut replaced => return Ok(WatchReply::default()),
        batch = subscription.next() => batch?,
    };
    if subscription.follows() || batch.has_more {
        let idle_max = if subscription.follows() { FOLLOW_IDLE_MAX } else { CATCH_UP_IDLE_MAX };
        if let Some(slot) = slots.lock().get_mut(&guard.key).filter(|slot| slot.sequence == sequence) {
            slot.subscription = Some(subscription);
        }
        tokio::spawn(async move {
            let _ = tokio::time::timeout(idle_max, replaced).await;
            drop(guard);
        });
    }
    Ok(WatchReply { batch: Some(batch) })
}

fn subscribe(
    agent: &Agent,
    token: acl::Secret,
    address: Option<IpAddr>,
    open: Open,
) -> Result<Box<Subscription>, Error> {
    let mut selection = Selection::default();
    for Selector(kind, name) in open.selectors {
        selection.add(kind, &name);
    }
    let mode = match (open.require_consistent, open.allow_stale) {
        (true, _) => ReadMode::Consistent,
        (false, true) => ReadMode::Stale,
        (false, false) => ReadMode::Default,
    };
    let origin = Origin { cluster: agent.cluster().clone(), token, address, mode };
    let permit = Permit::acquire(agent, Purpose::Downstream, &origin, &selection)?;
    Ok(Box::new(Subscription::new(permit, origin, selection, open.cursor, open.follow)))
}
