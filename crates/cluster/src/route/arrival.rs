//! Puts the requests of other agents and of gRPC clients on the route.

use std::sync::Arc;

use acl::{Authorizer, ForwardedToken, Secret};
use tonic::{Request, Status};

use super::handle::Caller;
use crate::rpc::grpc::token;
use crate::{LocalServer, MethodSpec, Route};

impl LocalServer {
    /// The route and the token for a request of another agent. An empty datacenter stands for this one.
    pub(crate) fn on_arrival(
        &self,
        spec: &MethodSpec,
        datacenter: &str,
        token: &Secret,
    ) -> (Route, Arc<dyn Authorizer>) {
        let route = self.route_for(Caller::Peer);
        if !datacenter.is_empty() && datacenter != route.datacenter() {
            return route.forward_to(datacenter, token);
        }
        let carry = if spec.resolves_token { ForwardedToken::undecided } else { ForwardedToken::refusing };
        (route, Arc::new(carry(token.clone())))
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
        Ok(self.on_arrival(spec, "", &token(request)).0.admit(spec)?)
    }
}
