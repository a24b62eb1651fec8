//! The agent's interface for reading from and writing to the cluster.
//!
//! A server handles requests locally if it can and forwards the rest to the leader. A client agent sends them to a
//! known server. [`Cluster::of_datacenter`] returns a handle for another datacenter, so callers treat all datacenters
//! alike.
//!
//! Invariants: a call waits at most `rpc_hold_timeout` for a leader; on a client agent that cannot reach any server it
//! fails immediately. A write is retried only if no server can have received it.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use acl::{AllowAll, Authorizer, ForwardedToken, Need, Secret};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use server::{QueryMeta, ReadMode, Registration, ResponseCache};
use state::acl::Policy;
use state::catalog::{NodeService, RegisterRequest};
use state::coordinate::Coordinate;
use state::session::Session;
use state::{Command, Index, Outcome, ReadSet, State, Topic};
use tokio::time::Instant;
use wire::rpc::Empty;

use crate::cache::ReadCache;
use crate::coordinates::{CoordinateBatches, Coordinates};
use crate::endpoint::Endpoint;
use crate::limits::{CallLimits, Exceeded};
use crate::lookup::{Source, TokenCache};
use crate::retry::{Attempts, Next};
use crate::rpc::{Datacenters, Fields, RetryWindow, RpcClient, method_of};
use crate::versions::Version;
use crate::{Error, LocalServer, Servers, Target};

/// Counts the requests to servers, including the server in this process.
pub(crate) static REQUESTS: LazyLock<metrics::Counter> = LazyLock::new(|| metrics::counter!("consul.client.rpc"));

/// Where commands and queries go.
#[derive(Clone)]
pub enum Cluster {
    /// This agent is a server.
    Local { server: LocalServer, coordinates: Coordinates, far: RpcClient },
    /// This agent is a client. There is no cache for requests to another datacenter.
    Remote { far: RpcClient, servers: Servers, lookups: TokenCache, cache: Option<ReadCache> },
    /// This agent is a server and forwards requests to another datacenter.
    OtherDatacenter { far: RpcClient, datacenters: Datacenters },
}

impl Cluster {
    #[must_use]
    pub fn local(server: LocalServer, batches: CoordinateBatches, far: RpcClient) -> Self {
        let coordinates = Coordinates::new(server.parts.server.clone(), batches);
        Cluster::Local { server, coordinates, far }
    }

    #[must_use]
    pub fn remote(far: RpcClient, servers: Servers, lookups: TokenCache) -> Self {
        Cluster::Remote { far, servers, lookups, cache: Some(ReadCache::default()) }
    }

    /// A handle for the given datacenter. An unknown datacenter is only detected when a request is made.
    #[must_use]
    pub fn of_datacenter(&self, datacenter: &str) -> Self {
        if *self.far().datacenter == *datacenter {
            return self.clone();
        }
        match self {
            // Servers forward requests for other datacenters.
            Cluster::Remote { far, servers, lookups, .. } => {
                let far = RpcClient { datacenter: datacenter.into(), ..far.clone() };
                Cluster::Remote { far, servers: servers.clone(), lookups: lookups.clone(), cache: None }
            }
            Cluster::Local { server, far, .. } => {
                let known = server.federation().map(|federation| federation.datacenters.clone());
                let datacenters = known.unwrap_or_else(|| Datacenters::new(far.clone()));
                Cluster::OtherDatacenter { far: datacenters.far(datacenter), datacenters }
            }
            Cluster::OtherDatacenter { datacenters, .. } => {
                Cluster::OtherDatacenter { far: datacenters.far(datacenter), datacenters: datacenters.clone() }
            }
        }
    }

    /// The cluster of that datacenter, and an authorizer that forwards the token. The servers there check its permissions.
    #[must_use]
    pub fn abroad(&self, datacenter: &str, token: &Secret) -> (Self, Arc<dyn Authorizer>) {
        let token = self.server().map_or_else(|| token.clone(), |server| server.token_to_forward(token));
        (self.of_datacenter(datacenter), Arc::new(ForwardedToken::granting(token)))
    }

    /// The server in this process, if this agent is one.
    #[must_use]
    pub fn server(&self) -> Option<&LocalServer> {
        match self {
            Cluster::Local { server, .. } => Some(server),
            Cluster::Remote { .. } | Cluster::OtherDatacenter { .. } => None,
        }
    }

