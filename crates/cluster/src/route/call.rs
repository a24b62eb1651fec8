//! The one loop that every request goes through: rate limits, the owning datacenter, the token, then attempts until
//! the router gives up.
//!
//! Invariants: a server executes a request only with permissions that it has resolved itself. An attempt at another
//! server ends when the router considers that server lost. At a client agent, another server must answer too.
//!
//! Not here: the decisions (`router.rs`), and the feature level, which `Server::write` checks for every command.

use std::future::ready;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use acl::Authorizer;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Either, OptionFuture};
use metrics::counter;
use net::rpc::{Port, Sent, WriteKind};
use server::ReadMode;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::handle::{Caller, Role};
use super::router::{Patience, Plan, Router, Step, Target, View, blames_server};
use super::servers::{Pings, Vetting};
use crate::rpc::{Remote, RpcClient};
use crate::{Error, LocalServer, MethodSpec, Route, Servers};

/// Counts this agent's requests to servers, including the server in this process.
pub(crate) static REQUESTS: LazyLock<metrics::Counter> = LazyLock::new(|| counter!("consul.client.rpc"));

/// How late the answer to a [quiet](Route::quiet) blocking query may be before another server is asked.
const OVERDUE: Duration = Duration::from_secs(3);
const LISTENING_TIMEOUT: Duration = Duration::from_secs(1);
/// A server that thaws may gossip before it answers.
const THAW_WAIT: Duration = Duration::from_secs(1);
const PING_PAUSE: Duration = Duration::from_millis(100);

/// A request, as far as its route is concerned.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub spec: &'static MethodSpec,
    pub may: &'a Arc<dyn Authorizer>,
    pub mode: ReadMode,
    /// How long it may block.
    pub blocks: Duration,
}

impl<'a> Request<'a> {
    pub(crate) fn new(spec: &'static MethodSpec, may: &'a Arc<dyn Authorizer>) -> Self {
        Request { spec, may, mode: ReadMode::Default, blocks: Duration::ZERO }
    }
}

/// Where to make one attempt.
pub(crate) enum Attempt<'a> {
    /// On the server in this process, with these permissions.
    Here(&'a LocalServer, Arc<dyn Authorizer>),
    There(Box<Remote>),
}

impl Attempt<'_> {
    /// For methods that an agent sends only if it cannot answer them itself.
    pub(crate) fn remote(self) -> Result<Box<Remote>, Error> {
        match self {
            Attempt::There(remote) => Ok(remote),
            Attempt::Here(..) => Err(Error::other("this request must be sent to another server")),
        }
    }
}

