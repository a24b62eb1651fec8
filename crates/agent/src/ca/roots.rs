//! Follows the trusted roots with a blocking query.
//!
//! Invariants: the last known roots stay available while no server can be reached.

use std::sync::Arc;
use std::time::Duration;

use cluster::Cluster;
use server::QueryResult;
use state::Index;
use state::ca::Roots;
use tokio::sync::watch;

use super::{Latest, Watched, publish, schedule};
use crate::Agent;

/// A server that answers blocking queries at once must not make this agent spin.
const UNCHANGED_PAUSE: Duration = Duration::from_millis(100);
/// Keeps retries frequent: a restarted server refuses enrolled agents until it has the roots.
const FAILURES_MAX: u32 = 3;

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
    let (mut known, mut failures) = (Index(0), 0);
    loop {
        match cluster.roots(known).await {
            Ok(QueryResult { answer, meta }) => {
                publish(sender, Ok(Arc::new(answer)));
                if meta.index == known {
                    tokio::time::sleep(UNCHANGED_PAUSE).await;
                }
                (known, failures) = (meta.index, 0);
            }
            Err(error) => {
                tracing::debug!(target: "agent.leaf-certs", %error, "failed to read the CA roots");
                if !matches!(*sender.borrow(), Some(Ok(_))) {
                    publish(sender, Err(error));
                }
                (known, failures) = (Index(0), FAILURES_MAX.min(failures + 1));
                tokio::time::sleep(schedule::retry(failures, rand::random())).await;
                cluster.any_server().await;
            }
        }
    }
}