    /// The authorizer for cluster requests with this token. A server resolves the token. A client agent forwards it,
    /// and so does a follower that does not know the token yet.
    pub fn on_behalf_of(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        match self {
            Cluster::Local { server, .. } => match server.authorizer(token.expose()) {
                Err(server::Error::Refused(_)) if !server.is_leader() => {
                    Ok(Arc::new(ForwardedToken::undecided(token.clone())))
                }
                known => Ok(known?),
            },
            Cluster::Remote { lookups, .. } => Ok(lookups.carrier(token)),
            Cluster::OtherDatacenter { .. } => Ok(Arc::new(ForwardedToken::granting(token.clone()))),
        }
    }

    /// Resolves a token, fetching it if necessary. Used for permission checks that this agent makes itself.
    pub async fn authorizer(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        match self {
            Cluster::Local { server, .. } => Ok(server.authorizer(token.expose())?),
            Cluster::Remote { lookups, .. } => Box::pin(lookups.authorizer(self, token)).await,
            Cluster::OtherDatacenter { .. } => self.on_behalf_of(token),
        }
    }

    /// On a server, fetches a token that only the primary datacenter knows. Call this before authorizing with the
    /// token.
    pub async fn learn(&self, token: &Secret) {
        if let Cluster::Local { server, .. } = self {
            server.learn(token).await;
        }
    }

    /// Whether ACLs are on at this agent.
    pub fn acls_enabled(&self) -> bool {
        match self {
            Cluster::Local { server, .. } => server.acls_enabled(),
            Cluster::Remote { lookups, .. } => lookups.enabled(),
            Cluster::OtherDatacenter { .. } => false,
        }
    }

    /// How many servers are known.
    #[must_use]
    pub fn known_servers(&self) -> usize {
        match self {
            Cluster::Local { server, .. } => server.raft_configuration().len(),
            Cluster::Remote { servers, .. } => servers.len(),
            Cluster::OtherDatacenter { .. } => 0,
        }
    }

    pub fn far(&self) -> &RpcClient {
        match self {
            Cluster::Local { far, .. } | Cluster::Remote { far, .. } | Cluster::OtherDatacenter { far, .. } => far,
        }
    }

    /// Whether the servers that store intentions are known to be too old to find one by its names.
    #[must_use]
    pub fn needs_intention_ids(&self) -> bool {
        let owner = self.server().and_then(LocalServer::remote_primary).unwrap_or(&self.far().datacenter);
        self.far().versions.oldest_in(owner).is_some_and(|server| server.version < Version::INTENTION_ENTRIES)
    }

    /// Fails if the servers of this client agent are too old to store this service.
    pub fn require_support_for(&self, service: NodeService) -> Result<(), Error> {
        let Cluster::Remote { far, servers, .. } = self else { return Ok(()) };
        let command =
            Command::Register(RegisterRequest { service: Some(service.into()), ..RegisterRequest::default() });
        servers.pick().map_or(Ok(()), |server| far.require_support_for(server, &command))
    }

    pub fn set_call_limits(&self, limits: CallLimits) {
        self.far().limiter.configure(limits);
    }

    /// Counts a call against this agent's rate limit and, on a server, against its request limits.
    pub(crate) fn admit(&self, method: &'static str) -> Result<(), Error> {
        self.far().limiter.admit()?;
        self.server().map_or(Ok(()), |server| server.admit_request(method))
    }

    /// The server that answers the next attempt: the leader, or any server. `None` if no server is known.
    fn target(&self, needs_leader: bool) -> Option<Target> {
        match self {
            Cluster::Local { server, .. } => server.target(needs_leader),
            Cluster::Remote { servers, .. } => servers.pick().map(Target::There),
            Cluster::OtherDatacenter { .. } => None,
        }
    }

    /// Retries a request until a server answers or the time is up. `again` says which errors allow another attempt.
    pub async fn ask<T, F>(
        &self,
        needs_leader: bool,
        again: fn(&Error) -> bool,
        attempt: impl FnMut(Target) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.ask_blocking(needs_leader, Duration::ZERO, again, attempt).await
    }

