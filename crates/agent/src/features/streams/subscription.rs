//! One subscription: it catches up alone, then follows a hub.

use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use cluster::{Error, LocalServer};
use server::ReadMode;
use state::Index;
use state::watch::{Batch, Cursor, Reader, Selection, Source};
use tokio::time::{Instant, sleep, timeout_at};

use super::hub::{Member, Queued};
use super::permit::{Permit, Purpose};
use super::upstream::{Upstream, WATCH, explain_unsupported};
use super::{HEARTBEAT, Origin, feed};
use crate::Agent;

/// A server that has not heard from a leader for this long ends its streams, except stale ones. It may be cut off from
/// a cluster that goes on changing. Elections take less time.
const LEADERLESS_MAX: Duration = Duration::from_secs(20);
/// The same for subscriptions of other agents. These try another server, and their streams stay open.
const DOWNSTREAM_LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// The pause before asking a server again that was behind the server of the hub.
const LAG_PAUSE: Duration = Duration::from_millis(20);

/// The batches of one stream.
pub struct Subscription {
    permit: Permit,
    origin: Origin,
    selection: Arc<Selection>,
    cursor: Cursor,
    /// Whether a batch has been returned.
    has_started: bool,
    /// Whether changes are wanted after catching up.
    follows: bool,
    catch_up: Option<CatchUp>,
    member: Option<Member>,
    checked: Option<Checked>,
}

/// Permissions that allow listing the selected prefixes.
struct Checked {
    may: Arc<dyn Authorizer>,
    readable_since: Index,
}

enum CatchUp {
    Local(LocalServer, Reader),
    Remote(Box<Upstream>),
}

impl Agent {
    /// Subscribes on behalf of an HTTP client. The token is checked when the first batch is read.
    pub fn subscribe(&self, origin: Origin, selection: Selection, cursor: Cursor) -> Result<Subscription, Error> {
        origin.cluster.admit(&WATCH)?;
        let permit = Permit::acquire(self, Purpose::Stream, &origin, &selection)?;
        Ok(Subscription::new(permit, origin, selection, cursor, true))
    }
}

impl Subscription {
    pub(super) fn new(permit: Permit, origin: Origin, selection: Selection, cursor: Cursor, follows: bool) -> Self {
        // A stream counts against the rate limits once, when it is opened.
        let origin = Origin { cluster: origin.cluster.admitted(), ..origin };
        let selection = Arc::new(selection);
        Subscription {
            permit,
            origin,
            selection,
            cursor,
            has_started: false,
            follows,
            catch_up: None,
            member: None,
            checked: None,
        }
    }

    pub(super) fn follows(&self) -> bool {
        self.follows
    }

    /// Returns the next batch. The first call does not wait for changes; later ones return an empty batch after
    /// [`HEARTBEAT`]. Do not call this again after an error, or after dropping its future.
    pub async fn next(&mut self) -> Result<Batch, Error> {
        let queued = if self.catch_up.is_none() { self.wait_for_hub().await? } else { None };
        let batch = match queued {
            Some(batch) => batch,
            // Boxed, so that a waiting stream does not keep room for it.
            None => Box::pin(self.catch_up()).await?,
        };
        (self.cursor, self.has_started) = (batch.cursor, true);
        Ok(batch)
    }

    /// Returns `None` if the hub cannot continue from the cursor.
    async fn wait_for_hub(&mut self) -> Result<Option<Batch>, Error> {
        let deadline = Instant::now() + HEARTBEAT;
        while let Some(member) = &self.member {
            let (mut changes, index, epoch) = match member.take(self.cursor.index) {
                Queued::Changes(changes, index, epoch) => (changes, index, epoch),
                Queued::Gap => break,
                Queued::Stopped(result) => {
                    self.member = None;
                    return result.map(|()| None);
                }
            };
            if let Some(server) = self.origin.cluster.server() {
                let may = self.authorizer(server).await?;
                let readable_since = check(server, &self.origin, &self.selection, &may, &mut self.checked)?;
                changes.retain(|(_, change)| change.is_readable(&*may));
                changes = changes.into_iter().map(|(index, change)| (index, change.shown_to(&*may))).collect();
                // The token may have lost a permission and got it back while these changes were queued.
                let has_older = changes.first().is_some_and(|(index, _)| *index < readable_since);
                if has_older || self.cursor.scope != Some(server.watch_scope(&*may)) {
                    break;
                }
            }
            if index > self.cursor.index {
                (self.cursor.index, self.cursor.epoch) = (index, epoch);
            }
            if !changes.is_empty() || Instant::now() >= deadline {
                return Ok(Some(Batch { changes, cursor: self.cursor, ..Batch::default() }));
            }
            let _ = timeout_at(deadline, member.wake.notified()).await;
        }
        Ok(None)
    }

