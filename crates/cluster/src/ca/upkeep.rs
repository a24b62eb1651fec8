//! When the leader checks the authority: after an election, a restore or a change in the primary datacenter, and
//! periodically.

use std::time::Duration;

use state::{Index, Level};

use crate::{Error, LocalServer};

/// The longest time between two checks.
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The pause after a failure doubles from this,
const RETRY_MIN: Duration = Duration::from_millis(250);
/// up to this.
const RETRY_MAX: Duration = Duration::from_secs(10);

impl LocalServer {
    /// Maintains the authority whenever this server leads. Run it in a task that can be stopped.
    pub async fn maintain_ca(self) {
        let mut position = self.position();
        while self.connect_enabled() && position.wait_for(|position| position.leads).await.is_ok() {
            tokio::select! {
                () = Box::pin(self.check_ca_repeatedly()) => {}
                _ = position.wait_for(|position| !position.leads) => {}
            }
            self.parts.ca.vault.lock().take();
        }
    }

    async fn check_ca_repeatedly(&self) {
        while self.state().level() < Level::MESH {
            tokio::time::sleep(RETRY_MIN).await;
        }
        let (mut retry, mut logged) = (RETRY_MIN, None);
        loop {
            let (pause, primary_index) = match self.check_ca().await {
                Ok(next) => {
                    (retry, logged) = (RETRY_MIN, None);
                    next
                }
                Err(error) => {
                    if logged.as_ref() != Some(&error) {
                        tracing::warn!(target: "agent.connect.ca", %error, "failed to initialize or update the CA, will retry");
                    }
                    (retry, logged) = ((retry * 2).min(RETRY_MAX), Some(error));
                    (retry, None)
                }
            };
            // Whatever wakes this loop, it never spins.
            tokio::time::sleep(RETRY_MIN).await;
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.parts.ca.check.notified() => {}
                _ = self.primary_roots(primary_index.unwrap_or_default()), if primary_index.is_some() => {}
            }
        }
    }

    /// Returns the time until the next check, and the index of the primary datacenter's roots.
    async fn check_ca(&self) -> Result<(Duration, Option<Index>), Error> {
        let primary = self.primary_roots(Index(0)).await?;
        let settings = self.reconcile_ca(None, primary.as_ref().map(|roots| &roots.answer)).await?;
        let shortest = settings.leaf_ttl.min(settings.intermediate_ttl).to_std();
        Ok(((shortest / 4).min(INTERVAL_MAX), primary.map(|roots| roots.meta.index)))
    }
}
