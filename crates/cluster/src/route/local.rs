//! The server in this process, with what the route needs to reach it and other servers.
//!
//! Not here: the route to it (`call.rs`). These functions execute a request that has arrived.

use std::convert::Infallible;
use std::future::ready;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use acl::Authorizer;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use server::{CacheableResult, QueryResult, ReadOptions, Registration, Server, Side};
use state::Topic;
use state::receipt::{Skip, WriteId};
use state::{Command, Index, Outcome, ReadSet, State};
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::endpoint::Endpoint;
use super::federation::{Federation, FederationSettings, Resolver};
use super::receipt::leader::{is_named, recalled};
use super::receipt::origin::Writes;
use super::relay;
use super::router::{KnownServer, Leader, View};
use super::servers::{Expected, Prober, Scope};
use crate::rpc::audit::{self, Object};
use crate::rpc::fence::{Fence, Stamp};
use crate::rpc::limits::{RequestLimiter, RequestLimits};
use crate::rpc::{self, AnyRpcQuery, RpcClient, RpcQuery};
use crate::{Error, MethodSpec, Servers};

/// The server in this process. Clones are handles to the same one.
#[derive(Clone)]
pub struct LocalServer {
    pub(super) parts: Arc<Parts>,
}

/// Refuses a command before it is proposed.
pub(crate) type WriteGuard = Box<dyn Fn(&Server, &Command) -> Result<(), Error> + Send + Sync>;

pub(super) struct Parts {
    server: Server,
    /// For calls to the other servers of this datacenter.
    pub client: RpcClient,
    pub peers: Servers,
    _probers: [AbortOnDropHandle<Infallible>; 2],
    /// The last result of [`LocalServer::is_cut_off_leader`]'s probes. The lock is held while they run.
    pub reached_majority: tokio::sync::Mutex<Option<(Instant, bool)>>,
    /// When the last successful [`LocalServer::catch_up_since`] asked the leader. The lock is held while one runs.
    pub caught_up_to: tokio::sync::Mutex<Option<Instant>>,
    pub own_writes: Arc<Writes>,
    fence: parking_lot::Mutex<Fence>,
    /// The calls of other agents that they could not repeat. It is closed when the server stops.
    writes: TaskTracker,
    /// Whether this server has left the cluster and is about to stop.
    has_left: AtomicBool,
    pub times_all_calls: AtomicBool,
    request_limiter: RequestLimiter,
    pub federation: Federation,
    pub relay: relay::Targets,
    resolver: Box<dyn Resolver>,
    guard: WriteGuard,
}

impl Deref for LocalServer {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.parts.server
    }
}

/// What the caller of a blocking query had when the query began.
pub(crate) struct BeforeWait {
    may: Arc<dyn Authorizer>,
    /// The index of the caller's last result. `None` if the server had not applied that index: a later write could get it.
    held: Option<Index>,
}

impl LocalServer {
    pub(crate) fn new(
        server: Server,
        client: RpcClient,
        federation: FederationSettings,
        resolver: Box<dyn Resolver>,
        guard: WriteGuard,
    ) -> Self {
        let peers = Servers::new(Scope::Peers);
        let relay = relay::Targets::new(server.config());
        let probe = |servers: &Servers, own_address| {
            let prober = Prober { servers: servers.clone(), client: client.clone(), own_address };
            AbortOnDropHandle::new(tokio::spawn(prober.run()))
        };

        let parts = Parts {
            _probers: [probe(&peers, Some(server.config().address.clone())), probe(&relay.consul, None)],
            peers,
            reached_majority: tokio::sync::Mutex::default(),
            caught_up_to: tokio::sync::Mutex::default(),
            own_writes: Arc::default(),
            fence: parking_lot::Mutex::default(),
            writes: TaskTracker::new(),
            has_left: AtomicBool::new(false),
            times_all_calls: AtomicBool::new(false),
            request_limiter: RequestLimiter::default(),
            federation: Federation::new(federation, client.clone()),
            relay,
            resolver,
            guard,
            server,
            client,
        };
        LocalServer { parts: Arc::new(parts) }
    }

    pub(crate) fn client(&self) -> &RpcClient {
        &self.parts.client
    }

    pub(crate) fn resolver(&self) -> &dyn Resolver {
        &*self.parts.resolver
    }

    pub fn set_request_limits(&self, limits: RequestLimits) {
        self.parts.request_limiter.configure(limits);
    }

    /// Counts a request against `limits.request_limits`, or refuses it.
    pub(crate) fn admit(&self, spec: &MethodSpec) -> Result<(), Error> {
        self.parts.request_limiter.admit(spec, || self.is_leader())
    }

    /// Notes that this server has left the cluster. Calls stop waiting for a leader here, so that their agents can repeat
    /// them at another server.
    pub fn mark_left(&self) {
        self.parts.has_left.store(true, Ordering::Relaxed);
    }

