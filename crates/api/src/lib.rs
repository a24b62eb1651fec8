//! Curule's HTTP API, with one folder per feature.
//!
//! This crate only parses requests, passes them on and formats responses. The semantics are in `state`; blocking is in
//! `server` and `agent`.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

pub mod acl;
pub mod agent;
pub mod ca;
pub mod catalog;
pub mod config_entry;
pub mod coordinate;
pub mod debug;
pub mod discovery_chain;
pub mod event;
pub mod feature_gate;
pub mod federation_state;
pub mod health;
pub mod http;
pub mod intention;
pub mod kv;
pub mod member;
pub mod migration;
pub mod operator;
pub mod peering;
pub mod prepared_query;
pub mod session;
mod settings;
pub mod snapshot;
pub mod status;
pub mod txn;
pub mod ui;
pub mod virtual_ip;
pub mod watch;

use std::pin::Pin;
use std::sync::Arc;

use ::acl::{ForwardedToken, Secret};
use ::agent::Agent;
use cluster::Cluster;
use net::connections::Connections;
use observe::logbook::Logbook;
use observe::telemetry::Telemetry;

use crate::http::{Caller, Decides, Failure, Route, Routes};
pub use crate::settings::{Build, GrpcPorts, Settings};

/// Everything that handlers need.
pub struct Api {
    pub settings: Settings,
    pub cluster: Cluster,
    pub agent: Agent,
    pub telemetry: Arc<Telemetry>,
    pub logbook: Arc<Logbook>,
    pub hooks: Hooks,
    pub routes: Routes,
    /// The open connections of all listeners.
    pub connections: Arc<Connections>,
}

/// HTTP connections are limited to the process's open file limit divided by this.
const OPEN_FILES_DIVISOR: u64 = 2;

/// Callbacks for process-wide operations.
pub struct Hooks {
    /// The effective configuration, with secrets redacted.
    pub debug_config: Box<dyn Fn() -> serde_json::Value + Send + Sync>,
    /// Reloads the configuration; returns once the reloadable settings are applied.
    pub reload: Box<dyn Fn() -> Ordered + Send + Sync>,
    /// Leaves the pools, then stops; returns once the other members have been notified.
    pub leave: Box<dyn Fn() -> Ordered + Send + Sync>,
}

/// The future that a hook returns.
pub type Ordered = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// Every route.
#[must_use]
pub fn routes() -> Vec<Route> {
    let routes = [
        acl::http::routes(),
        agent::http::routes(),
        ca::http::routes(),
        catalog::http::routes(),
        config_entry::http::routes(),
        coordinate::http::routes(),
        debug::http::routes(),
        discovery_chain::http::routes(),
        event::http::routes(),
        feature_gate::http::routes(),
        federation_state::http::routes(),
        health::http::routes(),
        intention::http::routes(),
        kv::http::routes(),
        member::http::routes(),
        migration::http::routes(),
        operator::http::routes(),
        peering::http::routes(),
        prepared_query::http::routes(),
        session::http::routes(),
        snapshot::http::routes(),
        status::http::routes(),
        txn::http::routes(),
        ui::internal::routes(),
        virtual_ip::http::routes(),
        watch::http::routes(),
    ];
    routes.into_iter().flatten().collect()
}

impl Api {
    /// Creates the API and builds its route table.
    #[must_use]
    pub fn new(
        settings: Settings,
        cluster: Cluster,
        agent: Agent,
        (telemetry, logbook): (Arc<Telemetry>, Arc<Logbook>),
        hooks: Hooks,
    ) -> Self {
        let routes = Routes::new(routes());
        let connections = Connections::new(net::listen::share_of_open_files(OPEN_FILES_DIVISOR));
        Api { settings, cluster, agent, telemetry, logbook, hooks, routes, connections }
    }

    /// Resolves the caller of a request from its token.
    pub async fn resolve(&self, token: &str, decides: Decides) -> Result<Caller, Failure> {
        let secret = self.secret(token);
        let may = match decides {
            // Boxed, so that other requests do not keep room for it.
            Decides::Here => Box::pin(self.agent.patient_authorizer(&secret)).await?,
            Decides::HerePromptly => Box::pin(self.agent.prompt_authorizer(&secret)).await?,
            Decides::Nobody if self.settings.acls => Arc::new(ForwardedToken::refusing(secret)),
            Decides::There | Decides::Nobody => self.cluster.on_behalf_of(&secret).await?,
        };
        Ok(Caller { token: token.to_owned(), may, elsewhere: None })
    }

    /// The same for a request to another datacenter, whose servers decide what the token may do.
    #[must_use]
    pub fn resolve_for(&self, datacenter: &str, token: &str) -> Caller {
        let (cluster, may) = self.cluster.forward_to(datacenter, &self.secret(token));
        Caller { token: token.to_owned(), may, elsewhere: Some(Box::new(cluster)) }
    }

    /// The token of a request. Without one, a caller on another host may have to stay anonymous.
    fn token_of<'a>(&self, req: &'a http::Request) -> &'a str {
        let caller = req.remote.map(|remote| remote.ip());
        let is_kept_local = || self.settings.keeps_default_token_local && caller.is_some_and(|it| !it.is_loopback());

        match http::token(req) {
            "" if is_kept_local() || self.agent.withholds_default_token(caller) => state::acl::ANONYMOUS_SECRET,
            token => token,
        }
    }

    /// A proxy on this host makes others look the same, so this must protect no secret.
    fn is_on_this_host(&self, req: &http::Request) -> bool {
        req.remote.is_none_or(|remote| remote.ip().is_loopback() || self.settings.own_ips.contains(&remote.ip()))
    }

    /// Compat: a request without a token uses the agent's default token, if it has one.
    fn secret(&self, token: &str) -> Secret {
        if token.is_empty() { self.agent.with_own_tokens(|own| own.default.clone()) } else { Secret::new(token) }
    }
}
