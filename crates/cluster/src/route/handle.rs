//! An agent's handle to the cluster, and the requests that change something.
//!
//! A server handles requests locally if it can and forwards the rest to the leader. A client agent sends them to a
//! known server. [`Cluster::of_datacenter`] returns a handle for another datacenter, so callers treat all datacenters
//! alike.
//!
//! Not here: queries (`read.rs`), endpoints (`endpoint/calling.rs`), and the route that all requests take (`call.rs`).

use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, ForwardedToken, Secret};
use answers::{Answers, Input};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use server::{QueryMeta, ReadMode, Registration, ResponseCache};
use state::acl::Policy;
use state::catalog::{NodeService, RegisterRequest};
use state::session::Session;
use state::{Command, Outcome, ReadSet, State, Topic};

use super::call::{Attempt, Request};
use crate::rpc::audit::{self, Object};
use crate::rpc::limits::CallLimits;
use crate::rpc::versions::{ServerVersions, Version};
use crate::rpc::{self, Fields, RpcClient};
use crate::tokens::lookup::{Source, TokenCache};
use crate::{ClientAnswers, Error, LocalServer, MethodSpec, Offline, Servers};

/// Where commands and queries go.
#[derive(Clone)]
pub struct Cluster {
    /// Names the datacenter that requests are for.
    pub(crate) client: RpcClient,
    pub(crate) role: Role,
    pub(crate) caller: Caller,
    /// See [`crate::route::router::Patience::None`].
    pub(crate) is_prompt: bool,
    /// See [`Cluster::quiet`].
    pub(crate) is_quiet: bool,
    /// See [`Cluster::urgent`].
    pub(crate) is_urgent: bool,
}

#[derive(Clone)]
pub(crate) enum Role {
    Server(LocalServer),
    Client {
        servers: Servers,
        tokens: TokenCache,
        /// `None` for another datacenter, whose responses are not held.
        answers: Option<Arc<ClientAnswers>>,
    },
    /// This agent is a server, and requests are for another datacenter.
    OtherDatacenter(LocalServer),
}

/// Where requests come from. This decides which rate limits apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    /// This agent or one of its clients: the limits of the agent and of the server.
    Agent,
    /// Another agent, over RPC or gRPC: the limits of the server.
    Peer,
    /// A task of the server, or a request that has been counted already: no limits.
    Task,
}

impl LocalServer {
    pub(crate) fn cluster_for(&self, caller: Caller) -> Cluster {
        Cluster {
            client: self.parts.client.clone(),
            role: Role::Server(self.clone()),
            caller,
            is_prompt: false,
            is_quiet: false,
            is_urgent: false,
        }
    }
}

impl Cluster {
    /// The handle of an agent that is a server.
    #[must_use]
    pub fn local(server: &LocalServer) -> Self {
        server.cluster_for(Caller::Agent)
    }

    /// The handle of a client agent.
    #[must_use]
    pub fn remote(client: RpcClient, servers: Servers, tokens: TokenCache, offline: Offline) -> Self {
        let role = Role::Client { servers: servers.clone(), tokens: tokens.clone(), answers: None };
        let route =
            Cluster { client, role, caller: Caller::Agent, is_prompt: false, is_quiet: false, is_urgent: false };

        let answers = Some(ClientAnswers::new(route.clone(), offline, tokens.denies_while_down()));
        Cluster { role: Role::Client { servers, tokens, answers }, ..route }
    }

    /// A handle for the given datacenter. An unknown datacenter is only detected when a request is made.
    #[must_use]
    pub fn of_datacenter(&self, datacenter: &str) -> Self {
        if self.datacenter() == datacenter {
            return self.clone();
        }
        let role = match &self.role {
            // Servers forward requests for other datacenters.
            Role::Client { servers, tokens, .. } => {
                Role::Client { servers: servers.clone(), tokens: tokens.clone(), answers: None }
            }
            Role::OtherDatacenter(server) if server.config().datacenter == datacenter => Role::Server(server.clone()),
            Role::Server(server) | Role::OtherDatacenter(server) => Role::OtherDatacenter(server.clone()),
        };
        Cluster { client: RpcClient { datacenter: datacenter.into(), ..self.client.clone() }, role, ..*self }
    }

    /// A handle for another datacenter, and an authorizer that forwards the token. The servers there check it.
    #[must_use]
    pub fn forward_to(&self, datacenter: &str, token: &Secret) -> (Self, Arc<dyn Authorizer>) {
        let may = match self.own_server() {
            Some(server) if !server.relays() => server.forwarded(Some(token)),
            Some(_) => Arc::new(ForwardedToken::undecided(token.clone())),
            None => Arc::new(ForwardedToken::granting(token.clone())),
        };
        (self.of_datacenter(datacenter), may)
    }

    /// A handle whose calls fail quickly, for callers that can continue without a result.
    #[must_use]
    pub fn prompt(self) -> Self {
        Cluster { is_prompt: true, ..self }
    }