    /// Like `ask`, for a query that blocks for up to `wait`. An election during that time must not fail the query.
    pub(crate) async fn ask_blocking<T, F>(
        &self,
        needs_leader: bool,
        wait: Duration,
        again: fn(&Error) -> bool,
        mut attempt: impl FnMut(Target) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        REQUESTS.increment(1);
        if let Cluster::OtherDatacenter { far, datacenters } = self {
            return Box::pin(datacenters.ask(&far.datacenter, again, |server| attempt(Target::There(server)))).await;
        }
        let limit = self.far().hold;
        let mut hold = RetryWindow::begin(limit + wait);
        let mut attempts = Attempts::default();
        let may_be_interrupted = again(&Error::Interrupted(String::new()));
        loop {
            let target = self.target(needs_leader);
            let there = if let Some(Target::There(server)) = &target { Some(*server) } else { None };
            let failed = match target {
                None => Error::NoLeader,
                Some(target) => {
                    let answered = tokio::select! {
                        answered = attempt(target) => answered,
                        // A machine without power does not close its connections.
                        error = self.lost(there), if may_be_interrupted => Err(error),
                    };
                    match answered {
                        Ok(answer) => return Ok(answer),
                        Err(error) => error,
                    }
                }
            };
            let is_overloaded = failed == Error::RateLimited(Exceeded::Server);
            let next = match self {
                Cluster::Remote { .. } if is_overloaded => Next::Pause,
                _ if !again(&failed) => Next::GiveUp,
                // A server always waits for a leader, whatever the error.
                Cluster::Local { .. } | Cluster::OtherDatacenter { .. } => Next::Pause,
                Cluster::Remote { servers, .. } => attempts.failed(&failed, servers.len(), limit, Instant::now()),
            };
            if let (Cluster::Remote { servers, .. }, Some(server), true) =
                (self, there, is_overloaded || is_unreachable(&failed))
            {
                servers.failed(server);
            }
            match next {
                Next::OtherServer => {}
                Next::Pause if hold.pause().await => {}
                Next::Pause | Next::GiveUp => {
                    if matches!(self, Cluster::Remote { .. }) {
                        metrics::counter!("consul.client.rpc.failed").increment(1);
                    }
                    return Err(self.unanswered(failed));
                }
            }
        }
    }

    /// On a client agent, returns when gossip marks the given server as failed.
    async fn lost(&self, server: Option<SocketAddr>) -> Error {
        match (self, server) {
            (Cluster::Remote { servers, .. }, Some(server)) => {
                servers.lost(server).await;
                Error::Interrupted(format!("rpc error making call: server {server} has failed"))
            }
            _ => std::future::pending().await,
        }
    }

    /// Converts the last failure of a call to the error that Consul returns.
    fn unanswered(&self, failed: Error) -> Error {
        match (failed, self) {
            (Error::Unreachable(_), Cluster::Local { .. }) => Error::NoLeader,
            (Error::NoLeader, Cluster::Remote { servers, .. }) if servers.is_empty() => {
                Error::Unreachable("No known Consul servers".to_owned())
            }
            (failed, _) => failed,
        }
    }

    /// Returns as soon as there is a server to ask.
    pub async fn any_server(&self) {
        if let Cluster::Remote { servers, .. } = self {
            servers.any().await;
        }
    }

