//! A server's gRPC methods. Each is a message type and a row in the table; its request takes the same route as any
//! other (`call.rs`).
//!
//! Not here: the transport (`net::grpc`), and the configuration of proxies (`ads`).

mod agents;
mod ca;
mod login;
mod peering;
mod servers;

use std::sync::Arc;

use acl::{Authorizer, Secret};
use net::grpc::Method;
use tonic::{Request, Status};

pub(crate) use self::agents::SUBSCRIBE;
pub(crate) use self::peering::EXCHANGE_SECRET;
use crate::{Cluster, LocalServer, MethodSpec};

/// The metadata with the caller's token.
const TOKEN: &str = "x-consul-token";

impl LocalServer {
    /// `streaming` says whether client agents may subscribe to health (`rpc.enable_streaming`).
    #[must_use]
    pub fn grpc_methods(&self, streaming: bool) -> Vec<Method> {
        let public = ca::methods(self).into_iter().chain(login::methods(self)).chain([servers::method(self)]);
        agents::methods(self, streaming).into_iter().chain(public).chain(peering::methods(self)).collect()
    }

    /// Accepts any token but the anonymous one, as long as it exists.
    pub async fn require_token(&self, token: &Secret) -> Result<(), Status> {
        if self.resolve_newest(token).await?.accessor().is_none() && self.acls_enabled() {
            return Err(Status::unauthenticated("this method needs a token in the metadata x-consul-token"));
        }
        Ok(())
    }

    /// Counts a request against the rate limits.
    pub fn admit_grpc<T>(&self, spec: &'static MethodSpec, request: &Request<T>) -> Result<(), Status> {
        Ok(self.on_grpc(spec, request).0.admit(spec)?)
    }

    /// The handle and the token for a gRPC request.
    fn on_grpc<T>(&self, spec: &MethodSpec, request: &Request<T>) -> (Cluster, Arc<dyn Authorizer>) {
        self.on_arrival(spec, "", &token(request))
    }
}

/// The token in the metadata of a request; empty if there is none.
pub fn token<T>(request: &Request<T>) -> Secret {
    request
        .metadata()
        .get(TOKEN)
        .map(|token| Secret::new(String::from_utf8_lossy(token.as_bytes())))
        .unwrap_or_default()
}

/// Gives a function its server, for a row of the table.
fn with<Q, A>(
    server: &LocalServer,
    answer: fn(LocalServer, Request<Q>) -> A,
) -> impl Fn(Request<Q>) -> A + Clone + use<Q, A> {
    let server = server.clone();
    move |request| answer(server.clone(), request)
}

/// Namespaces and partitions are features of Consul Enterprise.
pub fn require_default_tenant(namespace: &str, partition: &str) -> Result<(), Status> {
    if [namespace, partition].iter().all(|name| matches!(*name, "" | "default")) {
        return Ok(());
    }
    Err(Status::invalid_argument("namespaces and partitions other than default are not supported"))
}
