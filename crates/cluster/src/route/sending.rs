//! Runs one attempt at another server, and abandons it if waiting has no use.
//!
//! Invariants: an attempt ends when the router considers its server lost. At a client agent, another server must answer
//! too. An attempt that was abandoned says whether it may have been sent.

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, OptionFuture};
use metrics::counter;
use net::rpc::{Port, Sent};
use tokio::time::{Instant, sleep, sleep_until};

use super::path::{Path, until};
use super::router::{Plan, Router, View, blames_server};
use super::servers::{Pings, Vetting};
use crate::rpc::RpcClient;
use crate::{Error, Route, Servers};

/// How late the answer to a [quiet](Route::quiet) blocking query may be before another server is asked.
const OVERDUE: Duration = Duration::from_secs(3);
const LISTENING_TIMEOUT: Duration = Duration::from_secs(1);
/// A server that thaws may gossip before it answers.
const THAW_WAIT: Duration = Duration::from_secs(1);
/// A leader without power is usually replaced sooner. One behind a firewall hands over later, and may still get a write.
const HANDOVER: Duration = Duration::from_secs(3);
const PING_PAUSE: Duration = Duration::from_millis(100);

/// An attempt at the server with this address.
pub(super) struct Sending<'a> {
    pub route: &'a Route,
    pub path: &'a Path<'a>,
    pub router: &'a Router,
    pub address: SocketAddr,
}

impl<'a> Sending<'a> {
    /// Reports a failure to the server's list. Only a call that must not be repeated has `sent`.
    pub(super) async fn run<T>(
        &self,
        vetting: Option<Vetting>,
        sent: Option<Sent>,
        attempt: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        if let Path::Datacenter(datacenter) = self.path {
            counter!("consul.rpc.cross-dc", "datacenter" => datacenter.client.datacenter.to_string()).increment(1);
        }

        let began = Instant::now();
        let vetted = async {
            self.vet(vetting, sent.is_some()).await?;
            attempt.await
        };
        let is_unsent = || sent.as_ref().map(|sent| !sent.may_have_happened());

        let result = tokio::select! {
            biased;
            result = vetted => result,
            Some(()) = OptionFuture::from(self.blocked()) => Err(self.failure(is_unsent().unwrap_or(true))),
            () = self.given_up(sent.as_ref(), began) => Err(self.failure(is_unsent().unwrap_or(false))),
        };

        match (self.path, result.as_ref().err().filter(|error| blames_server(error))) {
            (Path::Client(servers), Some(_)) => servers.failed(self.address),
            (Path::Client(servers), None) if sent.is_some() && result.is_ok() => {
                servers.note_write(self.address, began)
            }
            (Path::Datacenter(datacenter), Some(error)) => datacenter.failed(self.address, error),
            _ => {}
        }
        result
    }

    fn failure(&self, is_unsent: bool) -> Error {
        if is_unsent { silent(self.address) } else { Error::abandoned() }
    }