    /// A handle for long blocking queries to another datacenter. Its servers are probed only if an answer is overdue.
    /// Soon after that, the query moves to another server.
    #[must_use]
    pub(crate) fn quiet(self) -> Self {
        Cluster { is_quiet: true, ..self }
    }

    /// A handle whose calls leave a silent server after a second. A write then fails, although it may still be executed.
    #[must_use]
    pub fn urgent(self) -> Self {
        Cluster { is_urgent: true, ..self }
    }

    /// A handle for the further calls of a stream that [`Cluster::admit`] has counted.
    #[must_use]
    pub fn admitted(self) -> Self {
        Cluster { caller: Caller::Task, ..self }
    }

    /// The datacenter that requests are for.
    #[must_use]
    pub fn datacenter(&self) -> &str {
        &self.client.datacenter
    }

    /// `rpc_hold_timeout`.
    #[must_use]
    pub fn hold(&self) -> Duration {
        self.client.hold
    }

    /// The server in this process, if it is in the datacenter that requests are for.
    #[must_use]
    pub fn server(&self) -> Option<&LocalServer> {
        match &self.role {
            Role::Server(server) => Some(server),
            Role::Client { .. } | Role::OtherDatacenter(_) => None,
        }
    }

    /// Like `server`, unless that server relays its requests to Consul.
    #[must_use]
    pub fn answering_server(&self) -> Option<&LocalServer> {
        self.server().filter(|server| !server.relays())
    }

    /// The server in this process, whichever datacenter requests are for.
    pub(crate) fn own_server(&self) -> Option<&LocalServer> {
        match &self.role {
            Role::Server(server) | Role::OtherDatacenter(server) => Some(server),
            Role::Client { .. } => None,
        }
    }

    /// The servers of a client agent.
    #[must_use]
    pub fn servers(&self) -> Option<&Servers> {
        match &self.role {
            Role::Client { servers, .. } => Some(servers),
            Role::Server(_) | Role::OtherDatacenter(_) => None,
        }
    }

