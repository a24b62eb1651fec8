//! The one loop that every request goes through: rate limits, the owning datacenter, the token, then attempts until
//! the router gives up.
//!
//! Invariants: a server executes a request only with permissions that it has resolved itself.
//!
//! Not here: the decisions (`router.rs`), when to abandon an attempt (`sending.rs`), and the feature level, which
//! `Server::write` checks for every command.

use std::future::ready;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use acl::Authorizer;
use futures_util::future::Either;
use metrics::counter;
use net::rpc::WriteKind;
use server::ReadMode;
use tokio::time::Instant;

use super::handle::{Caller, Role};
use super::path::Path;
use super::receipt::leader::CURRENT;
use super::router::{Patience, Plan, Router, Step, Target};
use super::sending::Sending;
use crate::rpc::Remote;
use crate::rpc::receipt::Identity;
use crate::{Error, LocalServer, MethodSpec, Route};

/// Counts this agent's requests to servers, including the server in this process.
pub(crate) static REQUESTS: LazyLock<metrics::Counter> = LazyLock::new(|| counter!("consul.client.rpc"));

/// A request, as far as its route is concerned.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub spec: &'static MethodSpec,
    pub may: &'a Arc<dyn Authorizer>,
    pub mode: ReadMode,
    /// How long it may block.
    pub blocks: Duration,
    /// Set if another agent has named this write.
    pub identity: Option<&'a Arc<Identity>>,
    /// Whether this agent names it.
    pub is_origin: bool,
}

impl<'a> Request<'a> {
    pub(crate) fn new(spec: &'static MethodSpec, may: &'a Arc<dyn Authorizer>) -> Self {
        Request {
            spec,
            may,
            mode: ReadMode::Default,
            blocks: Duration::ZERO,
            identity: None,
            is_origin: spec.has_receipt,
        }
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
        let mut named = match request.is_origin.then(|| self.name_write(request.spec)).flatten() {
            Some(naming) => naming.await?,
            None => None,
        };

        loop {
            let identity = named.as_ref().map(|write| &write.identity).or(request.identity);
            let error = match self.try_servers(&request, identity, &mut attempt).await {
                Ok(answer) => {
                    self.note_end(request, None);
                    return Ok(answer);
                }
                Err(error) => error,
            };

            let next = match named {
                Some(write) => self.repeat_write(write, error).await,
                None => Err(error),
            };
            named = next.inspect_err(|error| self.note_end(request, Some(error)))?;
        }
    }

    /// Follows one router. That stops once a write may have been executed.
    async fn try_servers<'a, T, F>(
        &'a self,
        request: &Request<'_>,
        identity: Option<&Arc<Identity>>,
        attempt: &mut impl FnMut(Attempt<'a>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (path, may) = self.path(*request, identity.map(|identity| &*identity.datacenter))?;
        let mut router = Router::new(self.plan(*request, identity.is_some()));
        let began = Instant::now();
        if let Path::Client(servers) = &path
            && router.prefers_leader()
        {
            servers.count_leader_call();
        }

        loop {
            let (target, result) = match (path.view(|view| router.next(view, began.elapsed(), rand::random)), &path) {
                (Step::Try(Target::Here), Path::Server(server)) => {
                    let admitted = match identity {
                        Some(identity) => server.look_up(identity, request.spec, &may).await,
                        None => server.decide(&may).await.map(|may| (None, may)),
                    };
                    let result = match admitted {
                        Ok((lookup, may)) => CURRENT.scope(lookup, attempt(Attempt::Here(server, may))).await,
                        Err(error) => Err(error),
                    };
                    (Target::Here, result)
                }
                (Step::Try(Target::Here), _) => unreachable!("only the view of a server has a local target"),
                (Step::Try(Target::There(address)), _) => {
                    let (mut client, vetting) = path.client(self, address);
                    let kind = if self.is_urgent { WriteKind::Resent } else { WriteKind::Single };
                    let sent = (!request.spec.is_repeatable).then(|| client.pool.track_sending(kind));
                    let remote = Remote { client, address, may: Arc::clone(&may), identity: identity.cloned() };

                    // Boxed, so that a parked query holds the attempt once, and only if it is remote.
                    let attempt = Box::pin(attempt(Attempt::There(Box::new(remote))));
                    let sending = Sending { route: self, path: &path, router: &router, address, sent };
                    let Some(result) = Box::pin(sending.run(vetting, attempt)).await else {
                        router.moved();
                        continue;
                    };
                    (Target::There(address), result)
                }
                (Step::Wait(pause), _) => {
                    Box::pin(path.wait(pause)).await;
                    continue;
                }
                (Step::Fail(error), _) => {
                    let is_leaderless = error == Error::NoLeader;
                    if is_leaderless && Box::pin(path.may_hold_longer(&self.client, &mut router, began)).await {
                        continue;
                    }
                    return Err(error);
                }
            };
            match result {
                Ok(answer) => return Ok(answer),
                Err(error) => {
                    let error = if self.is_client_at_home() { error.within_datacenter() } else { error };
                    router.failed(target, error, began.elapsed());
                }
            }
        }
    }

    fn note_end(&self, request: Request<'_>, error: Option<&Error>) {
        let Role::Client { listener, .. } = &self.role else { return };
        if error.is_some() {
            counter!("consul.client.rpc.failed").increment(1);
        }
        if let Some(listener) = listener {
            listener(request, error);
        }
    }

    fn plan(&self, Request { spec, mode, blocks, .. }: Request<'_>, has_identity: bool) -> Plan {
        let patience = match self.caller {
            _ if self.is_prompt => Patience::None,
            Caller::Peer => Patience::Forwarded,
            Caller::Agent | Caller::Task => Patience::Full,
        };
        let (needs_leader, is_repeatable) = (spec.needs_leader(mode), spec.is_repeatable);
        Plan { needs_leader, is_repeatable, has_identity, hold: self.client.hold, blocks, patience }
    }

    /// The server in this process, if it relays this method to Consul now.
    pub(crate) fn relay_for(&self, spec: &MethodSpec) -> Option<&LocalServer> {
        self.own_server().filter(|server| spec.is_relayed && server.relays())
    }
}
