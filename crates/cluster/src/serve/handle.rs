//! The entrance for this agent: its HTTP and DNS servers, and its own tasks.
//!
//! Not here: queries (`read.rs`), and the requests that need only the [`Route`].

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, ForwardedToken, Secret};
use answers::{Answers, Input};
use server::{QueryMeta, ReadMode};

use crate::route::call::{Attempt, Request};
use crate::route::endpoint::Endpoint;
use crate::route::handle::{Caller, Listener};
use crate::rpc::limits::CallLimits;
use crate::rpc::{self, RpcClient};
use crate::tokens::lookup::TokenCache;
use crate::{ClientAnswers, Error, Features, Offline, Route, Servers};

/// An agent's route, with what the agent can answer itself.
#[derive(Clone)]
pub struct Cluster {
    pub(super) route: Route,
    side: Side,
}

#[derive(Clone)]
enum Side {
    Server(Arc<Features>),
    Client { tokens: TokenCache, answers: Arc<ClientAnswers> },
}

impl Deref for Cluster {
    type Target = Route;

    fn deref(&self) -> &Route {
        &self.route
    }
}

impl Cluster {
    /// The handle of an agent that is a server.
    #[must_use]
    pub fn local(features: &Arc<Features>) -> Self {
        Cluster::on_server(features, features.server.route_for(Caller::Agent))
    }

    pub(super) fn on_server(features: &Arc<Features>, route: Route) -> Self {
        Cluster { route, side: Side::Server(Arc::clone(features)) }
    }

    /// The handle of a client agent.
    #[must_use]
    pub fn remote(client: RpcClient, servers: Servers, tokens: TokenCache, offline: Offline) -> Self {
        let answers = ClientAnswers::new(Route::remote(client.clone(), servers.clone(), None), tokens.clone(), offline);
        let listening = Arc::clone(&answers);
        let listener: Listener = Arc::new(move |request, error| listening.note_end(request, error));

        let route = Route::remote(client, servers, (offline != Offline::Never).then_some(listener));
        Cluster { route, side: Side::Client { tokens, answers } }
    }

    /// A handle for the given datacenter. An unknown datacenter is only detected when a request is made.
    #[must_use]
    pub fn of_datacenter(&self, datacenter: &str) -> Self {
        self.along(self.route.of_datacenter(datacenter))
    }

    /// A handle for another datacenter, and an authorizer that forwards the token. The servers there check it.
    #[must_use]
    pub fn forward_to(&self, datacenter: &str, token: &Secret) -> (Self, Arc<dyn Authorizer>) {
        let (route, may) = self.route.forward_to(datacenter, token);
        (self.along(route), may)
    }

    fn along(&self, route: Route) -> Self {
        Cluster { route, side: self.side.clone() }
    }

    /// A handle whose calls fail quickly, for callers that can continue without a result.
    #[must_use]
    pub fn prompt(self) -> Self {
        Cluster { route: self.route.prompt(), ..self }
    }

    /// A handle for anti-entropy. Its reads share no call, and a write that it drops is withdrawn from a silent connection.
    #[must_use]
    pub fn urgent(self) -> Self {
        Cluster { route: Route { is_urgent: true, ..self.route }, ..self }
    }

    /// A handle for the further calls of a stream that [`Route::admit`] has counted.
    #[must_use]
    pub fn admitted(self) -> Self {
        Cluster { route: self.route.admitted(), ..self }
    }

    /// The features of the server in this process, whichever datacenter requests are for.
    #[must_use]
    pub fn features(&self) -> Option<&Arc<Features>> {
        match &self.side {
            Side::Server(features) => Some(features),
            Side::Client { .. } => None,
        }
    }

    /// For an attempt that the route has sent to this process.
    pub(super) fn own_features(&self) -> &Features {
        self.features().expect("only a server makes attempts here")
    }

    /// The tokens of a client agent.
    pub(super) fn tokens(&self) -> Option<&TokenCache> {
        match &self.side {
            Side::Client { tokens, .. } => Some(tokens),
            Side::Server(_) => None,
        }
    }

    /// The cache of a client agent, whichever datacenter requests are for.
    pub(super) fn cache(&self) -> Option<&Arc<ClientAnswers>> {
        match &self.side {
            Side::Client { answers, .. } => Some(answers),
            Side::Server(_) => None,
        }
    }

    /// The answers of a client agent, if requests are for its own datacenter.
    #[must_use]
    pub fn client_answers(&self) -> Option<&Arc<ClientAnswers>> {
        self.cache().filter(|_| self.route.is_client_at_home())
    }

    /// The same, unless this agent does not answer without servers.
    #[must_use]
    pub fn offline_answers(&self) -> Option<&Arc<ClientAnswers>> {
        self.client_answers().filter(|answers| answers.offline != Offline::Never)
    }

    /// Whether this client agent has found that it reaches no leader.
    #[must_use]
    pub fn is_in_outage(&self) -> bool {
        self.offline_answers().is_some_and(|answers| answers.look(Answers::is_down))
    }