    /// Keep the result until the call is answered. With the error, its agent sends it to another server.
    pub(crate) fn accept_write(&self) -> Result<TaskTrackerToken, Error> {
        let running = self.parts.writes.token();
        if self.parts.writes.is_closed() { Err(Error::NoLeader) } else { Ok(running) }
    }

    /// Refuses further writes of other agents, and waits for those that run.
    pub async fn finish_writes(&self) {
        self.parts.writes.close();
        self.parts.writes.wait().await;
    }

    /// The servers that this one may forward to.
    pub(super) fn expected(&self) -> Expected {
        let servers = self.raft_configuration().iter().filter_map(|peer| peer.address.parse().ok()).collect();
        let history = if let Side::Of(id) = self.position().borrow().identity.side { Some(id) } else { None };
        Expected { servers, history, chooses_history: false }
    }

    /// Tells the detector of the other servers. Returns `false` if they are of no use for finding the leader.
    pub(super) fn list_peers(&self) -> bool {
        let Expected { mut servers, history, .. } = self.expected();
        let is_of_use = history.is_some() && self.stage().is_none();
        servers.retain(|peer| is_of_use && peer.to_string() != self.config().address);

        let peers = &self.parts.peers;
        peers.expect_history(history);
        peers.follow(servers.into_iter().map(|peer| KnownServer::new(peer.to_string(), peer, true)).collect());
        is_of_use
    }

    pub(crate) fn view(&self) -> View<'static> {
        // A server that is expelled or left out gives all calls back at once.
        if self.withholds_state() || !self.has_caught_up() && self.position().borrow().identity.is_left_out {
            return View::Expelled;
        }

        let leads = self.is_leader();
        let leader = match (!leads).then(|| self.leader()) {
            None => Leader::This,
            Some(_) if self.relays() => self.relay_leader(),
            Some(Some(leader)) if leader.id == self.node_id() => Leader::This,
            Some(Some(leader)) => self.address_of(&leader).parse().map_or(Leader::Unknown, Leader::Other),
            Some(None) => self.parts.peers.addresses(|peer| peer.leads).pop().map_or(Leader::Unknown, Leader::Other),
        };
        let detour = match leader {
            Leader::This => None,
            Leader::Unknown => self.parts.peers.detector().detour(None),
            Leader::Other(address) => self.parts.peers.detector().detour(Some(address)),
        };

