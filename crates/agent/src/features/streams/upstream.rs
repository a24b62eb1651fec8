//! A subscription on another server, read with one blocking RPC call after another.
//!
//! The first call carries the selectors and the cursor; later ones only name the subscription. Calls are numbered. If
//! one is lost, repeated or sent to another server, the server answers that it has no such subscription, and it is
//! opened again from the cursor.

use std::time::Duration;

use acl::Secret;
use cluster::{Backoff, Cluster, Error, MethodSpec};
use serde::{Deserialize, Serialize};
use server::ReadMode;
use state::Level;
use state::watch::{Batch, Cursor, Selector};
use tokio::time::{Instant, sleep};
use wire::msgpack;

use super::{HEARTBEAT, Origin};

/// The token is resolved by the subscription, so that it can be closed after the token is gone.
pub(crate) const WATCH: MethodSpec = MethodSpec::read("Curule.Watch", Level::MESH).on_any_server().without_token();
const BACKOFF: Backoff = Backoff::millis(20, 500);
/// How long a call may take, beyond the time that the server waits for changes or for a leader.
const CALL_WAIT: Duration = Duration::from_secs(10);
/// How long a running stream waits for a server before it ends with an error.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct WatchCall {
    pub datacenter: String,
    #[serde(with = "acl::secret::exposed")]
    pub token: Secret,
    pub subscription: u64,
    pub sequence: u64,
    /// Opens the subscription, or replaces it.
    pub open: Option<Open>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Open {
    pub selectors: Vec<Selector>,
    pub cursor: Cursor,
    /// Without this, the subscription ends once it has caught up.
    pub follow: bool,
    pub allow_stale: bool,
    pub require_consistent: bool,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct WatchReply {
    /// `None` if the server has no such subscription.
    pub(super) batch: Option<Batch>,
}

pub(super) struct Upstream {
    origin: Origin,
    id: u64,
    sequence: u64,
    open: Open,
    /// Whether the server is believed to have the subscription.
    is_open: bool,
}

impl Upstream {
    /// A subscription that ends with its first batch without `has_more`.
    pub(super) fn catching_up(origin: Origin, selectors: Vec<Selector>, cursor: Cursor) -> Self {
        let (allow_stale, require_consistent) = (origin.mode == ReadMode::Stale, origin.mode == ReadMode::Consistent);
        let open = Open { selectors, cursor, follow: false, allow_stale, require_consistent };
        Upstream { origin, id: rand::random(), sequence: 0, open, is_open: false }
    }

    /// A lasting subscription. Call [`Upstream::select`] before reading it.
    pub(super) fn following(origin: Origin, cursor: Cursor) -> Self {
        let mut upstream = Upstream::catching_up(origin, Vec::new(), cursor);
        upstream.open.follow = true;
        upstream
    }

    /// Replaces the selectors for all changes after the last batch. Also required after dropping a future of `next`.
    pub(super) fn select(&mut self, selectors: Vec<Selector>) {
        (self.open.selectors, self.is_open) = (selectors, false);
    }

    /// Returns the next batch. Unless the stream `is_running`, it fails as quickly as an ordinary read.
    pub(super) async fn next(&mut self, is_running: bool) -> Result<Batch, Error> {
        let deadline = Instant::now() + if is_running { OUTAGE_MAX } else { self.origin.cluster.hold() };
        let mut attempts = 0;
        loop {
            self.sequence += 1;
            attempts += 1;
            let call = self.call(self.sequence, (!self.is_open).then(|| self.open.clone()));
            let error = match send(&self.origin.cluster, call).await {
                Ok(Some(batch)) => {
                    (self.open.cursor, self.is_open) = (batch.cursor, self.open.follow || batch.has_more);
                    return Ok(batch);
                }
                Ok(None) => Error::Interrupted("the server has dropped the subscription".to_owned()),
                Err(error) => error,
            };
            self.is_open = false;
            let may_retry = is_running || (attempts as usize) < self.origin.cluster.known_servers();
            let pause = BACKOFF.pause(attempts, rand::random());
            if matches!(error, Error::Refused(_)) || !may_retry || Instant::now() + pause >= deadline {
                return Err(explain_unsupported(error));
            }
            sleep(pause).await;
        }
    }

    fn call(&self, sequence: u64, open: Option<Open>) -> WatchCall {
        let datacenter = self.origin.cluster.datacenter().to_owned();
        WatchCall { datacenter, token: self.origin.token.clone(), subscription: self.id, sequence, open }
    }
}

impl Drop for Upstream {
    /// Closes the subscription with a call that is out of sequence. If that fails, the subscription expires.
    fn drop(&mut self) {
        if self.is_open
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (cluster, call) = (self.origin.cluster.clone(), self.call(0, None));
            runtime.spawn(async move { drop(send(&cluster, call).await) });
        }
    }
}

async fn send(cluster: &Cluster, call: WatchCall) -> Result<Option<Batch>, Error> {
    let unfit = |error: msgpack::Error| Error::Other(format!("invalid message of a streaming watch: {error}"));
    let timeout = CALL_WAIT + if call.open.is_some() { cluster.hold() } else { HEARTBEAT };
    let body = cluster.ask_packed(&WATCH, &msgpack::to_vec(&call).map_err(unfit)?, timeout).await?;
    Ok(msgpack::from_slice::<WatchReply>(&body).map_err(unfit)?.batch)
}

/// Names the cause if a server does not know a method.
pub(super) fn explain_unsupported(error: Error) -> Error {
    if matches!(error, Error::UnknownMethod(_)) { Error::StreamsUnsupported } else { error }
}

#[cfg(test)]
mod tests {
    use cluster::Error;

    use super::explain_unsupported;

    #[test]
    fn servers_without_the_method_are_named_as_the_cause() {
        // The first is Consul's error, the second that of an older Curule.
        for text in ["rpc: can't find service Curule.Watch", "rpc: can't find method Curule.Watch"] {
            assert_eq!(explain_unsupported(Error::from_text(text)), Error::StreamsUnsupported);
        }
    }
}
