//! The agent's role: a server, which holds the state, or a client, which forwards requests to servers.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use agent::Agent;
use cluster::rpc::RpcClient;
use cluster::rpc::audit::{self, Audit, Protocol};
use cluster::serve::{Dispatcher, Methods};
use cluster::{Cluster, Features, LocalServer, Servers};
use config::runtime::{Listen, Runtime};
use net::grpc;
use net::tls::rpc::Policy;
use server::Server;
use server::leader::Settings;
use state::State;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::identities::Identities;
use crate::listeners::cannot_listen;
use crate::{last_seen, rate_limits, settings};

/// The server's thread may wait for a hung disk. Exiting without it is as safe as a crash.
const SERVER_STOP_WAIT: Duration = Duration::from_secs(20);

/// A running agent and its role-specific parts.
pub(crate) enum Role {
    Server { agent: Agent, server: LocalServer, listening: JoinHandle<()>, stop: CancellationToken },
    Client { agent: Agent },
}

/// Turns bootstrapping off for a directory of `import -join`. Gossip then does not offer this server as a founder either.
fn as_imported(runtime: &Runtime) -> Result<Cow<'_, Runtime>, String> {
    let must_join = settings::data_dir(runtime).map_or(Ok(false), |dir| server::import::must_join(&dir));
    if !must_join.map_err(|error| format!("Failed to start Consul server: {error}"))? {
        return Ok(Cow::Borrowed(runtime));
    }
    tracing::info!(target: "agent.server", "this server was imported with -join, so it never bootstraps a cluster");
    Ok(Cow::Owned(Runtime { bootstrap: false, bootstrap_expect: 0, ..runtime.clone() }))
}

/// Such a server runs, as in Consul, but it reaches no other datacenter.
fn warn_without_certificate(runtime: &Runtime) {
    let rpc = &runtime.tls.internal_rpc;
    let is_complete = rpc.identity.is_some() && (rpc.ca_file.is_some() || rpc.ca_path.is_some());
    if runtime.federates_through_gateways() && !is_complete {
        tracing::error!(target: "agent.server", "federation through mesh gateways needs a certificate and a CA in tls.internal_rpc");
    }
}

fn audit_log(runtime: &Runtime) -> Result<Option<Audit>, String> {
    let Some(written) = runtime.audit()? else { return Ok(None) };
    let file = observe::logbook::FileConfig {
        path: written.path,
        rotate_after: written.rotate_duration,
        rotate_bytes: written.rotate_bytes,
        keep: written.rotate_max_files,
        mode: written.mode,
    };
    let settings = audit::Settings { is_enforced: written.is_enforced, has_rpc: written.has_rpc };
    agent::node::audit::start(file, settings).map(Some).map_err(|error| format!("audit log: {error}"))
}

impl Role {
    /// Starts the configured role. `tasks` configures the leader's tasks.
    pub(crate) async fn start(
        runtime: &Runtime,
        node_id: &str,
        tasks: Settings,
        identities: &Identities,
    ) -> Result<Self, String> {
        let client = settings::rpc_client(runtime, identities.internal_rpc.clone()).audited(audit_log(runtime)?);
        if runtime.server {
            Self::server(&*as_imported(runtime)?, node_id, tasks, identities, client).await
        } else {
            Self::client(runtime, node_id, identities, client).await
        }
    }

