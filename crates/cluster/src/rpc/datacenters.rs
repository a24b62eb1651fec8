//! Routes requests to other datacenters: tracks their servers, orders them and fails over between them.
//!
//! Invariants: each server is tried at most once per request, starting with those that are alive in gossip. If any
//! server is reachable, the request reaches it. A write is retried on another server only if it cannot have been
//! received.
//! Not here: server discovery (the WAN pool) and the contents of requests.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;

use acl::{Authorizer, ForwardedToken, Secret};
use arc_swap::ArcSwap;
use metrics::counter;
use rand::Rng;
use server::{QueryResult, ReadOptions};
use tokio::sync::watch;

use super::{RpcClient, RpcQuery};
use crate::Error;
use crate::versions::ServerVersions;

/// A server of another datacenter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WanServer {
    /// Its name in the WAN pool.
    pub name: String,
    /// The RPC address.
    pub address: SocketAddr,
    /// Gossip has not marked it as failed.
    pub is_alive: bool,
}

/// The servers of one datacenter, in the order in which they are asked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Route(Vec<WanServer>);

impl Route {
    /// Updates the server list. Known servers keep their position; new ones are inserted at random to spread the load.
    /// Calls `lost` for each server that has failed since the last update.
    fn follow(&mut self, mut now_known: Vec<WanServer>, dice: &mut impl Rng, mut lost: impl FnMut(&WanServer)) {
        self.0.retain_mut(|server| {
            let Some(at) = now_known.iter().position(|known| known.name == server.name) else { return false };
            let before = std::mem::replace(server, now_known.swap_remove(at));
            if before.is_alive && !server.is_alive {
                lost(&before);
            }
            true
        });
        for server in now_known {
            let place = dice.random_range(0..=self.0.len());
            self.0.insert(place, server);
        }
    }

    /// The next server to try, excluding those in `tried`.
    fn next(&self, tried: &[(String, Error)]) -> Option<&WanServer> {
        let mut left = self.0.iter().filter(|server| tried.iter().all(|(name, _)| *name != server.name));
        left.clone().find(|server| server.is_alive).or_else(|| left.next())
    }

    /// Moves an unresponsive server to the end of the list.
    fn failed(&mut self, name: &str) {
        if let Some(at) = self.0.iter().position(|server| server.name == name) {
            let server = self.0.remove(at);
            self.0.push(server);
        }
    }
}

/// The routes to all other datacenters, shared between clones.
#[derive(Clone)]
pub struct Datacenters {
    /// The client for the local datacenter.
    own: RpcClient,
    known: Arc<watch::Sender<BTreeMap<String, (RpcClient, Route)>>>,
    /// The names of the other datacenters, nearest first.
    nearest: Arc<ArcSwap<Vec<String>>>,
}

impl fmt::Debug for Datacenters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.known.borrow().keys()).finish()
    }
}

impl Datacenters {
    #[must_use]
    pub fn new(own: RpcClient) -> Self {
        Datacenters { own, known: Arc::new(watch::Sender::default()), nearest: Arc::default() }
    }

    /// Updates the servers of each datacenter, ignoring the local one.
    pub fn follow(&self, mut servers: BTreeMap<String, Vec<WanServer>>) {
        servers.remove(&*self.own.datacenter);
        self.known.send_if_modified(|known| {
            let before: Vec<Route> = known.values().map(|(_, route)| route.clone()).collect();
            known.retain(|datacenter, _| servers.contains_key(datacenter));
            for (datacenter, servers) in servers {
                let far = || self.own.of_datacenter(&datacenter);
                let (far, route) = known.entry(datacenter.clone()).or_insert_with(|| (far(), Route::default()));
                // Connections to a dead server can stay open for a long time.
                route.follow(servers, &mut rand::rng(), |server| far.pool.forget(server.address));
            }
            !known.values().map(|(_, route)| route).eq(&before)
        });
    }

    /// The client for a datacenter's servers.
    #[must_use]
    pub fn far(&self, datacenter: &str) -> RpcClient {
        let known = self.known.borrow().get(datacenter).map(|(far, _)| far.clone());
        known.unwrap_or_else(|| self.own.of_datacenter(datacenter))
    }

    pub(crate) fn versions(&self) -> &ServerVersions {
        &self.own.versions
    }

    /// Updates the order of the datacenters by distance.
    pub fn sort(&self, mut nearest: Vec<String>) {
        nearest.retain(|datacenter| *datacenter != *self.own.datacenter);
        self.nearest.store(Arc::new(nearest));
    }

    /// The other datacenters, nearest first.
    #[must_use]
    pub fn nearest(&self) -> Arc<Vec<String>> {
        self.nearest.load_full()
    }

