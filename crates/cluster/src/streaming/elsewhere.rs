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
use crate::{Error, LocalServer};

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
        let (sender, revisions) = watch::channel(Arc::new(self.after(&server, &Revision::default()).await?));
        let following = tokio::spawn(async move {
            loop {
                let before = Arc::clone(&sender.borrow());
                let Ok(next) = self.after(&server, &before).await else { return };
                if next.index != before.index {
                    sender.send_replace(Arc::new(next));
                }
            }
        });
        Ok((revisions, AbortOnDropHandle::new(following)))
    }

    /// Waits for the revision after `before`.
    async fn after(&self, server: &LocalServer, before: &Revision) -> Result<Revision, Error> {
        let options = ReadOptions::blocking(before.index, None, ReadMode::Default, &mut rand::rng());
        let may: Arc<dyn Authorizer> = Arc::new(ForwardedToken::granting(self.token.clone()));
        let found = server.in_datacenter(&self.datacenter).read(&self.subject.query(), &options, &may).await?;
        // Compat: zero would tell clients that there is no response yet.
        Ok(Revision::after(before, Index(found.meta.index.0.max(1)), found.answer, 1))
    }
}
