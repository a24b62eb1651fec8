//! When the leader checks the authority: after an election, a restore or a change in the primary datacenter, and
//! periodically.

use std::sync::Arc;
use std::time::Duration;

use state::{Index, Level};

use super::Ca;
use crate::route::follow::Follow;
use crate::{Backoff, Error};

/// The longest time between two checks.
const INTERVAL_MAX: Duration = Duration::from_secs(600);
const BACKOFF: Backoff = Backoff::millis(250, 10_000);

impl Ca {
    /// Maintains the authority until it is stopped.
    pub(crate) async fn maintain_ca(self: Arc<Self>) {
        if !self.server.connect_enabled() {
            return;
        }
        while self.server.state().level() < Level::MESH {
            tokio::time::sleep(BACKOFF.min).await;
        }
        let (mut follow, mut interval) = (Follow::new(BACKOFF).pausing(BACKOFF.min), INTERVAL_MAX);
        loop {
            match follow.next(|known| self.check_ca_when_due(known, interval)).await {
                Ok(next) => interval = next,
                Err(failure) if failure.is_new => tracing::warn!(
                    target: "agent.connect.ca", error = %failure.error, "failed to initialize or update the CA, will retry"
                ),
                Err(_) => {}
            }
        }
    }

    /// Checks at once if `known` is zero. Returns the index of the primary datacenter's roots, and the next interval.
    async fn check_ca_when_due(self: &Arc<Self>, known: Index, interval: Duration) -> Result<(Index, Duration), Error> {
        if !known.is_zero() {
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                () = self.check.notified() => {}
                _ = self.primary_roots(known), if self.server.remote_primary().is_some() => {}
            }
        }
        let primary = self.primary_roots(Index(0)).await?;
        let settings = self.reconcile_ca(None, primary.as_ref().map(|roots| &roots.answer)).await?;
        let shortest = settings.leaf_ttl.min(settings.intermediate_ttl).to_std();
        Ok((primary.map(|roots| roots.meta.index).unwrap_or_default(), (shortest / 4).min(INTERVAL_MAX)))
    }
}
