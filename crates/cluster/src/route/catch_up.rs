//! Lets a follower use something that a client has just written through another server.

use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, Secret};
use futures_util::future::BoxFuture;
use server::ReadMode;
use tokio::time::{Instant, timeout};

use super::endpoint::Endpoint as _;
use super::handle::Caller;
use super::index::LeaderIndex;
use crate::{Error, LocalServer, RateClass};

/// A client agent uses its cached copy of a token after a second. The refusal of a deleted token must arrive sooner.
const NEW_TOKEN_WAIT: Duration = Duration::from_millis(500);

impl LocalServer {
    /// Waits until this server has applied every write that was acknowledged before this call. It counts as a read here.
    pub async fn catch_up_with_leader(&self, mode: ReadMode) -> Result<(), Error> {
        self.admit(&LeaderIndex::SPEC.counted_as(RateClass::Read))?;
        self.catch_up_for(Caller::Agent, mode).await
    }

    /// Like [`LocalServer::catch_up_with_leader`], for a request that the rate limits have counted already.
    pub async fn catch_up_uncounted(&self, mode: ReadMode) -> Result<(), Error> {
        self.catch_up_for(Caller::Task, mode).await
    }

    async fn catch_up_for(&self, caller: Caller, mode: ReadMode) -> Result<(), Error> {
        let route = self.route_for(caller);
        let anonymous: Arc<dyn Authorizer> = Arc::new(AllowAll);

        let index = route.run(&LeaderIndex { require_consistent: mode == ReadMode::Consistent }, &anonymous).await?;
        let applied = timeout(route.hold(), self.await_state(|| self.state().applied() >= index));
        applied.await.map_err(|_| state::Error::failed("this server has not caught up with the leader").into())
    }

    /// Waits until this server has applied every write that was acknowledged before `since`. Callers share one call.
    pub(crate) async fn catch_up_since(&self, since: Instant) -> Result<(), Error> {
        let mut caught_up_to = self.parts.caught_up_to.lock().await;

        if *caught_up_to <= Some(since) {
            let asked_at = Instant::now();
            self.catch_up_uncounted(ReadMode::Default).await?;
            *caught_up_to = Some(asked_at);
        }
        Ok(())
    }

    /// Like [`LocalServer::resolve_recent`]. A server that is still copying the leader's data waits longer.
    pub async fn resolve_after_start(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        let is_copying = !self.has_caught_up() && !self.relays() && self.leader().is_some();

        match self.resolve_recent(token).await {
            Err(Error::Refused(_)) if is_copying => {
                let _ = timeout(self.route_for(Caller::Agent).hold(), self.await_state(|| self.has_caught_up())).await;
                self.resolve(token).await
            }
            resolved => resolved,
        }
    }

    /// Like [`LocalServer::resolve`]. The token may be new, so a follower tries to catch up before it refuses it.
    pub(crate) async fn resolve_recent(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        let follows = || !self.is_leader() && !self.relays() && self.leader().is_some();

        match self.resolve(token).await {
            Err(error) if error.is_unknown_token() && follows() => {
                self.try_to_catch_up().await;
                self.resolve(token).await
            }
            resolved => resolved,
        }
    }

    /// Boxed, because each call resolves a token, and this makes a call.
    fn try_to_catch_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { drop(timeout(NEW_TOKEN_WAIT, self.catch_up_with_leader(ReadMode::Default)).await) })
    }

    /// Like [`LocalServer::resolve`]. A token is unknown only if the leader does not know it either.
    pub async fn resolve_newest(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        match self.resolve(token).await {
            Err(Error::Refused(_)) if !self.is_leader() && !self.relays() => {
                self.catch_up_with_leader(ReadMode::Default).await?;
                self.resolve(token).await
            }
            resolved => resolved,
        }
    }
}