    async fn catch_up(&mut self) -> Result<Batch, Error> {
        let mut catch_up = match (self.catch_up.take(), self.origin.cluster.server()) {
            (Some(catch_up), _) => catch_up,
            (None, Some(server)) => CatchUp::Local(server.clone(), Reader::new(self.cursor)),
            (None, None) => {
                let selectors = self.selection.selectors().collect();
                CatchUp::Remote(Box::new(Upstream::catching_up(self.origin.clone(), selectors, self.cursor)))
            }
        };
        let batch = match &mut catch_up {
            CatchUp::Local(server, reader) => self.read_local(server, reader).await?,
            CatchUp::Remote(upstream) => self.read_remote(upstream).await?,
        };
        self.catch_up = batch.has_more.then_some(catch_up);
        Ok(batch)
    }

    async fn read_local(&mut self, server: &LocalServer, reader: &mut Reader) -> Result<Batch, Error> {
        if !self.has_started {
            self.wait_until_current(server).await?;
        }
        self.join(Cursor { index: server.state().applied(), ..self.cursor });
        // The token is resolved last, so that its permissions are at least as new as the data.
        let (state, history) = server.state_with_history();
        let may = self.authorizer(server).await?;
        let readable_since = check(server, &self.origin, &self.selection, &may, &mut self.checked)?;
        let source =
            Source { state: &state, history: &history, may: &*may, scope: server.watch_scope(&*may), readable_since };
        Ok(reader.read(&self.selection, &source)?)
    }

    async fn read_remote(&mut self, upstream: &mut Upstream) -> Result<Batch, Error> {
        let batch = upstream.next(self.has_started).await?;
        if batch.reset.is_some() {
            // The hub may belong to the old scope.
            self.member = None;
        } else if self.has_started && !batch.is_state && batch.cursor == self.cursor {
            sleep(LAG_PAUSE).await;
        }
        self.join(batch.cursor);
        Ok(batch)
    }

    /// Joins before the state is sent, so that changes are queued in the meantime.
    fn join(&mut self, cursor: Cursor) {
        if self.follows && self.member.is_none() {
            self.member = Some(feed::join(&self.permit.agent, &self.origin, &self.selection, cursor));
        }
    }

    /// Waits until this server has applied all acknowledged writes. A stale stream does so only if it would otherwise
    /// go back in time.
    async fn wait_until_current(&self, server: &LocalServer) -> Result<(), Error> {
        let mode = &self.origin.mode;
        if *mode == ReadMode::Stale && server.has_caught_up() && self.cursor.index <= server.state().applied() {
            return Ok(());
        }
        server.catch_up_uncounted(*mode).await.map_err(explain_unsupported)
    }

    /// The token's current permissions. Fails if this server may be too far behind to know them.
    async fn authorizer(&self, server: &LocalServer) -> Result<Arc<dyn Authorizer>, Error> {
        let patience =
            if self.permit.purpose == Purpose::Downstream { DOWNSTREAM_LEADERLESS_MAX } else { LEADERLESS_MAX };
        if self.origin.mode != ReadMode::Stale && !server.is_leader() && server.last_contact() > patience {
            return Err(Error::NoLeader);
        }
        server.resolve(&self.origin.token).await
    }
}

/// Checks the selected prefixes unless these permissions are the `checked` ones. The scope cannot tell when to check,
/// because it is the same for `read` and `list`. Returns the index at which the token got these permissions.
fn check(
    server: &LocalServer,
    origin: &Origin,
    selection: &Selection,
    may: &Arc<dyn Authorizer>,
    checked: &mut Option<Checked>,
) -> Result<Index, Error> {
    if let Some(checked) = checked.as_ref().filter(|checked| Arc::ptr_eq(&checked.may, may)) {
        return Ok(checked.readable_since);
    }
    server.authorize_listing(selection.prefixes(), &**may)?;
    let readable_since = server.readable_since(origin.token.expose());
    *checked = Some(Checked { may: Arc::clone(may), readable_since });
    Ok(readable_since)
}
