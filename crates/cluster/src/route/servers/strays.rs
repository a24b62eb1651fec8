//! Keeps calls away from a server that has lost its cluster, before gossip or an election can tell.
//!
//! Such a server may lead alone at its old address. So each new connection begins with a question for Raft's peers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, WeakShared, join_all};
use net::rpc::CallError;
use wire::msgpack;
use wire::rpc::Empty;

use crate::Error;
use crate::rpc::{self, RpcClient};

/// With fewer servers, the others are no majority.
const SERVERS_MIN: usize = 3;
/// As long as connecting may take.
const OWN_TIMEOUT: Duration = Duration::from_secs(10);
const OTHERS_TIMEOUT: Duration = Duration::from_secs(1);

/// It fails if the call must go to another server.
pub(crate) type Vetting = Shared<BoxFuture<'static, Result<(), Error>>>;

/// The questions under way. All calls that wait for one server share its question.
type Vettings = BTreeMap<SocketAddr, WeakShared<BoxFuture<'static, Result<(), Error>>>>;

#[derive(Debug, Default)]
pub(crate) struct Vetter(parking_lot::Mutex<Vettings>);

impl Vetter {
    /// Returns what a call must wait for, if its connection is new. `servers` lists the whole cluster.
    pub(crate) fn guard(
        &self,
        client: &mut RpcClient,
        address: SocketAddr,
        servers: impl FnOnce() -> Vec<SocketAddr>,
    ) -> Option<Vetting> {
        let vetting =
            if client.pool.is_vetted(address) { None } else { Some(self.start(client, address, servers())?) };
        client.pool.require_vetting();
        vetting
    }

    fn start(&self, client: &RpcClient, address: SocketAddr, mut servers: Vec<SocketAddr>) -> Option<Vetting> {
        if servers.len() < SERVERS_MIN {
            return None;
        }
        servers.retain(|server| *server != address);

        let mut all = self.0.lock();
        all.retain(|_, shared| shared.upgrade().is_some_and(|shared| shared.peek().is_none()));
        all.get(&address).and_then(WeakShared::upgrade).or_else(|| {
            let shared = vet(client.clone(), address, servers).boxed().shared();
            all.extend(shared.downgrade().map(|weak| (address, weak)));
            Some(shared)
        })
    }
}

async fn vet(client: RpcClient, address: SocketAddr, others: Vec<SocketAddr>) -> Result<(), Error> {
    let is_alone = match peers_of(&client, address, OWN_TIMEOUT).await {
        Ok(peers) => peers < 2,
        Err(CallError::Remote(_)) => false,
        // The call itself has not been sent.
        Err(error) => return Err(Error::Unreachable(error.to_string())),
    };

    if is_alone {
        let answers = join_all(others.iter().map(|other| peers_of(&client, *other, OTHERS_TIMEOUT))).await;
        if have_majority(&answers.into_iter().flatten().collect::<Vec<_>>()) {
            return Err(Error::Unreachable(format!("the server at {address} is not in the cluster of the others")));
        }
    }

    client.pool.set_vetted(address);
    Ok(())
}

/// The size of a server's Raft configuration.
async fn peers_of(client: &RpcClient, server: SocketAddr, timeout: Duration) -> Result<usize, CallError> {
    let args = msgpack::to_vec(&Empty {}).expect("it is empty");
    let answer = client.pool.call(server, rpc::PEERS.name, args, timeout).await?;
    Ok(msgpack::from_slice::<Vec<String>>(&answer).map_or(0, |peers| peers.len()))
}

/// Whether servers with configurations of these sizes are the majority of a cluster of several.
fn have_majority(sizes: &[usize]) -> bool {
    let members = || sizes.iter().filter(|size| **size > 1);
    members().any(|size| 2 * members().count() > *size)
}

#[cfg(test)]
mod tests {
    use super::have_majority;

    #[test]
    fn only_a_running_majority_outweighs_a_server_that_is_alone() {
        let answers: [&[usize]; 7] = [&[3, 3], &[2, 2], &[5, 5, 5], &[], &[3], &[3, 1, 0], &[5, 5]];
        assert_eq!(answers.map(have_majority), [true, true, true, false, false, false, false]);
    }
}
