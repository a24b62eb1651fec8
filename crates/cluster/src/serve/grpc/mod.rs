//! A server's gRPC methods. Each is a message type and a row in the table; its request takes the same route as any
//! other.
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
use tonic::Request;

use crate::rpc::grpc::token;
use crate::{Cluster, Features, MethodSpec};

impl Features {
    /// `streaming` says whether client agents may subscribe to health (`rpc.enable_streaming`).
    #[must_use]
    pub fn grpc_methods(self: &Arc<Self>, streaming: bool) -> Vec<Method> {
        let public = ca::methods(self).into_iter().chain(login::methods(self)).chain([servers::method(&self.server)]);
        agents::methods(self, streaming).into_iter().chain(public).chain(peering::methods(self)).collect()
    }

    /// The handle and the token for a gRPC request.
    fn on_grpc<T>(self: &Arc<Self>, spec: &MethodSpec, request: &Request<T>) -> (Cluster, Arc<dyn Authorizer>) {
        self.on_arrival(spec, "", &token(request))
    }

    fn on_arrival(
        self: &Arc<Self>,
        spec: &MethodSpec,
        datacenter: &str,
        token: &Secret,
    ) -> (Cluster, Arc<dyn Authorizer>) {
        let (route, may) = self.server.on_arrival(spec, datacenter, token);
        (Cluster::on_server(self, route), may)
    }
}

/// Gives a function its part of the server, for a row of the table.
fn with<P: Clone, Q, A>(part: &P, answer: fn(P, Request<Q>) -> A) -> impl Fn(Request<Q>) -> A + Clone + use<P, Q, A> {
    let part = part.clone();
    move |request| answer(part.clone(), request)
}