    /// The authorizer for cluster requests with this token. A server resolves the token. A client agent forwards it,
    /// and so does a follower that does not know the token yet.
    pub async fn on_behalf_of(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        if let Some(server) = self.answering_server() {
            server.fetch_token(token).await;
        }
        self.with_own_token(token)
    }

    /// Like `on_behalf_of`, but never asks the primary datacenter. The agent does that regularly for its own tokens.
    pub fn with_own_token(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        if let Some(tokens) = self.tokens() {
            return Ok(tokens.carrier(token));
        }

        let undecided = || Arc::new(ForwardedToken::undecided(token.clone()));
        match self.server() {
            Some(server) if server.relays() && server.acls_enabled() => Ok(undecided()),
            Some(server) => match server.authorizer(token.expose()) {
                Err(server::Error::Refused(_)) if !server.is_leader() => Ok(undecided()),
                known => Ok(known?),
            },
            None => Ok(Arc::new(ForwardedToken::granting(token.clone()))),
        }
    }

    /// Resolves a token, fetching it if necessary. Used for permission checks that this agent makes itself.
    pub async fn authorizer(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        match (self.server(), self.tokens()) {
            (Some(server), _) => server.resolve(token).await,
            (None, Some(tokens)) => Box::pin(tokens.authorizer(&self.route, token)).await,
            (None, None) => self.with_own_token(token),
        }
    }

    /// Call it when the token's permissions have changed, so that a client agent does not wait for `acl.token_ttl`.
    pub fn expire_cached_token(&self, token: &Secret) {
        if let Some(tokens) = self.tokens() {
            tokens.expire(token);
        }
    }

    /// Whether ACLs are on at this agent.
    #[must_use]
    pub fn acls_enabled(&self) -> bool {
        self.server().is_some_and(|server| server.acls_enabled()) || self.tokens().is_some_and(TokenCache::enabled)
    }

    /// Whether this client agent has answers that it would give while no server does.
    #[must_use]
    pub fn answers_without_servers(&self) -> bool {
        let Side::Client { tokens, .. } = &self.side else { return false };
        self.offline_answers().is_some_and(|answers| answers.look(Answers::has_answers)) && !tokens.denies_while_down()
    }

    /// The sizes of the parts of this agent that grow with use, each up to its limit.
    #[must_use]
    pub fn memory_by_part(&self) -> Vec<(&'static str, usize)> {
        match &self.side {
            Side::Server(features) => {
                let mut parts = features.server.memory_by_part().to_vec();
                parts.push(("large_responses", features.views.bytes()));
                parts
            }
            Side::Client { tokens, answers } => {
                vec![("responses", answers.look(Answers::bytes).into_iter().sum()), ("tokens", tokens.bytes())]
            }
        }
    }

    pub fn set_call_limits(&self, limits: CallLimits) {
        if let Some(answers) = self.client_answers() {
            let interval = |per_second: f64| Duration::from_secs_f64(per_second.recip().clamp(1e-9, 1e9));
            answers.handle(Input::RefreshRate(
                limits.cache_refresh.map(|rate| (interval(rate.per_second), rate.burst as u32)),
            ));
        }
        self.client.limiter.configure(limits);
    }

    /// Keeps a client agent on a server that responds, and spreads agents over the servers. `members` returns the size
    /// of the gossip pool. Run it in a task that can be stopped.
    pub async fn tend_servers(&self, members: impl Fn() -> usize) {
        if let Some((servers, answers)) = self.servers().zip(self.client_answers()) {
            tokio::join!(servers.tend(&self.client, &members), answers.follow_servers(servers, &members));
        }
    }

    /// Runs an endpoint on a server that can handle it.
    pub async fn run<E: Endpoint>(&self, request: &E, may: &Arc<dyn Authorizer>) -> Result<E::Answer, Error>
    where
        Features: AsRef<E::Part>,
    {
        self.run_with(self.features().map(|features| Features::as_ref(features)), request, may).await
    }

    /// The whole state as an archive.
    pub async fn save_snapshot(
        &self,
        mode: ReadMode,
        may: &Arc<dyn Authorizer>,
    ) -> Result<(backup::Pieces, QueryMeta), Error> {
        let attempt = |attempt| async move {
            match attempt {
                Attempt::Here(_, may) => self.own_features().save_archive(mode, &*may).await,
                Attempt::There(remote) => remote.save_archive(mode).await,
            }
        };
        self.call(Request { mode, ..Request::new(&rpc::SAVE_ARCHIVE, may) }, attempt).await
    }

    /// Replaces the current state with the contents of a snapshot archive.
    pub async fn restore_snapshot(&self, archive: server::Upload<'_>, may: &Arc<dyn Authorizer>) -> Result<(), Error> {
        let archive = &tokio::sync::Mutex::new(rpc::Rewindable::new(archive));
        let attempt = |attempt| async move {
            let mut archive = archive.lock().await;
            let upload = archive.rewind()?;
            match attempt {
                Attempt::Here(_, may) => self.own_features().restore_archive(upload, &*may).await,
                Attempt::There(remote) => remote.restore_archive(upload).await,
            }
        };
        self.call(Request::new(&rpc::RESTORE_ARCHIVE, may), attempt).await
    }
}