    /// Replicates a command and returns its outcome.
    ///
    /// The future has several kilobytes. It is boxed, so that those of the callers stay small and cheap to move.
    pub fn write<'a>(&'a self, command: Command, may: &'a dyn Authorizer) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(self.write_anywhere(command, may))
    }

    async fn write_anywhere(&self, command: Command, may: &dyn Authorizer) -> Result<Outcome, Error> {
        if let Some((owner, may)) = self.owner(method_of(&command), may) {
            return owner.write(command, &*may).await;
        }
        if let Some(method) = method_of(&command) {
            self.admit(method)?;
        }
        if let Some(server) = self.server() {
            if !server.is_leader() {
                // Reject invalid commands here, with the error that the leader would return. Leave authorization to the
                // leader: the permission may have been granted a moment ago.
                if let Err(error @ state::Error::Invalid(_)) = command.clone().prepare(&server.state()) {
                    return Err(Error::Refused(error));
                }
            } else if !server.has_peers() {
                // No other server can take over, so the command is not kept for another attempt.
                let known = resolve_if_unknown(server, may)?;
                REQUESTS.increment(1);
                return server.write(command, known.as_deref().unwrap_or(may)).await;
            }
        }
        let (far, command) = (self.far(), &command);
        self.ask(true, had_no_effect, |target| async move {
            match target {
                Target::Here(server) => {
                    let known = resolve_if_unknown(&server, may)?;
                    server.write(command.clone(), known.as_deref().unwrap_or(may)).await
                }
                Target::There(address) => far.write(address, command, may).await,
            }
        })
        .await
    }

    /// The cluster of the primary datacenter, if it must answer this method, and an authorizer for the request there.
    pub(crate) fn owner(&self, method: Option<&str>, may: &dyn Authorizer) -> Option<(Cluster, Arc<dyn Authorizer>)> {
        let owner = self.server()?.owner_of(method?)?;
        Some(self.abroad(owner, &may.secret().cloned().unwrap_or_default()))
    }

    /// Runs an endpoint locally or forwards it to a server that can handle it.
    pub async fn run<E: Endpoint>(&self, request: &E, may: &Arc<dyn Authorizer>) -> Result<E::Answer, Error> {
        self.admit(E::METHOD)?;
        let far = self.far();
        self.ask(E::BY_LEADER, had_no_effect, |target| async move {
            match target {
                Target::Here(server) => {
                    let known = resolve_if_unknown(&server, &**may)?;
                    server.run(request.clone(), known.as_ref().unwrap_or(may)).await
                }
                Target::There(address) => far.ask(address, E::METHOD, request, &**may).await,
            }
        })
        .await
    }

    /// The server's response cache, if this agent has one.
    #[must_use]
    pub fn answers(&self) -> Option<&ResponseCache> {
        self.server().map(|server| server.answers())
    }

    /// Whether a cached response may be served in this mode.
    #[must_use]
    pub fn may_use_cache(&self, mode: ReadMode) -> bool {
        self.server().is_some_and(|server| server.may_use_cache(mode))
    }

    /// [`Registration::touched`] returns when a restore replaces the state. `None` if there is no local state.
    #[must_use]
    pub fn watch_restore(&self) -> Option<Registration> {
        let mut seen = ReadSet::default();
        seen.note(Topic::Everything);
        self.server().map(|server| server.watch(&seen, &server.state()))
    }

    /// The query metadata for a response at `index`.
    #[must_use]
    pub fn meta(&self, index: Index, mode: ReadMode) -> QueryMeta {
        match self.server() {
            Some(server) => server.meta(index, mode),
            None => QueryMeta { index, mode, ..QueryMeta::default() },
        }
    }

    /// The leader's RPC address; empty if there is none.
    pub async fn leader_address(&self) -> Result<String, Error> {
        match self {
            Cluster::Local { server, .. } => Ok(server.leader_address().unwrap_or_default()),
            Cluster::Remote { .. } | Cluster::OtherDatacenter { .. } => self.call_any("Status.Leader").await,
        }
    }

    /// The RPC addresses of the servers in raft's configuration.
    pub async fn peer_addresses(&self) -> Result<Vec<String>, Error> {
        match self {
            Cluster::Local { server, .. } => {
                Ok(server.raft_configuration().into_iter().map(|peer| peer.address).collect())
            }
            Cluster::Remote { .. } | Cluster::OtherDatacenter { .. } => self.call_any("Status.Peers").await,
        }
    }

    /// Calls a read-only method on any server. For client agents.
    pub async fn call_any<R: DeserializeOwned>(&self, method: &str) -> Result<R, Error> {
        self.far().limiter.admit()?;
        let far = self.far();
        self.ask(false, is_retryable_read_error, |target| async move {
            far.ask(remote_address(target)?, method, &Empty {}, &AllowAll).await
        })
        .await
    }

    /// Checks a permission on the local server. Forwarded requests are checked by the server that receives them.
    pub fn permit(&self, need: Need<'_>, may: &dyn Authorizer) -> Result<(), Error> {
        let Some(server) = self.server() else { return Ok(()) };
        let known = resolve_if_unknown(server, may)?;
        known.as_deref().unwrap_or(may).require(need).map_err(|denied| state::Error::from(denied).into())
    }

    /// Resets the expiry of a session; `None` when it does not exist.
    pub async fn renew_session(&self, id: &str, may: &dyn Authorizer) -> Result<Option<Arc<Session>>, Error> {
        self.admit("Session.Renew")?;
        let far = self.far();
        self.ask(true, is_retryable_read_error, |target| async move {
            match target {
                Target::Here(server) => {
                    let known = resolve_if_unknown(&server, may)?;
                    Ok(server.renew_session(id, known.as_deref().unwrap_or(may)).await?)
                }
                Target::There(address) => far.renew(address, id, may).await,
            }
        })
        .await
    }

    /// Queues a coordinate for the leader's next batch.
    pub async fn update_coordinate(&self, coordinate: Coordinate, may: &dyn Authorizer) -> Result<(), Error> {
        let coordinate = &coordinate;
        self.ask(true, had_no_effect, |target| async move {
            match (target, self) {
                (Target::Here(server), Cluster::Local { coordinates, .. }) => {
                    let known = resolve_if_unknown(&server, may)?;
                    coordinate.authorize(&server.state(), known.as_deref().unwrap_or(may))?;
                    coordinates.update(coordinate.clone())
                }
                (target, _) => {
                    let address = remote_address(target)?;
                    self.far().ask(address, "Coordinate.Update", coordinate, may).await.map(|Empty {}| ())
                }
            }
        })
        .await
    }

    /// The whole state as an archive.
    pub async fn save_snapshot(&self, mode: ReadMode, may: &dyn Authorizer) -> Result<(Bytes, QueryMeta), Error> {
        self.far().limiter.admit()?;
        let far = self.far();
        self.ask(mode != ReadMode::Stale, is_retryable_read_error, |target| async move {
            match target {
                Target::Here(server) => {
                    let (archive, index) = server.save_snapshot(mode).await?;
                    Ok((archive, server.meta(index, mode)))
                }
                Target::There(address) => far.save(address, mode, may).await,
            }
        })
        .await
    }

    /// Replaces the current state with the contents of a snapshot archive.
    pub async fn restore_snapshot(&self, archive: Bytes, may: &dyn Authorizer) -> Result<(), Error> {
        self.far().limiter.admit()?;
        let (far, archive) = (self.far(), &archive);
        self.ask(true, had_no_effect, |target| async move {
            match target {
                Target::Here(server) => server.restore_snapshot(archive.clone()).await,
                Target::There(address) => far.restore(address, archive, may).await,
            }
        })
        .await
    }

    /// The state of the server in this process.
    #[must_use]
    pub fn state(&self) -> Option<Arc<State>> {
        self.server().map(|server| server.state())
    }
}

