//! The leader compares the states of all servers in the background, and reports differences.
//!
//! Invariants: a server hashes its state once for each checkpoint, and never on a thread that serves requests. An idle
//! cluster gets no new checkpoints.
//!
//! Not here: what is hashed, and which server counts as different (`replica::digest`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer};
use futures_util::future::join_all;
use nix::time::ClockId;
use parking_lot::Mutex;
use replica::Peer;
use replica::digest::{self, Checkpoint, Comparison, Digest};
use serde::{Deserialize, Serialize};
use state::{Index, State};
use tokio::sync::{OnceCell, watch};

use crate::endpoint::Endpoint;
use crate::rpc::RpcClient;
use crate::{Error, Server};

/// The shortest time between two comparisons.
const INTERVAL: Duration = Duration::from_secs(15);
/// The next comparison waits this many times as long as hashing took. That limits it to 0.5% of a core.
const PAUSE_FACTOR: u32 = 200;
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
    let cpu_time = || ClockId::CLOCK_THREAD_CPUTIME_ID.now().map_or(Duration::ZERO, Duration::from);
    let began = cpu_time();
    let digest = Digest::of(state).inspect_err(|error| tracing::error!(%error, "failed to hash the state")).ok()?;
    let took = cpu_time().saturating_sub(began);
    metrics::histogram!("curule.state.digest").record(net::meter::millis(took));
    Some((digest, took))
}

/// Asks a server for its digest. It needs no token, because only servers know the id of a checkpoint.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct StateDigest {
    checkpoint: u64,
    /// The node id of the receiver. Older servers forward methods that they do not know to the leader.
    server: String,
}

impl Endpoint for StateDigest {
    const METHOD: &'static str = "Status.StateDigest";
    const BY_LEADER: bool = false;
    type Answer = Option<Digest>;

    async fn run(self, server: &Server, _may: &Arc<dyn Authorizer>) -> Result<Option<Digest>, Error> {
        if self.server != server.node_id() {
            return Err(state::Error::failed("the digest of another server was requested").into());
        }
        Ok(server.shared.digests.at(self.checkpoint).await.map(|(digest, _)| digest))
    }
}

/// What one comparison means for the next.
#[derive(Default)]
struct Round {
    hashing_took: Duration,
    /// Whether all servers that answered still had the checkpoint.
    is_reusable: bool,
}

impl Server {
    /// Compares the states whenever this server leads. Run it in a task that can be stopped.
    pub async fn compare_states(self, client: RpcClient) {
        let mut position = self.position();
        while position.wait_for(|position| position.leads).await.is_ok() {
            tokio::select! {
                () = Box::pin(self.compare_repeatedly(&client)) => {}
                _ = position.wait_for(|position| !position.leads) => {}
            }
            self.report_comparison(BTreeMap::new());
        }
    }

    async fn compare_repeatedly(&self, client: &RpcClient) {
        let mut last = Round::default();
        loop {
            tokio::time::sleep(INTERVAL.max(last.hashing_took * PAUSE_FACTOR)).await;
            if !self.has_peers() {
                self.report_comparison(BTreeMap::new());
            } else if let Ok(checkpoint) = self.checkpoint(last.is_reusable).await {
                last = self.compare_at(checkpoint, client).await;
            }
        }
    }

    /// The id of a checkpoint of the current state.
    async fn checkpoint(&self, may_reuse: bool) -> Result<u64, Error> {
        let last = self.shared.digests.last.borrow().clone();
        if let Some(last) = last.filter(|last| may_reuse && last.index == self.state().applied()) {
            return Ok(last.id);
        }
        let id = rand::random();
        self.append(digest::entry(id)).await.map(|_| id)
    }

    async fn compare_at(&self, checkpoint: u64, client: &RpcClient) -> Round {
        let view = self.shared.position.borrow().clone();
        let others: Vec<&Peer> = view.configuration.peers.values().filter(|peer| peer.id != self.node_id()).collect();
        let asking = join_all(others.iter().map(|peer| self.digest_of(peer, checkpoint, client)));
        let (own, answers) = tokio::join!(self.shared.digests.at(checkpoint), asking);
        let Some((own, hashing_took)) = own else { return Round::default() };
        let is_reusable = !answers.contains(&Ok(None));
        let mut digests = BTreeMap::from([(self.node_id().to_owned(), own)]);
        digests.extend(others.iter().zip(answers).filter_map(|(peer, answer)| Some((peer.id.clone(), answer.ok()??))));
        self.report_comparison(digest::compare(&digests, self.node_id()));
        Round { hashing_took, is_reusable }
    }

    async fn digest_of(&self, peer: &Peer, checkpoint: u64, client: &RpcClient) -> Result<Option<Digest>, Error> {
        let address = self.address_of(peer).parse().map_err(|_| Error::Unreachable(peer.address.clone()))?;
        client.ask(address, StateDigest::METHOD, &StateDigest { checkpoint, server: peer.id.clone() }, &AllowAll).await
    }

    fn report_comparison(&self, compared: BTreeMap<String, Comparison>) {
        let different = compared.iter().filter(|(_, comparison)| !comparison.differences.is_empty());
        for (id, Comparison { index, differences }) in different {
            let (tables, text) = (differences.join(","), "a server's state has diverged: its digest differs");
            tracing::error!(target: "agent.server", id, %index, tables, "{text}");
        }
        *self.shared.digests.compared.lock() = compared;
    }
}
