//! Builds the table of gRPC methods, and opens `ports.grpc` and `ports.grpc_tls`.
//!
//! Invariants: a port that may have been meant for TLS never serves plain text; a default port that is in use does not
//! stop the agent, so that several agents can share a machine without naming gRPC ports.

use std::io;
use std::sync::Arc;

use agent::Agent;
use api::GrpcPorts;
use config::runtime::{Listen, Runtime};
use net::grpc::server::{Acceptors, Server, Socket};
use net::grpc::{KeepAlive, Method, Methods};
use tokio::task::JoinSet;

use crate::listeners::{cannot_listen, own_socket, socket_mode};

/// The default of `ports.grpc` with `-dev`.
const DEV_PORT: u16 = 8502;

/// The open gRPC sockets. Dropping this closes them and their connections.
pub(crate) struct Grpc {
    /// The ports that are open to proxies.
    pub ports: GrpcPorts,
    server: Arc<Server>,
    serving: JoinSet<()>,
}

/// The gRPC methods of a server's RPC port and of its public ports. A client agent has none of them.
pub(crate) fn server_methods(runtime: &Runtime, agent: &Agent) -> impl Iterator<Item = Method> + use<> {
    let streaming = runtime.merged.bool("rpc.enable_streaming").unwrap_or(true);
    agent.cluster().features().map(|features| features.grpc_methods(streaming)).into_iter().flatten()
}

/// The ports that this configuration serves.
pub(crate) fn ports(runtime: &Runtime) -> GrpcPorts {
    let asks_for_tls = runtime.asks_for_issued_grpc_certificate() || runtime.tls.grpc.identity.is_some();
    // Before Consul 1.14, a certificate turned TLS on for `ports.grpc`.
    let may_mean_tls = asks_for_tls && !names_tls_port(runtime);

    GrpcPorts {
        plaintext: runtime.ports.grpc.filter(|_| !may_mean_tls),
        tls: runtime.ports.grpc_tls.filter(|_| asks_for_tls || runtime.is_enrolled() || runtime.accepts_peers()),
        prefers_tls: asks_for_tls,
    }
}

fn names_tls_port(runtime: &Runtime) -> bool {
    runtime.merged.has("ports.grpc_tls")
}

impl Grpc {
    pub(crate) fn open(runtime: &Runtime, tls: &Acceptors, agent: &Agent, dns: dns::Sources) -> Result<Self, String> {
        let of_proxies = ads::methods(agent, proxy_settings(runtime, agent));
        let methods = Methods::new(server_methods(runtime, agent).chain(of_proxies).chain([dns::grpc_method(dns)]))
            .observed(agent.grpc_audit());
        let limits = &runtime.limits;
        let keep_alive = KeepAlive {
            interval: limits.grpc_keepalive_interval.to_std(),
            timeout: limits.grpc_keepalive_timeout.to_std(),
        };
        let ports = ports(runtime);
        warn_of_unserved(runtime, ports);
        let mut grpc = Grpc { ports, server: Server::new(methods, keep_alive), serving: JoinSet::new() };
        grpc.reload(runtime);
        if let Some(port) = ports.plaintext {
            let is_default = runtime.dev_mode && port == DEV_PORT;
            let sockets = bind(runtime, &runtime.addresses.grpc, is_default)?;
            grpc.ports.plaintext = grpc.serve(sockets, None).then_some(port);
        }
        if let Some(port) = ports.tls {
            let sockets = bind(runtime, &runtime.addresses.grpc_tls, !names_tls_port(runtime))?;
            grpc.ports.tls = (grpc.serve(sockets, Some(tls)) && tls.configured.is_some()).then_some(port);
        }
        Ok(grpc)
    }

    /// Returns whether there is a socket to serve.
    fn serve(&mut self, sockets: Vec<Socket>, tls: Option<&Acceptors>) -> bool {
        let is_open = !sockets.is_empty();
        for socket in sockets {
            self.serving.spawn(Arc::clone(&self.server).serve(socket, tls.cloned()));
        }
        is_open
    }

    /// Applies the settings that a reload may change.
    pub(crate) fn reload(&self, runtime: &Runtime) {
        self.server.limit_clients(usize::try_from(runtime.limits.grpc_max_conns_per_client).unwrap_or(0));
    }
}

fn proxy_settings(runtime: &Runtime, agent: &Agent) -> xds::plan::Settings {
    let domains = [&runtime.dns.domain, &runtime.dns.alt_domain].map(|domain| domain.trim_matches('.').to_owned());
    xds::plan::Settings {
        datacenter: runtime.datacenter.clone(),
        agent_address: runtime.addresses.advertise_lan,
        agent_version: xds::Version::parse(crate::COMPATIBLE_VERSION).expect("the constant is a version"),
        dns_domains: domains.into_iter().filter(|domain| !domain.is_empty()).collect(),
        default_allows: crate::settings::default_intention(runtime).allows,
        uses_central_defaults: agent.settings().central_service_config,
    }
}

fn warn_of_unserved(runtime: &Runtime, served: GrpcPorts) {
    if served.plaintext != runtime.ports.grpc {
        tracing::warn!(
            target: "agent",
            "ports.grpc is off: it does not support TLS, but a certificate is configured for gRPC. \
             Set ports.grpc_tls, to -1 if you want plain text only"
        );
    }
    if served.tls != runtime.ports.grpc_tls && names_tls_port(runtime) {
        tracing::warn!(target: "agent", "ports.grpc_tls is set but no certificate is configured; gRPC over TLS is off");
    }
}

/// Binds all addresses of a port, or none if it is a default port that is in use.
fn bind(runtime: &Runtime, addresses: &[Listen], is_default: bool) -> Result<Vec<Socket>, String> {
    let mut sockets = Vec::new();
    for listen in addresses {
        let bound = match listen {
            Listen::Socket(address) => net::listen::tcp(*address, KeepAlive::DEFAULT.interval).map(Socket::Tcp),
            Listen::Unix(path) => net::listen::unix(path, socket_mode(runtime)).map(Socket::Unix),
        };
        match bound {
            Ok(socket) => sockets.push(socket),
            Err(error) if is_default && error.kind() == io::ErrorKind::AddrInUse => {
                let error = cannot_listen("tcp", listen, &error);
                tracing::warn!(target: "agent", error, "a default gRPC port is in use; running without it");
                return Ok(Vec::new());
            }
            Err(error) => return Err(cannot_listen("tcp", listen, &error)),
        }
        own_socket(runtime, listen)?;
    }
    Ok(sockets)
}