impl Source for Cluster {
    fn datacenter(&self) -> &str {
        &self.far().datacenter
    }

    async fn call(&self, method: &'static str, args: &Fields, may: &dyn Authorizer) -> Result<Fields, Error> {
        self.read_promptly(method, args, may).await
    }

    fn withheld_policy(&self, _id: &str) -> Result<Option<Arc<Policy>>, Error> {
        Ok(None)
    }
}

/// Resolves the token again if it was unknown when the request arrived; `None` if it was already resolved.
pub(crate) fn resolve_if_unknown(
    server: &LocalServer,
    may: &dyn Authorizer,
) -> Result<Option<Arc<dyn Authorizer>>, Error> {
    let secret = may.secret().filter(|_| may.is_undecided());
    Ok(secret.map(|secret| server.authorizer(secret.expose())).transpose()?)
}

/// The address of a remote target. Fails if this server has become the target since the request arrived.
pub fn remote_address(target: Target) -> Result<SocketAddr, Error> {
    match target {
        Target::There(address) => Ok(address),
        Target::Here(_) => Err(Error::NoLeader),
    }
}

pub(crate) fn is_unreachable(error: &Error) -> bool {
    matches!(error, Error::Unreachable(_) | Error::Interrupted(_) | Error::TimedOut)
}

/// Whether the request had no effect, so that even a write can be retried.
pub fn had_no_effect(error: &Error) -> bool {
    matches!(error, Error::NoLeader | Error::Unreachable(_))
}

/// Whether a read-only request can be retried after this error.
pub(crate) fn is_retryable_read_error(error: &Error) -> bool {
    had_no_effect(error) || matches!(error, Error::Interrupted(_))
}