    /// The names of the other datacenters.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.known.borrow().keys().cloned().collect()
    }

    /// Sends a request to a datacenter, trying its servers in turn. `again` decides which errors are safe to retry.
    pub async fn ask<T, F>(
        &self,
        datacenter: &str,
        again: fn(&Error) -> bool,
        mut attempt: impl FnMut(SocketAddr) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut tried: Vec<(String, Error)> = Vec::new();
        loop {
            let next = self.known.borrow().get(datacenter).and_then(|(_, route)| route.next(&tried).cloned());
            let Some(server) = next else { return Err(unanswered(datacenter, tried)) };
            counter!("consul.rpc.cross-dc", "datacenter" => datacenter.to_owned()).increment(1);
            let answered = tokio::select! {
                answered = attempt(server.address) => answered,
                // A machine without power does not close its connections.
                error = self.lost(datacenter, &server) => Err(error),
            };
            let error = match answered {
                Err(error) if is_unanswered(&error) => error,
                answered => return answered,
            };
            tracing::warn!(
                target: "agent.server.rpc", datacenter, server = server.name, address = %server.address, %error,
                "server in remote datacenter is not responding"
            );
            self.known.send_if_modified(|known| {
                if let Some((_, route)) = known.get_mut(datacenter) {
                    route.failed(&server.name);
                }
                false
            });
            if !again(&error) {
                return Err(error);
            }
            tried.push((server.name, error));
        }
    }

    /// Runs a query in another datacenter for replication. Fails with `refusal` if ACLs filtered the result, so that a
    /// partial result is not mistaken for a complete one.
    pub(crate) async fn read_all<Q: RpcQuery>(
        &self,
        datacenter: &str,
        query: &Q,
        options: &ReadOptions,
        token: Secret,
        refusal: &'static str,
    ) -> Result<QueryResult<Q::Answer>, Error> {
        let far = &self.far(datacenter);
        let may: &dyn Authorizer = &ForwardedToken::granting(token);
        let again = |error: &Error| matches!(error, Error::NoLeader | Error::Unreachable(_) | Error::Interrupted(_));
        let ask = |server| async move { far.read(server, query, options, may).await };
        let answer = self.ask(datacenter, again, ask).await?;
        if answer.meta.filtered { Err(Error::Refused(state::Error::failed(refusal))) } else { Ok(answer) }
    }

    /// Returns when gossip marks a previously alive server as failed.
    async fn lost(&self, datacenter: &str, server: &WanServer) -> Error {
        let is_there = |known: &BTreeMap<String, (RpcClient, Route)>| {
            let servers = known.get(datacenter).map(|(_, route)| route.0.as_slice()).unwrap_or_default();
            servers.iter().any(|known| known.address == server.address && known.is_alive)
        };
        if server.is_alive {
            // The sender lives as long as `self`.
            let _ = self.known.subscribe().wait_for(|known| !is_there(known)).await;
            return Error::Interrupted(format!("rpc error making call: server {} has failed", server.name));
        }
        std::future::pending().await
    }
}

/// Whether another server might succeed after this error.
fn is_unanswered(error: &Error) -> bool {
    matches!(error, Error::Unreachable(_) | Error::Interrupted(_) | Error::TimedOut | Error::NoLeader)
}