        let has_left = self.parts.has_left.load(Ordering::Relaxed);
        View::Server { leads, leader, detour, has_left }
    }

    /// Refuses a write that a newer one of its agent has overtaken. Propose the write without waiting after this.
    pub(crate) fn check_stamp(&self, stamp: Option<Stamp>) -> Result<(), Error> {
        stamp.map_or(Ok(()), |stamp| self.parts.fence.lock().admit(stamp))
    }

    /// Like [`Server::write`], but with the audit log, the timer and the [`WriteGuard`].
    pub(crate) fn write<'a>(
        &'a self,
        command: Command,
        may: &'a dyn Authorizer,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        self.propose(command, None, may)
    }

    pub(super) fn propose<'a>(
        &'a self,
        command: Command,
        id: Option<WriteId>,
        may: &'a dyn Authorizer,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        audit::report(|| Object::of_command(&command));
        let timer = self.time_call(rpc::spec_of(&command), None);
        let permitted = (self.parts.guard)(self, &command);
        let proposed = permitted.map(|()| self.parts.server.write_once(command, id, may));

        Box::pin(async move {
            match proposed?.await.inspect(|_| timer.succeeded())? {
                Outcome::Skipped(Skip::Outdated) => Err(Error::OutdatedIdentity),
                // Another copy came first. If the origin still waits, its repeat finds the receipt.
                Outcome::Skipped(Skip::Applied) => Err(Error::abandoned()),
                outcome => Ok(outcome),
            }
        })
    }

    /// See [`Server::read`].
    pub(crate) fn read<'a, Q: RpcQuery>(
        &'a self,
        query: &'a Q,
        options: &'a ReadOptions,
        may: &Arc<dyn Authorizer>,
    ) -> impl Future<Output = Result<QueryResult<Q::Answer>, Error>> + Send {
        self.read_shared(query, options, may, None).map_ok(|result| result.uncached().of::<Q>())
    }

    /// See [`Server::read_shared`]. If only the primary datacenter has the token, a query that has waited looks it up again.
    pub(crate) fn read_shared<'a>(
        &'a self,
        query: &'a dyn AnyRpcQuery,
        options: &'a ReadOptions,
        may: &Arc<dyn Authorizer>,
        key: Option<&'a str>,
    ) -> impl Future<Output = Result<CacheableResult, Error>> + Send + use<'a> {
        let timer = self.time_call(Some(query.spec()), Some(options));
        let is_remote = |token| !options.blocks().is_zero() && self.is_remote_token(token);
        let remote = may.secret().is_some_and(is_remote).then(|| self.before_wait(may, options));

        self.parts.server.read_shared(query, options, may, key).then(move |result| {
            match (result.inspect(|_| timer.succeeded()), remote) {
                (Ok(result), Some(earlier)) => {
                    self.reauthorize(result, query, options, earlier, key).boxed().left_future()
                }
                (result, _) => ready(result.map_err(Error::from)).right_future(),
            }
        })
    }

    /// Keeps a result if its token still has the rules of `earlier`. Otherwise it runs the query again.
    async fn reauthorize(
        &self,
        result: CacheableResult,
        query: &dyn AnyRpcQuery,
        options: &ReadOptions,
        earlier: BeforeWait,
        key: Option<&str>,
    ) -> Result<CacheableResult, Error> {
        let may = self.permissions_after_wait(&earlier, result.index()).await?;

        let rules = |may: &dyn Authorizer| may.compiled_rules().map(|rules| rules.digest());
        if Arc::ptr_eq(&may, &earlier.may) || rules(&*may).is_some() && rules(&*may) == rules(&*earlier.may) {
            return Ok(result);
        }
        Ok(self.parts.server.read_shared(query, &options.at_once(), &may, key).await?)
    }

    pub(crate) fn before_wait(&self, may: &Arc<dyn Authorizer>, options: &ReadOptions) -> BeforeWait {
        let held = Some(options.min_index).filter(|index| *index <= self.state().applied());
        BeforeWait { may: Arc::clone(may), held }
    }

    /// Resolves the token of a query that has waited. The primary datacenter is not asked for a result that the caller
    /// has already.
    pub(crate) async fn permissions_after_wait(
        &self,
        earlier: &BeforeWait,
        index: Index,
    ) -> Result<Arc<dyn Authorizer>, Error> {
        match earlier.may.secret().filter(|token| earlier.held != Some(index) || !self.is_remote_token(token)) {
            Some(token) => self.resolve(token).await,
            None => Ok(Arc::clone(&earlier.may)),
        }
    }

    /// Runs an endpoint, or forwards it to the primary datacenter if that owns the affected data.
    pub(crate) async fn run<E: Endpoint>(
        &self,
        request: E,
        part: &E::Part,
        may: &Arc<dyn Authorizer>,
    ) -> Result<E::Answer, Error> {
        audit::report(|| request.object());
        if let Some(first) = recalled() {
            return request.recall(&self.state(), first).inspect(|answer| audit::report(|| E::made(answer)));
        }

        let Some(primary) = self.remote_primary().filter(|_| request.belongs_to_primary(self, &**may)) else {
            let timer = self.time_call(Some(&E::SPEC), None);
            let answer = request.run(part, may).await?;
            timer.succeeded();
            audit::report(|| E::made(&answer));
            return Ok(answer);
        };
        if is_named() {
            return Err(Error::OwnedBy(primary.to_owned()));
        }
        self.in_datacenter(primary).ask(&E::SPEC, &request, &self.forwarded(may.secret())).await
    }

    /// Reads this server's state, and registers for the next change of what was read.
    pub(crate) fn look<T>(&self, read: impl FnOnce(&State, &mut ReadSet) -> T) -> (T, Registration) {
        let (state, mut seen) = (self.state(), ReadSet::default());
        (read(&state, &mut seen), self.watch(&seen, &state))
    }

    /// Waits until this server's state has something.
    pub(crate) async fn until<T>(&self, find: impl Fn(&State, &mut ReadSet) -> Option<T>) -> T {
        loop {
            match self.look(&find) {
                (Some(found), _) => return found,
                (None, changes) => changes.touched().await,
            }
        }
    }

    /// Runs a task, and starts it over after each restore. Its argument says whether there has been one.
    pub(crate) async fn across_restores<F: Future<Output = ()>>(&self, task: impl Fn(bool) -> F) {
        let (mut everything, mut was_restored) = (ReadSet::default(), false);
        everything.note(Topic::Everything);
        loop {
            let restore = self.watch(&everything, &self.state());
            tokio::select! {
                biased;
                () = restore.touched() => was_restored |= restore.signal().is_replaced(),
                () = task(was_restored) => return,
            }
        }
    }

    /// Whether the service mesh is on, which is the default.
    #[must_use]
    pub fn connect_enabled(&self) -> bool {
        self.require_connect().is_ok()
    }

    /// Fails if the service mesh is off.
    pub fn require_connect(&self) -> Result<(), Error> {
        Ok(self.state().require_mesh()?)
    }

    /// Whether a read needs no rate limit, no timer and no other server.
    pub(crate) fn reads_plainly(&self) -> bool {
        !self.parts.request_limiter.limits_reads()
            && !self.parts.times_all_calls.load(Ordering::Relaxed)
            && self.remote_primary().is_none()
    }
}
