//! The tasks that feed hubs: one for the server in this process, and one for each upstream subscription.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster::Error;
use parking_lot::Mutex;
use server::{ReadMode, Server};
use state::Index;
use state::watch::{Cursor, Selection, Stage};
use tokio::time::{Instant, interval, sleep_until};

use super::hub::{Hub, Member};
use super::permit::Permit;
use super::upstream::Upstream;
use super::{HEARTBEAT, Origin};
use crate::Agent;

/// The shortest time between two updates of an upstream's selectors, because each update sends all of them.
const RESELECT_INTERVAL: Duration = Duration::from_millis(50);
/// A larger selection shares an upstream only with equal ones. Otherwise each new stream would send it again.
const SHARED_SELECTORS_MAX: usize = 1000;

/// The running hubs. The hub of the server in this process has no key: its members apply their own tokens.
pub(super) type Hubs = Mutex<HashMap<Option<UpstreamKey>, Arc<Hub>>>;

/// Streams share an upstream subscription if all of this is equal.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct UpstreamKey {
    datacenter: Arc<str>,
    token: Box<str>,
    scope: Option<u64>,
    is_stale: bool,
    /// The fingerprint of a large selection.
    selection: Option<u64>,
}

/// Joins the hub for this origin. If it has to be started, it begins at `cursor`.
pub(super) fn join(agent: &Agent, origin: &Origin, selection: &Arc<Selection>, cursor: Cursor) -> Member {
    let key = origin.cluster.server().is_none().then(|| UpstreamKey {
        datacenter: origin.cluster.datacenter().into(),
        token: origin.token.expose().into(),
        scope: cursor.scope,
        is_stale: origin.mode == ReadMode::Stale,
        selection: selection.selectors().nth(SHARED_SELECTORS_MAX).map(|_| selection.fingerprint()),
    });
    let mut hubs = agent.shared.streams.hubs.lock();
    if let Some(member) = hubs.get(&key).and_then(|hub| hub.join(selection)) {
        return member;
    }
    let hub = Hub::new(cursor.index, key.is_some());
    let member = hub.join(selection).expect("a new hub is running");
    hubs.insert(key.clone(), Arc::clone(&hub));
    tokio::spawn(run(agent.clone(), origin.clone(), key, hub, Cursor { stage: Stage::Complete, ..cursor }));
    member
}

async fn run(agent: Agent, origin: Origin, key: Option<UpstreamKey>, hub: Arc<Hub>, cursor: Cursor) {
    let mut following = pin!(async {
        let Some(server) = origin.cluster.server() else { return follow_upstream(&agent, &origin, &hub, cursor).await };
        follow_server(server, &hub, cursor.index).await;
        Ok(())
    });
    let mut reports = interval(HEARTBEAT);
    while !hub.has_stopped() {
        tokio::select! {
            result = &mut following => hub.stop(result),
            _ = reports.tick() => agent.report_streams(),
        }
    }
    let mut hubs = agent.shared.streams.hubs.lock();
    if hubs.get(&key).is_some_and(|running| Arc::ptr_eq(running, &hub)) {
        hubs.remove(&key);
    }
}

/// Returns when the hub has no members or the history has a gap.
async fn follow_server(server: &Server, hub: &Hub, mut index: Index) {
    let mut acls = None::<state::acl::AclVersion>;
    // Reading the history regularly keeps it at its full size.
    let mut ticks = interval(HEARTBEAT);
    while !hub.has_stopped() {
        let published = server.next_state();
        {
            let (state, history) = server.state_with_history();
            let Some(commits) = history.between(index, state.applied()) else { return };
            index = state.applied();
            let mut changes = commits.flat_map(|commit| commit.changes.iter().map(|one| (commit.index, one)));
            hub.deliver(&mut changes, index, history.epoch_at(index));
            if acls.as_ref().is_none_or(|acls| !acls.are_of(&state)) {
                acls = Some(state.acl_version());
                hub.wake_all();
            }
        }
        tokio::select! {
            () = published => {}
            () = hub.changed.notified() => {}
            _ = ticks.tick() => {}
        }
    }
}

/// Returns `Ok` when the hub has no members, and after a reset or a denial, which may concern only some of them.
async fn follow_upstream(agent: &Agent, origin: &Origin, hub: &Hub, cursor: Cursor) -> Result<(), Error> {
    let _permit = Permit::for_upstream(agent);
    let mut upstream = Upstream::following(origin.clone(), cursor);
    // The first member has sent this notification.
    hub.changed.notified().await;
    while !hub.has_stopped() {
        upstream.select(hub.take_selectors());
        let earliest = Instant::now() + RESELECT_INTERVAL;
        let mut reselect = pin!(async {
            sleep_until(earliest).await;
            hub.changed.notified().await;
        });
        // The first call is never interrupted, so that changes flow even if members keep coming and going.
        let mut next = upstream.next(true).await;
        loop {
            match next {
                Ok(batch) if batch.reset.is_none() => {
                    let mut changes = batch.changes.iter().map(|(index, change)| (*index, change));
                    hub.deliver(&mut changes, batch.cursor.index, batch.cursor.epoch);
                }
                Ok(_) | Err(Error::Refused(state::Error::Denied(_))) => return Ok(()),
                Err(error) => return Err(error),
            }
            next = tokio::select! {
                biased;
                () = &mut reselect => break,
                next = upstream.next(true) => next,
            };
        }
    }
    Ok(())
}