/// The servers that a call chooses from.
enum Path<'a> {
    Server(&'a LocalServer),
    Client(&'a Servers),
    Datacenter(Arc<crate::route::servers::Datacenter>),
}

impl Route {
    /// Counts a request against the rate limits that apply to its caller, or refuses it. A stream calls this once.
    pub fn admit(&self, spec: &'static MethodSpec) -> Result<(), Error> {
        match self.caller {
            Caller::Task => return Ok(()),
            Caller::Peer => {}
            Caller::Agent => {
                self.client.limiter.admit()?;
                REQUESTS.increment(1);
            }
        }
        self.own_server().map_or(Ok(()), |server| server.admit(spec))
    }

    /// Makes attempts until one succeeds or the router gives up.
    ///
    /// It is not `async`, because each parked query would then hold a second copy of the arguments.
    pub(crate) fn call<'a, T, F>(
        &'a self,
        request: Request<'_>,
        attempt: impl FnMut(Attempt<'a>) -> F,
    ) -> impl Future<Output = Result<T, Error>>
    where
        F: Future<Output = Result<T, Error>>,
    {
        match self.admit(request.spec) {
            Ok(()) => Either::Left(self.call_admitted(request, attempt)),
            Err(error) => Either::Right(ready(Err(error))),
        }
    }

    /// Like `call`, for a request that [`Route::admit`] has counted.
    pub(crate) async fn call_admitted<'a, T, F>(
        &'a self,
        request: Request<'_>,
        mut attempt: impl FnMut(Attempt<'a>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (path, may) = self.path(request)?;
        let (mut router, began) = (Router::new(self.plan(request)), Instant::now());
        if let Path::Client(servers) = &path
            && router.prefers_leader()
        {
            servers.count_leader_call();
        }
        loop {
            let (target, result) = match (path.view(|view| router.next(view, began.elapsed(), rand::random)), &path) {
                (Step::Try(Target::Here), Path::Server(server)) => match server.decide(&may).await {
                    Ok(may) => (Target::Here, attempt(Attempt::Here(server, may)).await),
                    Err(error) => (Target::Here, Err(error)),
                },
                (Step::Try(Target::Here), _) => unreachable!("only the view of a server has a local target"),
                (Step::Try(Target::There(address)), _) => {
                    let (mut client, vetting) = path.client(self, address);
                    let kind = if self.is_urgent { WriteKind::Resent } else { WriteKind::Single };
                    let sent = (!request.spec.is_repeatable).then(|| client.pool.track_sending(kind));
                    let remote = Remote { client, address, may: Arc::clone(&may) };
                    // Boxed, so that a parked query holds the attempt once, and only if it is remote.
                    let attempt = Box::pin(attempt(Attempt::There(Box::new(remote))));
                    let sending = path.send(&router, address, self, vetting, sent, attempt);
                    (Target::There(address), Box::pin(sending).await)
                }
                (Step::Wait(pause), _) => {
                    Box::pin(path.wait(pause)).await;
                    continue;
                }
                (Step::Fail(error), _) => {
                    if matches!(path, Path::Client(_)) {
                        counter!("consul.client.rpc.failed").increment(1);
                    }
                    self.note_end(request, Some(&error));
                    return Err(error);
                }
            };
            match result {
                Ok(answer) => {
                    self.note_end(request, None);
                    return Ok(answer);
                }
                Err(error) => router.failed(target, error, began.elapsed()),
            }
        }
    }

    fn note_end(&self, request: Request<'_>, error: Option<&Error>) {
        if let Role::Client { listener: Some(listener), .. } = &self.role {
            listener(request, error);
        }
    }

    fn plan(&self, Request { spec, mode, blocks, .. }: Request<'_>) -> Plan {
        let patience = match self.caller {
            _ if self.is_prompt => Patience::None,
            Caller::Peer => Patience::Forwarded,
            Caller::Agent | Caller::Task => Patience::Full,
        };
        let (needs_leader, is_repeatable) = (spec.needs_leader(mode), spec.is_repeatable);
        Plan { needs_leader, is_repeatable, hold: self.client.hold, blocks, patience }
    }

    /// The servers of a client agent, if its calls leave a lost server only for one that answers. Prompt and urgent
    /// callers have a fallback. That of a token lookup is a refusal, so it is worth the wait.
    fn staying(&self) -> Option<&Servers> {
        let has_fallback = self.is_urgent || self.is_prompt && !self.is_token_lookup;
        self.servers().filter(|_| !has_fallback)
    }

    /// The server in this process, if it relays this method to Consul now.
    pub(crate) fn relay_for(&self, spec: &MethodSpec) -> Option<&LocalServer> {
        self.own_server().filter(|server| spec.is_relayed && server.relays())
    }

    /// The servers for this request, and the token that they get.
    fn path(&self, request: Request<'_>) -> Result<(Path<'_>, Arc<dyn Authorizer>), Error> {
        let may = Arc::clone(request.may);
        if let Some(server) = self.relay_for(request.spec) {
            // Any Consul server passes a request on to the datacenter that owns it.
            let is_local = self.server().is_some() && server.owner_of(request.spec).is_none();
            let servers = server.relay_servers(self.caller, is_local && request.spec.needs_leader(request.mode));
            return Ok((servers.map_or(Path::Server(server), Path::Client), may));
        }
        let (server, datacenter, may) = match &self.role {
            Role::Client { servers, .. } => return Ok((Path::Client(servers), may)),
            Role::Server(server) => match server.owner_of(request.spec) {
                None => return Ok((Path::Server(server), may)),
                Some(primary) => (server, primary, server.forwarded(may.secret())),
            },
            Role::OtherDatacenter(server) => (server, self.datacenter(), may),
        };
        Ok((Path::Datacenter(server.datacenters().get(datacenter).ok_or(Error::NoPath)?), may))
    }
}

impl Path<'_> {
    fn view<T>(&self, look: impl FnOnce(View<'_>) -> T) -> T {
        match self {
            Path::Server(server) => look(server.view()),
            Path::Client(servers) => servers.with(|servers| look(View::Client(servers))),
            Path::Datacenter(datacenter) => datacenter.servers.with(|servers| look(View::Datacenter(servers))),
        }
    }

    /// The client for an attempt at this server, and what that attempt must wait for.
    fn client(&self, route: &Route, address: SocketAddr) -> (RpcClient, Option<Vetting>) {
        let mut client = route.client.clone();
        let vetting = match self {
            Path::Datacenter(datacenter) => return (datacenter.client.clone(), None),
            Path::Client(servers) => servers.vetter().guard(&mut client, address, || servers.expected()),
            Path::Server(server) if server.relays() => None,
            Path::Server(server) => server.parts.vetter.guard(&mut client, address, || server.expected()),
        };
        (client, vetting)
    }

    /// A server goes on as soon as it learns of a leader.
    async fn wait(&self, pause: Duration) {
        let Path::Server(server) = self else { return sleep(pause).await };
        let hearsay = &server.parts.hearsay;
        if server.leader().is_none() && server.stage().is_none() {
            hearsay.ask(server.client(), &server.config().address, || server.expected());
        }

        let before = server.view();
        let has_changed = || server.view() != before;
        tokio::select! {
            () = until(server.position(), has_changed) => {}
            () = until(hearsay.changes(), has_changed) => {}
            () = sleep(pause) => {}
        }
    }

    /// Runs an attempt at another server, and reports a failure to that server's list.
    async fn send<T>(
        &self,
        router: &Router,
        address: SocketAddr,
        route: &Route,
        vetting: Option<Vetting>,
        sent: Option<Sent>,
        attempt: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        if let Path::Datacenter(datacenter) = self {
            counter!("consul.rpc.cross-dc", "datacenter" => datacenter.client.datacenter.to_string()).increment(1);
        }

        let own = if let Path::Client(servers) = self { Some(*servers) } else { None };
        let doubts = self.pings().filter(|pings| sent.is_some() && pings.doubts(&route.client, address));
        let vetted = async {
            if router.is_late() && Box::pin(route.leader_named_by(address)).await.is_some_and(|name| name.is_empty()) {
                return Err(Error::NoLeader);
            }
            if let Some(servers) = own.filter(|_| router.suspects_firewall())
                && Box::pin(servers.port_of(&route.client, address)).await == Port::Silent
            {
                return Err(silent(address));
            }
            if let Some(pings) = doubts {
                Box::pin(self.hold_write(pings, router, address, route)).await?;
            }
            if let Some(vetting) = vetting {
                vetting.await?;
            }
            attempt.await
        };
        let watched = own.filter(|_| route.is_urgent);
        let silence = watched.map(|servers| servers.until_silent(&route.client, address));

        let deposed = self.deposed(router, address, route);

        let given_up = async {
            tokio::select! {
                () = self.lost(router, address, route) => {}
                Some(()) = OptionFuture::from(silence) => {}
                Some(()) = OptionFuture::from(deposed) => {}
            }

            let may_arrive_late = route.is_urgent && sent.as_ref().is_some_and(Sent::may_have_happened);
            // Giving it up resets the session, on which other calls may stay.
            if let Some(servers) = own.filter(|_| may_arrive_late) {
                Box::pin(until_reset_is_useful(servers, &route.client, address)).await;
            }
            if may_arrive_late && route.client.versions.lacks_fence(address) {
                Box::pin(until_closed(&route.client, address)).await;
            }
        };

        let result = tokio::select! {
            biased;
            result = vetted => Some(result),
            () = given_up => None,
        };
        let result = result.unwrap_or_else(|| match sent {
            Some(sent) if !sent.may_have_happened() => Err(silent(address)),
            _ => Err(Error::abandoned()),
        });
        match (self, result.as_ref().err().filter(|error| blames_server(error))) {
            (Path::Client(servers), Some(_)) => servers.failed(address),
            (Path::Datacenter(datacenter), Some(error)) => datacenter.failed(address, error),
            _ => {}
        }
        result
    }

    fn pings(&self) -> Option<&Pings> {
        match self {
            Path::Client(servers) => Some(servers.pings()),
            Path::Server(server) => Some(&server.parts.pings),
            Path::Datacenter(_) => None,
        }
    }

    /// A write that is sent to a silent server may fail with an unknown outcome. One that waits here can still move.
    async fn hold_write(
        &self,
        pings: &Pings,
        router: &Router,
        address: SocketAddr,
        route: &Route,
    ) -> Result<(), Error> {
        // The keep-alive ends a silent session.
        let may_thaw = || route.staying().is_some() && route.client.pool.silence(address).is_some();
        let pinging = async {
            while !pings.ping(&route.client, address).await {
                if !may_thaw() {
                    return false;
                }
                sleep(PING_PAUSE).await;
            }
            true
        };

        let answers = tokio::select! {
            answers = pinging => answers,
            () = self.until_lost(router, address, route) => false,
        };
        if answers { Ok(()) } else { Err(silent(address)) }
    }

    /// Ends when this server is silent, and another one has become the leader. `None` if [`Path::lost`] is enough.
    fn deposed<'a>(&'a self, router: &'a Router, address: SocketAddr, route: &'a Route) -> Option<BoxFuture<'a, ()>> {
        let Plan { blocks, is_repeatable, .. } = router.plan();
        match self {
            Path::Client(servers) if blocks.is_zero() => Some(servers.until_deposed(&route.client, address)),
            Path::Server(server) if !is_repeatable && !server.relays() => {
                let replaced = until(server.position(), move || router.is_lost(server.view(), address));
                Some(server.parts.pings.until_silent(&route.client, address, replaced).boxed())
            }
            _ => None,
        }
    }

    /// Returns when the attempt at this server is to be abandoned.
    async fn lost(&self, router: &Router, address: SocketAddr, route: &Route) {
        if !router.least_wait().is_zero() {
            Box::pin(sleep(router.least_wait())).await;
        }
        self.until_lost(router, address, route).await;
    }

    async fn until_lost(&self, router: &Router, address: SocketAddr, route: &Route) {
        let expected = if route.is_quiet { router.longest_block() } else { Duration::ZERO };
        let is_lost = || self.view(|view| router.is_lost(view, address));
        match self {
            Path::Server(server) => tokio::select! {
                () = until(server.position(), is_lost) => {}
                () = Box::pin(until(server.relay_leader_changes(), is_lost)) => {}
            },
            Path::Client(servers) => loop {
                until(servers.changes(), is_lost).await;
                if route.staying().is_none() || Box::pin(must_leave(servers, router, address, &route.client)).await {
                    return;
                }
            },
            Path::Datacenter(datacenter) => tokio::select! {
                () = until(datacenter.servers.changes(), is_lost) => {}
                () = Box::pin(self.overdue(router, address, expected)), if !expected.is_zero() => {}
                never = Box::pin(datacenter.probe_while_waiting(expected)) => match never {},
            },
        }
    }

    /// Returns when a blocking query is late and another server could answer it. A server that is cut off from its
    /// leader answers probes, but not the queries that it has forwarded.
    async fn overdue(&self, router: &Router, address: SocketAddr, expected: Duration) {
        sleep(expected + OVERDUE).await;
        if !self.view(|view| router.has_alternative(view, address)) {
            std::future::pending().await
        }
    }
}

