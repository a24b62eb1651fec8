//! Follows the trusted roots with a blocking query.
//!
//! Invariants: the last known roots stay available while no server can be reached.

use std::sync::Arc;

use cluster::route::follow::{Failure, Follow};
use cluster::{Backoff, Cluster};
use futures_util::TryFutureExt as _;
use state::ca::Roots;
use tokio::sync::watch;

use super::{Latest, Watched, publish};
use crate::Agent;

/// Keeps retries frequent: a new server refuses enrolled agents until it has the roots.
const BACKOFF: Backoff = Backoff::millis(250, 2000);

impl Agent {
    /// The roots of this datacenter.
    #[must_use]
    pub fn watch_roots(&self) -> Watched<Roots> {
        self.shared.certificates.roots.get_or_init(|| self.follow_roots(self.cluster().clone())).clone()
    }

    pub(super) fn follow_roots(&self, cluster: Cluster) -> Watched<Roots> {
        let (agent, (sender, receiver)) = (self.clone(), watch::channel(None));
        tokio::spawn(async move {
            tokio::select! {
                () = follow(&cluster, &sender) => {}
                () = sender.closed() => {}
                () = agent.stopped() => {}
            }
        });
        receiver
    }
}

async fn follow(cluster: &Cluster, sender: &watch::Sender<Latest<Roots>>) {
    let mut follow = Follow::new(BACKOFF);
    loop {
        let read = |known| cluster.roots(known).map_ok(|roots| (roots.meta.index, roots.answer));
        match follow.next(read).await {
            Ok(roots) => publish(sender, Ok(Arc::new(roots))),
            Err(Failure { error, .. }) => {
                tracing::debug!(target: "agent.leaf-certs", %error, "failed to read the CA roots");
                if !matches!(*sender.borrow(), Some(Ok(_))) {
                    publish(sender, Err(error));
                }
                cluster.any_server().await;
            }
        }
    }
}
