//! Keeps calls away from a server that has lost its cluster, before gossip or an election can tell.
//!
//! Such a server may lead alone at its old address. So each new connection begins with a question for Raft's peers.
//! The question names the caller's history. A server with another one answers that it has no peers.
//!
//! If no server has that history, they were rebuilt, or another cluster has taken their addresses. A client agent then
//! tries to join their gossip pool. Its calls wait as for an election, until `history.rs` has chosen these servers.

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

/// It fails if the call must go to another server.
pub(crate) type Vetting = Shared<BoxFuture<'static, Result<(), Error>>>;

/// The questions under way. All calls that wait for one server share its question.
type Vettings = BTreeMap<SocketAddr, WeakShared<BoxFuture<'static, Result<(), Error>>>>;

/// The arguments of `Status.Peers`. Consul and older releases ignore them.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct PeersQuestion {
    pub side: Option<u64>,
}

/// The servers that the caller expects.
pub(crate) struct Expected {
    pub servers: Vec<SocketAddr>,
    pub history: Option<u64>,
    /// Only a client agent changes its history by choice.
    pub chooses_history: bool,
}

/// A server that has answered with another history, while none with ours did.
type Successor = watch::Sender<Option<SocketAddr>>;

#[derive(Debug, Default)]
pub(crate) struct Vetter {
    running: parking_lot::Mutex<Vettings>,
    pub(super) successor: Successor,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Use,
    Skip,
    /// The servers may have been rebuilt or recovered, and gossip has not told yet.
    Successor,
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
        if expected.servers.len() < SERVERS_MIN && !expected.chooses_history {
            return None;
        }
        expected.servers.retain(|server| *server != address);

        let mut all = self.running.lock();
        all.retain(|_, shared| shared.upgrade().is_some_and(|shared| shared.peek().is_none()));
        all.get(&address).and_then(WeakShared::upgrade).or_else(|| {
            let shared = vet(client.clone(), address, expected, self.successor.clone()).boxed().shared();
            all.extend(shared.downgrade().map(|weak| (address, weak)));
            Some(shared)
        })
    }
}

async fn vet(client: RpcClient, address: SocketAddr, others: Expected, successor: Successor) -> Result<(), Error> {
    let own_size = match peers_of(&client, address, others.history, OWN_TIMEOUT).await {
        Ok(peers) => Some(peers.len()),
        Err(CallError::Remote(_)) => None,
        // The call itself has not been sent.
        Err(error) => return Err(Error::Unreachable(error.to_string())),
    };

    if let Some(own_size) = own_size.filter(|size| *size < 2) {
        let asking = others.servers.iter().map(|other| peers_of(&client, *other, others.history, OTHERS_TIMEOUT));
        let sizes: Vec<_> = join_all(asking).await.into_iter().flatten().map(|peers| peers.len()).collect();
        match judge(own_size, &sizes) {
            Verdict::Successor if others.chooses_history => {
                successor.send_replace(Some(address));
                return Err(Error::NoLeader);
            }
            Verdict::Skip => {
                return Err(Error::Unreachable(format!("the server at {address} is not in the cluster of the others")));
            }
            Verdict::Use | Verdict::Successor => {}
        }
    }

    successor.send_if_modified(|successor| successor.take().is_some());
    client.pool.set_vetted(address);
    Ok(())
}

/// `None` if the server does not say.
pub(super) async fn has_history(
    client: &RpcClient,
    server: SocketAddr,
    history: u64,
    timeout: Duration,
) -> Option<bool> {
    peers_of(client, server, Some(history), timeout).await.ok().map(|peers| !peers.is_empty())
}

/// The addresses in a server's Raft configuration. It names none if it has another history.
pub(super) async fn peers_of(
    client: &RpcClient,
    server: SocketAddr,
    history: Option<u64>,
    timeout: Duration,
) -> Result<Vec<String>, CallError> {
    let args = msgpack::to_vec(&PeersQuestion { side: history }).expect("it has only plain fields");
    let answer = client.pool.probe(server, rpc::PEERS.name, &args, timeout).await?;
    Ok(msgpack::from_slice(&answer).unwrap_or_default())
}

/// Decides about a server that is alone or has no peers, from the sizes that the others have told.
fn judge(own_size: usize, others: &[usize]) -> Verdict {
    let members = || others.iter().filter(|size| **size > 1);
    let have_majority = members().any(|size| 2 * members().count() > *size);

    match own_size {
        0 if others.iter().all(|size| *size == 0) => Verdict::Successor,
        0 => Verdict::Skip,
        _ if have_majority => Verdict::Skip,
        _ => Verdict::Use,
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Skip, Successor, Use};
    use super::judge;

    #[test]
    fn only_a_running_majority_outweighs_a_server_that_is_alone() {
        let answers: [&[usize]; 7] = [&[3, 3], &[2, 2], &[5, 5, 5], &[], &[3], &[3, 1, 0], &[5, 5]];
        assert_eq!(answers.map(|others| judge(1, others)), [Skip, Skip, Skip, Use, Use, Use, Use]);
    }

    #[test]
    fn one_server_of_our_side_outweighs_a_server_of_another() {
        let answers: [&[usize]; 4] = [&[3], &[0, 5], &[0, 0], &[]];
        assert_eq!(answers.map(|others| judge(0, others)), [Skip, Skip, Successor, Successor]);
    }
}