    /// Starts a server: its state, its RPC port, its pools.
    async fn server(
        runtime: &Runtime,
        node_id: &str,
        tasks: Settings,
        identities: &Identities,
        client: RpcClient,
    ) -> Result<Self, String> {
        last_seen::check(runtime, node_id)?;
        warn_without_certificate(runtime);
        let tls = identities.internal_rpc.clone();
        let mut config = server::Config { tasks, ..settings::server(runtime, node_id, tls.clone()) };
        // Its `retry_join` leads to Consul's servers, and `migrate` expects a leader as soon as they answer.
        config.joins_others &= !config.tasks.awaits_migration;
        let cluster_settings =
            settings::cluster(runtime, runtime.accepts_peers().then(|| identities.shown_to_peers.clone()))?;
        let server = tokio::task::spawn_blocking(move || Server::start(config))
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| format!("Failed to start Consul server: {error}"))?;
        last_seen::keep_writing(runtime, node_id);
        let features = Features::new(server, client, cluster_settings);
        let server = features.server.clone();
        let cluster = Cluster::local(&features);
        rate_limits::apply(runtime, &cluster);
        let agent = start_agent(runtime, node_id, identities, cluster)?;
        tokio::spawn(agent.clone().run_server_tasks(Arc::clone(&features)));
        let enrollment = crate::enrollment::registrar(runtime, agent.clone(), tls.clone())?.start();
        let stop = CancellationToken::new();
        let dispatcher = Dispatcher {
            features: Arc::clone(&features),
            methods: Methods::new(agent.rpc_methods().into_iter().chain(enrollment).collect()),
            grpc: grpc::Methods::new(crate::grpc::server_methods(runtime, &agent)).observed(agent.grpc_audit()),
        };
        let listening = listen(dispatcher, runtime, tls, stop.clone())?;
        agent.start_gossip(settings::gossip(runtime, node_id, server.gateways().cloned())).await?;
        let expect = usize::try_from(runtime.bootstrap_expect).ok().filter(|_| !runtime.is_read_replica()).unwrap_or(0);
        tokio::spawn(agent.clone().maintain_server_membership(features, expect));
        Ok(Role::Server { agent, server, listening, stop })
    }

    /// Returns when the server has stopped for good; never on a client agent.
    pub(crate) async fn server_failed(&self) {
        match self {
            Role::Server { server, .. } => server.stopped_for_good().await,
            Role::Client { .. } => std::future::pending().await,
        }
    }

    /// Starts a client: its pool, and the servers that it finds there.
    async fn client(
        runtime: &Runtime,
        node_id: &str,
        identities: &Identities,
        client: RpcClient,
    ) -> Result<Self, String> {
        let servers = Servers::default();
        let cluster =
            Cluster::remote(client, servers.clone(), settings::lookups(runtime)?, settings::offline_reads(runtime));
        rate_limits::apply(runtime, &cluster);
        let agent = start_agent(runtime, node_id, identities, cluster)?;
        let gossip = settings::gossip(runtime, node_id, None);
        let outage = settings::outage(runtime, &gossip.lan.join);
        let joins_several = gossip.lan.join.addresses.len() > 1;
        agent.start_gossip(gossip).await?;
        agent.prepare_for_outages(outage).await;
        tokio::spawn(agent.clone().keep_servers_known(servers, joins_several));
        Ok(Role::Client { agent })
    }

    pub(crate) fn agent(&self) -> &Agent {
        match self {
            Role::Server { agent, .. } | Role::Client { agent, .. } => agent,
        }
    }

    /// The latest state. A client has no state and returns an empty one.
    pub(crate) fn state(&self) -> Arc<dyn Fn() -> Arc<State> + Send + Sync> {
        match self {
            Role::Server { server, .. } => {
                let server = server.clone();
                Arc::new(move || server.state())
            }
            Role::Client { .. } => {
                let empty = Arc::new(State::default());
                Arc::new(move || Arc::clone(&empty))
            }
        }
    }

    /// Stops the role-specific parts. Call this after the agent has stopped.
    pub(crate) async fn end(self) {
        let audit = self.agent().cluster().audit(Protocol::Http).cloned();
        if let Role::Server { server, listening, stop, .. } = self {
            stop.cancel();
            let _ = listening.await;
            if tokio::time::timeout(SERVER_STOP_WAIT, server.shutdown()).await.is_err() {
                tracing::error!(target: "agent.server", "exiting before the server has finished writing to its disk");
            }
        }
        if let Some(audit) = audit {
            audit.flush().await;
        }
    }
}

fn start_agent(runtime: &Runtime, node_id: &str, identities: &Identities, cluster: Cluster) -> Result<Agent, String> {
    let agent = Agent::start(settings::agent(runtime, node_id), settings::reloadable(runtime), cluster)?;
    if let Some((membership, _)) = &identities.member {
        agent.set_membership(Arc::clone(membership));
    }
    Ok(agent)
}

/// Opens the RPC port to clients and other servers.
fn listen(
    dispatcher: Dispatcher,
    runtime: &Runtime,
    tls: Policy,
    stop: CancellationToken,
) -> Result<JoinHandle<()>, String> {
    let address = runtime.addresses.rpc_bind;
    let listener = net::listen::tcp(address, net::rpc::TCP_KEEP_ALIVE)
        .map_err(|error| cannot_listen("tcp", &Listen::Socket(address), &error))
        .map_err(|error| format!("Failed to start Consul server: Failed to start RPC layer: {error}"))?;
    let limits = settings::rpc_limits(runtime);
    Ok(tokio::spawn(net::rpc::serve(listener, Arc::new(dispatcher), limits, tls, stop)))
}