    /// The servers of this client agent.
    fn servers(&self) -> Option<&'a Servers> {
        if let Path::Client(servers) = self.path { Some(servers) } else { None }
    }

    /// Prompt and urgent callers have a fallback. That of a token lookup is a refusal, so it does not count.
    fn has_fallback(&self) -> bool {
        self.route.is_urgent || self.route.is_prompt && !self.route.is_token_lookup
    }

    /// Whether this call leaves a lost server only for one that answers.
    fn stays(&self) -> bool {
        self.route.servers().is_some() && !self.has_fallback()
    }

    /// Fails if this server should not get the call.
    async fn vet(&self, mut vetting: Option<Vetting>, is_write: bool) -> Result<(), Error> {
        let Sending { route, router, address, .. } = *self;
        let doubts = self.pings().filter(|pings| is_write && pings.doubts(&route.client, address));

        if router.is_late() && Box::pin(route.leader_named_by(address)).await.is_some_and(|name| name.is_empty()) {
            return Err(Error::NoLeader);
        }
        if let Some(pings) = doubts {
            Box::pin(self.hold_write(pings)).await?;
            // The session may be a new one by now.
            (_, vetting) = self.path.client(route, address);
        }
        OptionFuture::from(vetting).await.unwrap_or(Ok(()))
    }

    fn pings(&self) -> Option<&'a Pings> {
        match self.path {
            Path::Client(servers) => Some(servers.pings()),
            Path::Server(server) => Some(&server.parts.pings),
            Path::Datacenter(_) => None,
        }
    }

    /// A write that is sent to a silent server may fail with an unknown outcome. One that waits here can still move.
    async fn hold_write(&self, pings: &Pings) -> Result<(), Error> {
        let Sending { route, address, .. } = *self;
        // The keep-alive ends a silent session.
        let may_thaw = || self.stays() && route.client.pool.silence(address).is_some();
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
            () = self.until_lost() => false,
        };
        if answers { Ok(()) } else { Err(silent(address)) }
    }

    /// Ends when a new connection to this server is hopeless. `None` if the attempt needs none.
    fn blocked(&self) -> Option<BoxFuture<'a, ()>> {
        let Sending { route, router, address, .. } = *self;
        let servers = self.servers().filter(|_| route.client.pool.silence(address).is_none())?;
        Some(servers.until_blocked(&route.client, address, router.dial_patience()).boxed())
    }

    /// Returns when the attempt is to be abandoned. A write that was sent may stay although its server is doubted.
    async fn given_up(&self, sent: Option<&Sent>, began: Instant) {
        let Sending { route, router, address, .. } = *self;
        let pings = self.pings().filter(|_| sent.is_some() && !self.has_fallback());
        let dropping = pings.map(|pings| Box::pin(pings.until_dropping(&route.client, address)));

        let mut doubted = pin!(self.doubted());
        let was_dropping = tokio::select! {
            () = &mut doubted => false,
            Some(()) = OptionFuture::from(dropping) => true,
        };
        if was_dropping {
            doubted.await;
        }

        if !sent.is_some_and(Sent::may_have_happened) {
            return;
        }
        if let Some(pings) = pings.filter(|_| was_dropping) {
            if began.elapsed() >= HANDOVER {
                Box::pin(sleep_until(began + router.least_wait())).await;
            }
            if Box::pin(pings.takes_connections(&route.client, address)).await {
                // The block has ended. The kernel will repeat the write, or end the connection.
                return pending().await;
            }
        }

        // Giving it up resets the session, on which other calls may stay.
        if let Some(servers) = self.servers().filter(|_| route.is_urgent) {
            Box::pin(until_reset_is_useful(servers, &route.client, address)).await;
        }
        if route.is_urgent && route.client.versions.lacks_fence(address) {
            Box::pin(until_closed(&route.client, address)).await;
        }
    }

    /// Returns when this server seems lost, silent or deposed.
    async fn doubted(&self) {
        let Sending { route, router, address, .. } = *self;
        let watched = self.servers().filter(|_| route.is_urgent);
        let silence = watched.map(|servers| servers.until_silent(&route.client, address));
        let lost = async {
            if !router.least_wait().is_zero() {
                Box::pin(sleep(router.least_wait())).await;
            }
            self.until_lost().await;
        };

        tokio::select! {
            () = lost => {}
            Some(()) = OptionFuture::from(silence) => {}
            Some(()) = OptionFuture::from(self.deposed()) => {}
            Some(never) = OptionFuture::from(self.reconnecting()) => match never {},
        }
    }

    /// On a server: keeps other calls out of this one's session if that is stuck.
    fn reconnecting(&self) -> Option<BoxFuture<'a, Infallible>> {
        let Sending { route, path, router, address } = *self;
        let Path::Server(server) = path else { return None };

        let should_be_quick = router.plan().blocks.is_zero();
        should_be_quick.then(|| server.parts.pings.replace_stuck_session(&route.client, address).boxed())
    }

    /// Ends when this server is silent, and another one has become the leader. `None` if [`Sending::until_lost`] is enough.
    fn deposed(&self) -> Option<BoxFuture<'a, ()>> {
        let Sending { route, path, router, address } = *self;
        let Plan { blocks, is_repeatable, .. } = router.plan();

        match path {
            Path::Client(servers) if blocks.is_zero() => Some(servers.until_deposed(&route.client, address)),
            Path::Server(server) if !is_repeatable && !server.relays() => {
                let replaced = until(server.position(), move || router.is_lost(server.view(), address));
                Some(server.parts.pings.until_silent(&route.client, address, replaced).boxed())
            }
            _ => None,
        }
    }

    async fn until_lost(&self) {
        let expected = if self.route.is_quiet { self.router.longest_block() } else { Duration::ZERO };
        let is_lost = || self.path.view(|view| self.router.is_lost(view, self.address));

        match self.path {
            Path::Server(server) => tokio::select! {
                () = until(server.position(), is_lost) => {}
                () = Box::pin(until(server.relay_leader_changes(), is_lost)) => {}
            },
            Path::Client(servers) => loop {
                until(servers.changes(), is_lost).await;
                if !self.stays() || Box::pin(self.must_leave(servers)).await {
                    return;
                }
            },
            Path::Datacenter(datacenter) => tokio::select! {
                () = until(datacenter.servers.changes(), is_lost) => {}
                () = Box::pin(self.overdue(expected)), if !expected.is_zero() => {}
                never = Box::pin(datacenter.probe_while_waiting(expected)) => match never {},
            },
        }
    }

    /// Waits at a lost server. Returns `false` if that one is back.
    async fn must_leave(&self, servers: &Servers) -> bool {
        let Sending { route, router, address, .. } = *self;
        let is_back = || servers.with(|servers| !router.is_lost(View::Client(servers), address));
        let out_of_reach = router.grace().map(|grace| servers.until_out_of_reach(&route.client, address, grace));

        tokio::select! {
            () = until(servers.changes(), is_back) => false,
            () = servers.until_other_answers(&route.client, address) => true,
            Some(()) = OptionFuture::from(out_of_reach) => true,
        }
    }

    /// Returns when a blocking query is late and another server could answer it. A server that is cut off from its
    /// leader answers probes, but not the queries that it has forwarded.
    async fn overdue(&self, expected: Duration) {
        sleep(expected + OVERDUE).await;
        if !self.path.view(|view| self.router.has_alternative(view, self.address)) {
            pending().await
        }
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
