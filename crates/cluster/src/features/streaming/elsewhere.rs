//! Follows a service in another datacenter. Each result of a remote blocking query becomes a revision.
//!
//! Invariants: the remote datacenter enforces ACLs. If none of its servers responds, the subscription ends so that the
//! client resubscribes.

use std::sync::Arc;

use acl::{Authorizer, ForwardedToken, Secret};
use server::{ReadMode, ReadOptions};
use state::Index;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::feed::{Revision, Subject};
use crate::route::follow::Follow;
use crate::{Backoff, Error, LocalServer};

/// Applies only if a server answers a blocking query at once.
const BACKOFF: Backoff = Backoff::millis(100, 5000);

/// The service and datacenter to follow.
pub(super) struct RemoteFeed {
    pub datacenter: String,
    pub token: Secret,
    pub subject: Subject,
}

impl RemoteFeed {
    /// Returns a receiver for the current and future revisions. Updates stop when the handle is dropped.
    pub(super) async fn follow(
        self,
        server: LocalServer,
    ) -> Result<(watch::Receiver<Arc<Revision>>, AbortOnDropHandle<()>), Error> {
        let mut follow = Follow::new(BACKOFF);
        let none = Revision::default();
        let first = follow.next(|known| self.read(&server, known, &none)).await.map_err(|failure| failure.error)?;
        let (sender, revisions) = watch::channel(Arc::new(first));
        let following = tokio::spawn(async move {
            loop {
                let before = Arc::clone(&sender.borrow());
                let Ok(next) = follow.next(|known| self.read(&server, known, &before)).await else { return };
                if next.index != before.index {
                    sender.send_replace(Arc::new(next));
                }
            }
        });
        Ok((revisions, AbortOnDropHandle::new(following)))
    }

    /// Waits for the revision after `before`.
    async fn read(&self, server: &LocalServer, known: Index, before: &Revision) -> Result<(Index, Revision), Error> {
        let options = ReadOptions::blocking(known, None, ReadMode::Default, &mut rand::rng());
        let may: Arc<dyn Authorizer> = Arc::new(ForwardedToken::granting(self.token.clone()));
        let found = server.in_datacenter(&self.datacenter).query(&self.subject.query(), &options, &may).await?;
        // Compat: zero would tell clients that there is no response yet.
        let index = found.meta.index.max(Index(1));
        Ok((index, Revision::after(before, index, found.answer, 1)))
    }
}