    #[must_use]
    pub fn client_answers(&self) -> Option<&Arc<ClientAnswers>> {
        match &self.role {
            Role::Client { answers, .. } => answers.as_ref(),
            Role::Server(_) | Role::OtherDatacenter(_) => None,
        }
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

    #[must_use]
    pub fn versions(&self) -> &ServerVersions {
        &self.client.versions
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
        match &self.role {
            Role::Server(server) if server.relays() && server.acls_enabled() => {
                Ok(Arc::new(ForwardedToken::undecided(token.clone())))
            }
            Role::Server(server) => match server.authorizer(token.expose()) {
                Err(server::Error::Refused(_)) if !server.is_leader() => {
                    Ok(Arc::new(ForwardedToken::undecided(token.clone())))
                }
                known => Ok(known?),
            },
            Role::Client { tokens, .. } => Ok(tokens.carrier(token)),
            Role::OtherDatacenter(_) => Ok(Arc::new(ForwardedToken::granting(token.clone()))),
        }
    }

    /// Resolves a token, fetching it if necessary. Used for permission checks that this agent makes itself.
    pub async fn authorizer(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        match &self.role {
            Role::Server(server) => server.resolve(token).await,
            Role::Client { tokens, .. } => Box::pin(tokens.authorizer(self, token)).await,
            Role::OtherDatacenter(_) => self.with_own_token(token),
        }
    }

    /// Whether ACLs are on at this agent.
    #[must_use]
    pub fn acls_enabled(&self) -> bool {
        match &self.role {
            Role::Server(server) => server.acls_enabled(),
            Role::Client { tokens, .. } => tokens.enabled(),
            Role::OtherDatacenter(_) => false,
        }
    }

    /// Whether this client agent has answers that it would give while no server does.
    #[must_use]
    pub fn answers_without_servers(&self) -> bool {
        let Role::Client { tokens, .. } = &self.role else { return false };
        self.offline_answers().is_some_and(|answers| answers.look(Answers::has_answers)) && !tokens.denies_while_down()
    }

    /// How many servers are known.
    #[must_use]
    pub fn known_servers(&self) -> usize {
        match &self.role {
            Role::Server(server) => server.raft_configuration().len(),
            Role::Client { servers, .. } => servers.with(<[_]>::len),
            Role::OtherDatacenter(_) => 0,
        }
    }

    /// Returns as soon as there is a server to ask.
    pub async fn any_server(&self) {
        if let Some(servers) = self.servers() {
            servers.any().await;
        }
    }

    /// Whether the servers that store intentions are known to be too old to find one by its names.
    #[must_use]
    pub fn needs_intention_ids(&self) -> bool {
        let owner = self.server().and_then(LocalServer::remote_primary).unwrap_or(self.datacenter());
        self.versions().oldest_in(owner).is_some_and(|server| server.version < Version::INTENTION_ENTRIES)
    }

    /// Fails if the servers of this client agent are too old to store this service.
    pub fn require_support_for(&self, service: NodeService) -> Result<(), Error> {
        let Some(server) = self.servers().and_then(Servers::pick) else { return Ok(()) };
        let request = RegisterRequest { service: Some(service.into()), ..RegisterRequest::default() };
        self.client.require_support_for(server, &Command::Register(request))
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

    /// Replicates a command and returns its outcome.
    ///
    /// The future has several kilobytes. It is boxed, so that those of the callers stay small and cheap to move.
    pub fn write<'a>(
        &'a self,
        command: Command,
        may: &'a Arc<dyn Authorizer>,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            let spec = rpc::spec_of(&command).ok_or_else(|| Error::other("only the leader issues this command"))?;
            if let (Some(server), Command::ConfigEntry(request)) = (self.server(), &command) {
                server.require_replicated(request.entry.kind())?;
            }
            let command = &command;
            audit::report(|| Object::of_command(command));
            let attempt = |attempt| async move {
                match attempt {
                    Attempt::Here(server, may) => server.write(command.clone(), &*may).await,
                    Attempt::There(remote) => remote.write(spec, command).await,
                }
            };
            self.call(Request::new(spec, may), attempt).await
        })
    }

    /// Like `ask`, for encoded arguments that name their datacenter and token. Each attempt may take `timeout`.
    pub async fn ask_packed(&self, spec: &'static MethodSpec, args: &[u8], timeout: Duration) -> Result<Bytes, Error> {
        let attempt = |attempt: Attempt<'_>| {
            let remote = attempt.remote();
            async move { remote?.send(spec, args.to_vec(), timeout).await }
        };
        self.call(Request::new(spec, &anonymous()), attempt).await
    }

    /// Resets the expiry of a session; `None` when it does not exist.
    pub async fn renew_session(&self, id: &str, may: &Arc<dyn Authorizer>) -> Result<Option<Arc<Session>>, Error> {
        let attempt = |attempt| async move {
            match attempt {
                Attempt::Here(server, may) => Ok(server.renew_session(id, &*may).await?),
                Attempt::There(remote) => remote.renew(id).await,
            }
        };
        self.call(Request::new(&rpc::RENEW, may), attempt).await
    }

    /// The whole state as an archive.
    pub async fn save_snapshot(
        &self,
        mode: ReadMode,
        may: &Arc<dyn Authorizer>,
    ) -> Result<(backup::Pieces, QueryMeta), Error> {
        let attempt = |attempt| async move {
            match attempt {
                Attempt::Here(server, may) => server.save_archive(mode, &*may).await,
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
                Attempt::Here(server, may) => server.restore_archive(upload, &*may).await,
                Attempt::There(remote) => remote.restore_archive(upload).await,
            }
        };
        self.call(Request::new(&rpc::RESTORE_ARCHIVE, may), attempt).await
    }

    /// The leader's RPC address; empty if there is none.
    pub async fn leader_address(&self) -> Result<String, Error> {
        match self.answering_server() {
            Some(server) => Ok(server.leader_address().unwrap_or_default()),
            None => self.ask_public(&rpc::LEADER).await,
        }
    }

    /// The RPC addresses of the servers in raft's configuration.
    pub async fn peer_addresses(&self) -> Result<Vec<String>, Error> {
        match self.answering_server() {
            Some(server) => Ok(server.raft_configuration().into_iter().map(|peer| peer.address).collect()),
            None => self.ask_public(&rpc::PEERS).await,
        }
    }

    /// The state of the server in this process.
    #[must_use]
    pub fn state(&self) -> Option<Arc<State>> {
        self.server().map(|server| server.state())
    }

    /// The server's response cache, if this agent has one.
    #[must_use]
    pub fn answers(&self) -> Option<&ResponseCache> {
        self.server().map(|server| server.answers())
    }

    /// [`Registration::touched`] returns when a restore replaces the state. `None` if there is no local state.
    #[must_use]
    pub fn watch_restore(&self) -> Option<Registration> {
        let mut seen = ReadSet::default();
        seen.note(Topic::Everything);
        self.server().map(|server| server.watch(&seen, &server.state()))
    }
}

/// Sends no token to other servers.
pub(crate) fn anonymous() -> Arc<dyn Authorizer> {
    Arc::new(AllowAll)
}

impl Source for Cluster {
    fn datacenter(&self) -> &str {
        &self.client.datacenter
    }

    async fn call(&self, spec: &'static MethodSpec, args: &Fields, may: &Arc<dyn Authorizer>) -> Result<Fields, Error> {
        self.clone().prompt().ask(spec, args, may).await
    }

    fn withheld_policy(&self, _id: &str) -> Result<Option<Arc<Policy>>, Error> {
        Ok(None)
    }
}
