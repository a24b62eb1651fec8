//! Where one caller's requests go, and the requests that change something.
//!
//! A server handles requests locally if it can and forwards the rest to the leader. A client agent sends them to a
//! known server. [`Route::of_datacenter`] returns a route to another datacenter, so callers treat all datacenters alike.
//!
//! Not here: queries (`read.rs`), endpoints (`calling.rs`), and the loop of attempts (`call.rs`).

use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, ForwardedToken, Secret};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use server::{Registration, ResponseCache};
use state::catalog::{NodeService, RegisterRequest};
use state::session::Session;
use state::{Command, Outcome, ReadSet, State, Topic};

use super::call::{Attempt, Request};
use super::receipt::origin::Writes;
use crate::rpc::audit::{self, Audit, Object, Protocol};
use crate::rpc::versions::{ServerVersions, Version};
use crate::rpc::{self, RpcClient, Stamp};
use crate::{Error, LocalServer, MethodSpec, Servers};

/// Where commands and queries go.
#[derive(Clone)]
pub struct Route {
    /// Names the datacenter that requests are for.
    pub(crate) client: RpcClient,
    pub(crate) role: Role,
    pub(crate) caller: Caller,
    pub(crate) writes: Arc<Writes>,
    /// See [`crate::route::router::Patience::None`].
    pub(crate) is_prompt: bool,
    /// See [`Route::quiet`].
    pub(crate) is_quiet: bool,
    /// See [`crate::Cluster::urgent`].
    pub(crate) is_urgent: bool,
    /// Even a prompt call leaves a lost server only for one that answers.
    pub(crate) is_token_lookup: bool,
}

#[derive(Clone)]
pub(crate) enum Role {
    Server(LocalServer),
    Client {
        servers: Servers,
        listener: Option<Listener>,
        /// The agent's own datacenter.
        home: Arc<str>,
    },
    /// This agent is a server, and requests are for another datacenter.
    OtherDatacenter(LocalServer),
}

/// Hears how each request has ended.
pub(crate) type Listener = Arc<dyn Fn(Request<'_>, Option<&Error>) + Send + Sync>;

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
    pub(crate) fn route_for(&self, caller: Caller) -> Route {
        Route {
            client: self.parts.client.clone(),
            role: Role::Server(self.clone()),
            caller,
            writes: Arc::clone(&self.parts.own_writes),
            is_prompt: false,
            is_quiet: false,
            is_urgent: false,
            is_token_lookup: false,
        }
    }
}

impl Route {
    /// The route of a client agent.
    pub(crate) fn remote(client: RpcClient, servers: Servers, listener: Option<Listener>) -> Self {
        let role = Role::Client { servers, listener, home: Arc::clone(&client.datacenter) };
        Route {
            client,
            role,
            caller: Caller::Agent,
            writes: Arc::default(),
            is_prompt: false,
            is_quiet: false,
            is_urgent: false,
            is_token_lookup: false,
        }
    }

    /// The audit log, if it records this protocol.
    #[must_use]
    pub fn audit(&self, protocol: Protocol) -> Option<&Audit> {
        self.client.audit(protocol)
    }

    /// A route for the given datacenter. An unknown datacenter is only detected when a request is made.
    pub(crate) fn of_datacenter(&self, datacenter: &str) -> Self {
        if self.datacenter() == datacenter {
            return self.clone();
        }
        let role = match &self.role {
            // Servers forward requests for other datacenters.
            Role::Client { servers, home, .. } => {
                Role::Client { servers: servers.clone(), listener: None, home: Arc::clone(home) }
            }
            Role::OtherDatacenter(server) if server.config().datacenter == datacenter => Role::Server(server.clone()),
            Role::Server(server) | Role::OtherDatacenter(server) => Role::OtherDatacenter(server.clone()),
        };
        let client = RpcClient { datacenter: datacenter.into(), ..self.client.clone() };
        Route { client, role, writes: Arc::clone(&self.writes), ..*self }
    }

    /// A route for another datacenter, and an authorizer that forwards the token. The servers there check it.
    pub(crate) fn forward_to(&self, datacenter: &str, token: &Secret) -> (Self, Arc<dyn Authorizer>) {
        let may = match self.own_server() {
            Some(server) if !server.relays() => server.forwarded(Some(token)),
            Some(_) => Arc::new(ForwardedToken::undecided(token.clone())),
            None => Arc::new(ForwardedToken::granting(token.clone())),
        };
        (self.of_datacenter(datacenter), may)
    }

    /// A route whose calls fail quickly, for callers that can continue without a result.
    pub(crate) fn prompt(self) -> Self {
        Route { is_prompt: true, ..self }
    }

    /// A route for long blocking queries to another datacenter. Its servers are probed only if an answer is overdue.
    pub(crate) fn quiet(self) -> Self {
        Route { is_quiet: true, ..self }
    }

    /// A route for the further calls of a stream that [`Route::admit`] has counted.
    pub(crate) fn admitted(self) -> Self {
        Route { caller: Caller::Task, ..self }
    }

    /// The datacenter that requests are for.
    #[must_use]
    pub fn datacenter(&self) -> &str {
        &self.client.datacenter
    }

    /// Whether this is a client agent's route for its own datacenter.
    pub(crate) fn is_client_at_home(&self) -> bool {
        matches!(&self.role, Role::Client { home, .. } if *home == self.client.datacenter)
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
    pub fn versions(&self) -> &ServerVersions {
        &self.client.versions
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

    /// Replicates a command and returns its outcome.
    pub fn write<'a>(
        &'a self,
        command: Command,
        may: &'a Arc<dyn Authorizer>,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        self.write_stamped(command, None, may)
    }

    /// Like `write`, but the leader refuses the command if it has seen a later stamp.
    ///
    /// The future has several kilobytes. It is boxed, so that those of the callers stay small and cheap to move.
    pub fn write_stamped<'a>(
        &'a self,
        command: Command,
        stamp: Option<Stamp>,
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
                    Attempt::Here(server, may) => server.execute(command.clone(), stamp, &*may).await,
                    Attempt::There(remote) => remote.write(spec, command, stamp).await,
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

    /// The leader's RPC address; empty if there is none.
    pub async fn leader_address(&self) -> Result<String, Error> {
        match self.answering_server() {
            Some(server) if server.is_cut_off_leader().await => Ok(String::new()),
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
