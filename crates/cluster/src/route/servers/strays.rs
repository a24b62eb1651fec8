//! Keeps calls away from a server that has lost its cluster, before gossip or an election can tell.
//!
//! Such a server may lead alone at its old address. So each new connection begins with a question for Raft's peers.
//! The question names the caller's history. A server with another one answers that it has no peers.
//!
//! If no server has that history, they were rebuilt, or another cluster has taken their addresses. A client agent then
//! uses them only if they let it join their gossip pool.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, WeakShared, join_all};
use net::rpc::CallError;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use wire::msgpack;

use crate::Error;
use crate::rpc::{self, RpcClient};

/// Without a history, a single server has nothing to compare it with.
const SERVERS_MIN: usize = 2;
/// As long as connecting may take.
const OWN_TIMEOUT: Duration = Duration::from_secs(10);
const OTHERS_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than an agent rests between two joins.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);

/// It fails if the call must go to another server.
pub(crate) type Vetting = Shared<BoxFuture<'static, Result<(), Error>>>;

/// The questions under way. All calls that wait for one server share its question.
type Vettings = BTreeMap<SocketAddr, WeakShared<BoxFuture<'static, Result<(), Error>>>>;

/// The arguments of `Status.Peers`. Consul and older releases ignore them.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct PeersQuestion {
    pub side: Option<u64>,
    pub voters_only: bool,
}

/// The servers that the caller expects.
pub(crate) struct Expected {
    pub servers: Vec<SocketAddr>,
    pub history: Option<u64>,
    /// A server that leads alone may be empty. Only its gossip tells.
    pub refuses_stand_in: bool,
    /// A server with another history must let the caller join.
    pub joins_successor: bool,
}

/// Asks the agent to join a server that has answered with another history, while none with ours did.
#[derive(Debug, Clone, Default)]
pub(super) struct Successors {
    pub last: watch::Sender<Option<SocketAddr>>,
    /// Whether the last join has succeeded.
    pub has_joined: watch::Sender<bool>,
}

impl Successors {
    async fn join(&self, address: SocketAddr) -> bool {
        let mut has_joined = self.has_joined.subscribe();
        self.last.send_replace(Some(address));

        tokio::time::timeout(JOIN_TIMEOUT, has_joined.changed()).await.is_ok() && *has_joined.borrow()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Vetter {
    running: parking_lot::Mutex<Vettings>,
    pub(super) successors: Successors,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Use,
    Skip,
    /// The servers may have been rebuilt or recovered, and gossip has not told yet.
    UseSuccessor,
}

impl Vetter {
    /// Returns what a call must wait for, if its connection is new.
    pub(crate) fn guard(
        &self,
        client: &mut RpcClient,
        address: SocketAddr,
        expected: impl FnOnce() -> Expected,
    ) -> Option<Vetting> {
        let vetting =
            if client.pool.is_vetted(address) { None } else { Some(self.start(client, address, expected())?) };
        client.pool.require_vetting();
        vetting
    }

    fn start(&self, client: &RpcClient, address: SocketAddr, mut expected: Expected) -> Option<Vetting> {
        if expected.servers.len() < SERVERS_MIN && !expected.joins_successor {
            return None;
        }
        expected.servers.retain(|server| *server != address);

        let mut all = self.running.lock();
        all.retain(|_, shared| shared.upgrade().is_some_and(|shared| shared.peek().is_none()));
        all.get(&address).and_then(WeakShared::upgrade).or_else(|| {
            let shared = vet(client.clone(), address, expected, self.successors.clone()).boxed().shared();
            all.extend(shared.downgrade().map(|weak| (address, weak)));
            Some(shared)
        })
    }
}

async fn vet(client: RpcClient, address: SocketAddr, others: Expected, successors: Successors) -> Result<(), Error> {
    let question = PeersQuestion { side: others.history, voters_only: false };
    let own_size = match peers_of(&client, address, question, OWN_TIMEOUT).await {
        Ok(peers) => Some(peers.len()),
        Err(CallError::Remote(_)) => None,
        // The call itself has not been sent.
        Err(error) => return Err(Error::Unreachable(error.to_string())),
    };

    if let Some(own_size) = own_size.filter(|size| *size < 2) {
        let asking = others.servers.iter().map(|other| peers_of(&client, *other, question, OTHERS_TIMEOUT));
        let sizes: Vec<_> = join_all(asking).await.into_iter().flatten().map(|peers| peers.len()).collect();
        let is_usable = match judge(own_size, &sizes) {
            Verdict::Use => true,
            Verdict::Skip => false,
            Verdict::UseSuccessor => {
                let is_admitted = !others.joins_successor || successors.join(address).await;
                is_admitted && !(others.refuses_stand_in && is_alone(&client, address).await)
            }
        };
        if !is_usable {
            return Err(Error::Unreachable(format!("the server at {address} is not in the cluster of the others")));
        }
    }

    client.pool.set_vetted(address);
    Ok(())
}

/// A stand-in adds the dead servers that gossip still lists, without votes. A blank server may become a stand-in.
async fn is_alone(client: &RpcClient, server: SocketAddr) -> bool {
    let question = PeersQuestion { side: None, voters_only: true };
    peers_of(client, server, question, OWN_TIMEOUT).await.ok().is_none_or(|voters| voters.len() <= 1)
}

/// The addresses in a server's Raft configuration.
pub(super) async fn peers_of(
    client: &RpcClient,
    server: SocketAddr,
    question: PeersQuestion,
    timeout: Duration,
) -> Result<Vec<String>, CallError> {
    let args = msgpack::to_vec(&question).expect("it has only plain fields");
    let answer = client.pool.probe(server, rpc::PEERS.name, &args, timeout).await?;
    Ok(msgpack::from_slice(&answer).unwrap_or_default())
}

/// Decides about a server that is alone or has no peers, from the sizes that the others have told.
fn judge(own_size: usize, others: &[usize]) -> Verdict {
    let members = || others.iter().filter(|size| **size > 1);
    let have_majority = members().any(|size| 2 * members().count() > *size);

    match own_size {
        0 if others.iter().all(|size| *size == 0) => Verdict::UseSuccessor,
        0 => Verdict::Skip,
        _ if have_majority => Verdict::Skip,
        _ => Verdict::Use,
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Skip, Use, UseSuccessor};
    use super::judge;

    #[test]
    fn only_a_running_majority_outweighs_a_server_that_is_alone() {
        let answers: [&[usize]; 7] = [&[3, 3], &[2, 2], &[5, 5, 5], &[], &[3], &[3, 1, 0], &[5, 5]];
        assert_eq!(answers.map(|others| judge(1, others)), [Skip, Skip, Skip, Use, Use, Use, Use]);
    }

    #[test]
    fn one_server_of_our_side_outweighs_a_server_of_another() {
        let answers: [&[usize]; 4] = [&[3], &[0, 5], &[0, 0], &[]];
        assert_eq!(answers.map(|others| judge(0, others)), [Skip, Skip, UseSuccessor, UseSuccessor]);
    }
}
