//! The leader compares the states of all servers in the background.
//!
//! Invariants: an idle cluster gets no new checkpoints.
//!
//! Not here: what is hashed, and which server counts as different (`replica::digest`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use futures_util::future::join_all;
use replica::Peer;
use replica::digest::{self, Digest};
use serde::{Deserialize, Serialize};
use state::Level;

use crate::route::endpoint::Endpoint;
use crate::route::handle::anonymous;
use crate::rpc::Remote;
use crate::{Error, LocalServer, MethodSpec};

/// The shortest time between two comparisons.
const INTERVAL: Duration = Duration::from_secs(15);
/// The next comparison waits this many times as long as hashing took. That limits it to 0.5% of a core.
const PAUSE_FACTOR: u32 = 200;

/// Asks a server for its digest. It needs no token, because only servers know the id of a checkpoint.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct StateDigest {
    checkpoint: u64,
    /// The node id of the receiver. Older servers forward methods that they do not know to the leader.
    server: String,
}

impl Endpoint for StateDigest {
    const SPEC: MethodSpec = MethodSpec::read("Status.StateDigest", Level::RECORDED)
        .sent_to_older_servers()
        .never_audited()
        .exempt()
        .on_any_server()
        .without_token()
        .never_relayed();
    type Part = LocalServer;
    type Answer = Option<Digest>;

    async fn run(self, server: &LocalServer, _may: &Arc<dyn Authorizer>) -> Result<Option<Digest>, Error> {
        if self.server != server.node_id() {
            return Err(state::Error::failed("the digest of another server was requested").into());
        }
        Ok(server.digest_at(self.checkpoint).await.map(|(digest, _)| digest))
    }
}

/// What one comparison means for the next.
#[derive(Default)]
struct Round {
    hashing_took: Duration,
    /// Whether all servers that answered still had the checkpoint.
    is_reusable: bool,
}

/// Runs until it is stopped.
pub(crate) async fn compare_states(server: LocalServer) {
    let mut last = Round::default();
    loop {
        tokio::time::sleep(INTERVAL.max(last.hashing_took * PAUSE_FACTOR)).await;
        if !server.has_peers() {
            server.report_comparison(BTreeMap::new());
        } else if let Ok(checkpoint) = server.checkpoint(last.is_reusable).await {
            last = compare_at(&server, checkpoint).await;
        }
    }
}

async fn compare_at(server: &LocalServer, checkpoint: u64) -> Round {
    let view = server.position().borrow().clone();
    let others: Vec<&Peer> = view.configuration.peers.values().filter(|peer| peer.id != server.node_id()).collect();
    let asking = join_all(others.iter().map(|peer| digest_of(server, peer, checkpoint)));
    let (own, answers) = tokio::join!(server.digest_at(checkpoint), asking);
    let Some((own, hashing_took)) = own else { return Round::default() };
    let is_reusable = !answers.contains(&Ok(None));
    let mut digests = BTreeMap::from([(server.node_id().to_owned(), own)]);
    digests.extend(others.iter().zip(answers).filter_map(|(peer, answer)| Some((peer.id.clone(), answer.ok()??))));
    server.report_comparison(digest::compare(&digests, server.node_id()));
    Round { hashing_took, is_reusable }
}

async fn digest_of(server: &LocalServer, peer: &Peer, checkpoint: u64) -> Result<Option<Digest>, Error> {
    let address = server.address_of(peer).parse().map_err(|_| Error::Unreachable(peer.address.clone()))?;
    let remote = Remote::new(server.client().clone(), address, anonymous());
    remote.ask(&StateDigest::SPEC, &StateDigest { checkpoint, server: peer.id.clone() }).await
}
