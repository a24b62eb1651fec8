//! `ACLService`: logins and logouts of programs that talk to servers without an agent.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::Secret;
use net::grpc::{Method, Port};
use prost::Message;
use tonic::{Request, Response, Status};

use super::with;
use crate::route::endpoint::Endpoint as _;
use crate::rpc::grpc::require_default_tenant;
use crate::tokens::endpoint::{Login, LoginParams, Logout};
use crate::{Error, Features, LocalServer};

pub(super) fn methods(features: &Arc<Features>) -> [Method; 2] {
    [
        Method::unary("/hashicorp.consul.acl.ACLService/Login", Port::Public, with(features, login)),
        Method::unary("/hashicorp.consul.acl.ACLService/Logout", Port::Public, with(features, logout)),
    ]
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct LoginRequest {
    #[prost(string, tag = "1")]
    auth_method: String,
    #[prost(string, tag = "2")]
    bearer_token: String,
    #[prost(btree_map = "string, string", tag = "3")]
    meta: BTreeMap<String, String>,
    #[prost(string, tag = "4")]
    namespace: String,
    #[prost(string, tag = "5")]
    partition: String,
    #[prost(string, tag = "6")]
    datacenter: String,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct LoginResponse {
    #[prost(message, optional, tag = "1")]
    token: Option<LoginToken>,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct LoginToken {
    #[prost(string, tag = "1")]
    accessor_id: String,
    #[prost(string, tag = "2")]
    secret_id: String,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct LogoutRequest {
    #[prost(string, tag = "1")]
    token: String,
    #[prost(string, tag = "2")]
    datacenter: String,
}

fn require_acls(server: &LocalServer) -> Result<(), Status> {
    if server.acls_enabled() { Ok(()) } else { Err(Status::failed_precondition("ACL support disabled")) }
}

async fn login(features: Arc<Features>, request: Request<LoginRequest>) -> Result<Response<LoginResponse>, Status> {
    let LoginRequest { auth_method, bearer_token, meta, namespace, partition, datacenter } = request.into_inner();
    require_acls(&features.server)?;
    require_default_tenant(&namespace, &partition)?;
    let (cluster, may) = features.on_arrival(&Login::SPEC, &datacenter, &Secret::default());
    let auth = LoginParams { auth_method: auth_method.clone(), bearer_token: Secret::new(bearer_token), meta };
    let is_unknown = || cluster.server().is_some() && features.server.state().acl_auth_method(&auth_method).is_none();
    let token = cluster.run(&Login { auth: Some(auth) }, &may).await.map_err(|error| match error {
        Error::Refused(state::Error::Denied(_)) if is_unknown() => {
            Status::invalid_argument(format!("auth method {} not found", go::quote(&auth_method)))
        }
        Error::Refused(state::Error::Failed(_)) | Error::Other(_) => Status::unauthenticated(error.to_string()),
        other => other.into(),
    })?;
    let token = LoginToken { secret_id: token.secret_id.expose().to_owned(), accessor_id: token.accessor_id };
    Ok(Response::new(LoginResponse { token: Some(token) }))
}

/// A token that does not exist counts as logged out.
async fn logout(features: Arc<Features>, request: Request<LogoutRequest>) -> Result<Response<()>, Status> {
    let LogoutRequest { token, datacenter } = request.into_inner();
    require_acls(&features.server)?;
    if token.is_empty() {
        return Err(Status::invalid_argument("token is required"));
    }
    let (cluster, may) = features.on_arrival(&Logout::SPEC, &datacenter, &Secret::new(token));
    match cluster.run(&Logout {}, &may).await {
        Err(Error::Refused(state::Error::Denied(denied))) if denied.is_unknown_token() => Ok(Response::new(())),
        Ok(_) | Err(Error::Refused(state::Error::NotFound(_))) => Ok(Response::new(())),
        Err(error) => Err(error.into()),
    }
}
