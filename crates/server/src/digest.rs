//! This server's checkpoints and their digests, and the result of the last comparison with other servers.
//!
//! Invariants: a server hashes its state once for each checkpoint, and never on a thread that serves requests.
//!
//! Not here: what is hashed (`replica::digest`), and asking the other servers (`cluster`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use replica::digest::{self, Checkpoint, Comparison, Digest};
use state::{Index, State};
use tokio::sync::{OnceCell, watch};

use crate::{Error, Server};

/// How long a follower may need to apply a checkpoint.
const APPLY_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Digests {
    last: watch::Sender<Option<Arc<Kept>>>,
    /// The result of this leader's last comparison, by node id.
    compared: Mutex<BTreeMap<String, Comparison>>,
}

/// The last checkpoint that this server has applied.
struct Kept {
    id: u64,
    index: Index,
    /// Dropped once it is hashed.
    state: Mutex<Option<State>>,
    /// The digest, and the CPU time that it took.
    hashed: OnceCell<Option<(Digest, Duration)>>,
}

impl Digests {
    pub(crate) fn keep(&self, Checkpoint { id, state }: Checkpoint) {
        let kept = Kept { id, index: state.applied(), state: Mutex::new(Some(state)), hashed: OnceCell::new() };
        self.last.send_replace(Some(Arc::new(kept)));
    }

    pub(crate) fn comparison(&self, server: &str) -> Option<Comparison> {
        self.compared.lock().get(server).cloned()
    }

    /// How many servers differed in the last comparison.
    pub(crate) fn diverged(&self) -> usize {
        self.compared.lock().values().filter(|comparison| !comparison.differences.is_empty()).count()
    }

    /// `None` if this server does not have the checkpoint, as after a restart.
    async fn at(&self, id: u64) -> Option<(Digest, Duration)> {
        let mut last = self.last.subscribe();
        let applied = last.wait_for(|kept| kept.as_ref().is_some_and(|kept| kept.id == id));
        let kept = tokio::time::timeout(APPLY_WAIT, applied).await.ok()?.ok()?.clone()?;
        let hash = || async {
            let state = kept.state.lock().take()?;
            tokio::task::spawn_blocking(move || hash(&state)).await.ok()?
        };
        kept.hashed.get_or_init(hash).await.clone()
    }
}

fn hash(state: &State) -> Option<(Digest, Duration)> {
    let cpu_time = platform::clocks::thread_cpu_time;
    let began = cpu_time();
    let digest = Digest::of(state).inspect_err(|error| tracing::error!(%error, "failed to hash the state")).ok()?;
    let took = cpu_time().saturating_sub(began);
    metrics::histogram!("curule.state.digest").record(net::meter::millis(took));
    Some((digest, took))
}

impl Server {
    /// The id of a checkpoint of the current state.
    pub async fn checkpoint(&self, may_reuse: bool) -> Result<u64, Error> {
        let last = self.shared.digests.last.borrow().clone();
        if let Some(last) = last.filter(|last| may_reuse && last.index == self.state().applied()) {
            return Ok(last.id);
        }
        let id = rand::random();
        self.append(digest::entry(id)).await.map(|_| id)
    }

    /// The digest at a checkpoint, and the CPU time that hashing took. `None` if this server does not have it.
    pub async fn digest_at(&self, checkpoint: u64) -> Option<(Digest, Duration)> {
        self.shared.digests.at(checkpoint).await
    }

    /// Keeps the result of a comparison, and logs the differences.
    pub fn report_comparison(&self, compared: BTreeMap<String, Comparison>) {
        let different = compared.iter().filter(|(_, comparison)| !comparison.differences.is_empty());
        for (id, Comparison { index, differences }) in different {
            let (tables, text) = (differences.join(","), "a server's state has diverged: its digest differs");
            tracing::error!(target: "agent.server", id, %index, tables, "{text}");
        }
        *self.shared.digests.compared.lock() = compared;
    }
}