/// Waits at a lost server. Returns `false` if that one is back.
async fn must_leave(servers: &Servers, router: &Router, address: SocketAddr, client: &RpcClient) -> bool {
    let is_back = || servers.with(|servers| !router.is_lost(View::Client(servers), address));
    let out_of_reach = router.grace().map(|grace| servers.until_out_of_reach(client, address, grace));

    tokio::select! {
        () = until(servers.changes(), is_back) => false,
        () = servers.until_other_answers(client, address) => true,
        Some(()) = OptionFuture::from(out_of_reach) => true,
    }
}

/// Returns when this server is known, or another one answers. One that has just returned gets time to answer first.
async fn until_reset_is_useful(servers: &Servers, client: &RpcClient, address: SocketAddr) {
    let is_known = || servers.addresses(|_| true).contains(&address);
    if is_known() {
        return;
    }

    tokio::select! {
        () = until(servers.changes(), is_known) => sleep(THAW_WAIT).await,
        () = servers.until_other_answers(client, address) => {}
    }
}

/// A server whose port takes connections may hold a write, and apply it after a newer one. So its caller keeps waiting,
/// until the call times out at the latest. Behind a firewall, the reset of the connection withdraws the write.
async fn until_closed(client: &RpcClient, server: SocketAddr) {
    let mut pause = LISTENING_TIMEOUT;
    while client.pool.port_of(server, LISTENING_TIMEOUT).await == Port::Open {
        sleep(pause).await;
        pause = pause.saturating_mul(2);
    }
}

fn silent(server: SocketAddr) -> Error {
    Error::Unreachable(format!("{server} does not answer"))
}

/// Returns when a condition is true. It is checked again after each of the `changes`.
async fn until<T>(mut changes: watch::Receiver<T>, condition: impl Fn() -> bool) {
    while !condition() && changes.changed().await.is_ok() {}
}