/// The error to return after all servers of a datacenter were tried.
fn unanswered(datacenter: &str, mut tried: Vec<(String, Error)>) -> Error {
    let names: Vec<&str> = tried.iter().map(|(name, _)| name.as_str()).collect();
    let names = names.join(",");
    let Some((_, last)) = tried.pop() else {
        tracing::debug!(target: "agent.server.rpc", datacenter, "the datacenter is not in the WAN pool");
        return Error::NoPath;
    };
    tracing::error!(target: "agent.server.rpc", datacenter, tried = names, "no server in the datacenter responded");
    match last {
        Error::Unreachable(_) => Error::DatacenterDown,
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::{Ipv4Addr, SocketAddr};
    use std::time::Duration;

    use net::rpc::{Pool, PoolLimits};
    use parking_lot::Mutex;
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::{Datacenters, Route, RpcClient, WanServer};
    use crate::Error;

    /// One server per letter; uppercase means failed.
    fn servers(names: &str) -> Vec<WanServer> {
        let server = |name: char| WanServer {
            name: name.to_ascii_lowercase().to_string(),
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, name.to_ascii_lowercase() as u16)),
            is_alive: name.is_lowercase(),
        };
        names.chars().map(server).collect()
    }

    fn names(route: &Route) -> String {
        route.0.iter().map(|server| server.name.as_str()).collect()
    }

    fn far() -> RpcClient {
        RpcClient {
            pool: Pool::new(PoolLimits::default()),
            datacenter: "dc1".into(),
            hold: Duration::ZERO,
            limiter: Default::default(),
            versions: Default::default(),
        }
    }

    /// Routes in which the second datacenter has these servers.
    fn knowing(names: &str) -> Datacenters {
        let datacenters = Datacenters::new(far());
        datacenters.follow(BTreeMap::from([("dc1".to_owned(), servers("xyz")), ("dc2".to_owned(), servers(names))]));
        datacenters
    }

    /// Sends a request while the given servers fail with the given error. Returns the result and the servers tried.
    async fn ask(
        datacenters: &Datacenters,
        silent: &str,
        failure: Error,
        again: fn(&Error) -> bool,
    ) -> (Result<(), Error>, String) {
        let asked = Mutex::new(String::new());
        let answered = datacenters
            .ask("dc2", again, |address| {
                let name = char::from(u8::try_from(address.port()).unwrap());
                asked.lock().push(name);
                let answer = if silent.contains(name) { Err(failure.clone()) } else { Ok(()) };
                async { answer }
            })
            .await;
        (answered, asked.into_inner())
    }

    fn refused() -> Error {
        Error::Unreachable("connection refused".to_owned())
    }

    #[test]
    fn servers_keep_their_places_and_failed_ones_come_last() {
        let mut dice = StdRng::seed_from_u64(1);
        let mut route = Route::default();
        route.follow(servers("abcd"), &mut dice, |_| ());
        let before = names(&route);
        route.follow(servers("dca"), &mut dice, |_| ());
        assert_eq!(names(&route), before.replace('b', ""));
        route.failed("a");
        assert!(names(&route).ends_with('a'));
        route.follow(servers("Acd"), &mut dice, |_| ());
        let mut tried = Vec::new();
        while let Some(next) = route.next(&tried) {
            tried.push((next.name.clone(), refused()));
        }
        assert_eq!((tried.len(), tried[2].0.as_str()), (3, "a"));
    }

    #[tokio::test]
    async fn one_server_that_answers_is_enough() {
        for answers in ["a", "b", "c"] {
            let datacenters = knowing("abC");
            let silent = "abc".replace(answers, "");
            let (answered, asked) = ask(&datacenters, &silent, refused(), |_| true).await;
            assert_eq!(answered, Ok(()));
            assert!(asked.ends_with(answers), "{asked}");
            if answers != "c" {
                // An unresponsive server is not tried first again.
                assert_eq!(ask(&datacenters, &silent, refused(), |_| true).await.1, answers);
            }
        }
    }

    #[tokio::test]
    async fn each_server_is_asked_once() {
        let (answered, asked) = ask(&knowing("abc"), "abc", refused(), |_| true).await;
        assert_eq!(answered, Err(Error::DatacenterDown));
        assert_eq!(asked.len(), 3);
        let nobody = ask(&Datacenters::new(far()), "", refused(), |_| true).await;
        assert_eq!(nobody, (Err(Error::NoPath), String::new()));
    }

    #[tokio::test]
    async fn possibly_executed_requests_are_not_retried() {
        let broken = Error::Interrupted("EOF".to_owned());
        let not_heard = |error: &Error| matches!(error, Error::Unreachable(_));
        let (answered, asked) = ask(&knowing("abc"), "abc", broken.clone(), not_heard).await;
        assert_eq!((answered, asked.len()), (Err(broken), 1));
        // Every other server would reject the request too.
        let refused = Error::Other("Permission denied".to_owned());
        assert_eq!(ask(&knowing("abc"), "abc", refused, |_| true).await.1.len(), 1);
    }

    #[tokio::test]
    async fn request_is_aborted_when_gossip_marks_the_server_failed() {
        let datacenters = knowing("ab");
        let asked = Mutex::new(Vec::new());
        let answered = datacenters.ask(
            "dc2",
            |_| true,
            |address| {
                let is_first = {
                    let mut asked = asked.lock();
                    asked.push(address);
                    asked.len() == 1
                };
                let datacenters = &datacenters;
                async move {
                    if is_first {
                        let name = char::from(u8::try_from(address.port()).unwrap());
                        let failed = "ab".replace(name, &name.to_ascii_uppercase().to_string());
                        datacenters.follow(BTreeMap::from([("dc2".to_owned(), servers(&failed))]));
                        std::future::pending::<()>().await;
                    }
                    Ok(())
                }
            },
        );
        assert_eq!(answered.await, Ok(()));
        assert_eq!(asked.into_inner().len(), 2);
    }
}
