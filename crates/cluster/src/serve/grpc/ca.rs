//! `ConnectCAService`: signs certificates and streams the roots, for programs that talk to servers without an agent.

use std::sync::Arc;

use acl::Secret;
use ca::Csr;
use futures_util::{StreamExt as _, TryFutureExt as _, stream};
use net::grpc::{Messages, Method, Port};
use prost::Message;
use server::{ReadMode, ReadOptions};
use state::Index;
use state::ca::{CaRoots, Root, Roots};
use tonic::{Request, Response, Status};

use super::with;
use crate::features::ca::Sign;
use crate::route::endpoint::Endpoint as _;
use crate::route::follow::Follow;
use crate::rpc::DeclaredQuery as _;
use crate::rpc::grpc::token;
use crate::{Backoff, Error, Features, LocalServer};

const BACKOFF: Backoff = Backoff::millis(100, 5000);

pub(super) fn methods(features: &Arc<Features>) -> [Method; 2] {
    [
        Method::unary("/hashicorp.consul.connectca.ConnectCAService/Sign", Port::Public, with(features, sign)),
        Method::server_streaming(
            "/hashicorp.consul.connectca.ConnectCAService/WatchRoots",
            Port::Public,
            with(features, watch_roots),
        ),
    ]
}

#[derive(Clone, PartialEq, Message)]
struct SignRequest {
    #[prost(string, tag = "1")]
    csr: String,
}

#[derive(Clone, PartialEq, Message)]
struct SignResponse {
    #[prost(string, tag = "2")]
    cert_pem: String,
}

#[derive(Clone, PartialEq, Message)]
struct WatchRootsResponse {
    #[prost(string, tag = "1")]
    active_root_id: String,
    #[prost(string, tag = "2")]
    trust_domain: String,
    #[prost(message, repeated, tag = "3")]
    roots: Vec<CaRoot>,
}

#[derive(Clone, PartialEq, Message)]
struct CaRoot {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint64, tag = "3")]
    serial_number: u64,
    #[prost(string, tag = "4")]
    signing_key_id: String,
    #[prost(string, tag = "5")]
    root_cert: String,
    #[prost(string, repeated, tag = "6")]
    intermediate_certs: Vec<String>,
    #[prost(bool, tag = "7")]
    active: bool,
    #[prost(message, optional, tag = "8")]
    rotated_out_at: Option<Timestamp>,
}

#[derive(Clone, PartialEq, Message)]
struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
}

impl From<Roots> for WatchRootsResponse {
    fn from(Roots { active_root_id, trust_domain, roots }: Roots) -> Self {
        let root = |root: Root| CaRoot {
            id: root.id,
            name: root.name,
            serial_number: root.serial_number,
            signing_key_id: root.signing_key_id,
            root_cert: root.root_cert,
            intermediate_certs: root.intermediate_certs,
            active: root.active,
            rotated_out_at: Some(Timestamp { seconds: root.rotated_out_at.unix_seconds() }),
        };
        WatchRootsResponse { active_root_id, trust_domain, roots: roots.into_iter().map(root).collect() }
    }
}

fn require_connect(server: &LocalServer) -> Result<(), Status> {
    server.require_connect().map_err(|error| Status::failed_precondition(error.to_string()))
}

async fn sign(features: Arc<Features>, request: Request<SignRequest>) -> Result<Response<SignResponse>, Status> {
    require_connect(&features.server)?;
    let ((cluster, may), csr) = (features.on_grpc(&Sign::SPEC, &request), request.into_inner().csr);
    Csr::from_pem(&csr).map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(Response::new(SignResponse { cert_pem: cluster.run(&Sign { csr }, &may).await?.cert_pem }))
}

/// Sends the roots, and again after each change. Any token but the anonymous one will do, as long as it exists.
fn watch_roots(features: Arc<Features>, request: Request<()>) -> Messages<WatchRootsResponse> {
    let opened = async move {
        require_connect(&features.server)?;
        let server = features.server.clone();
        server.admit_grpc(&CaRoots::SPEC, &request)?;
        let token = token(&request);
        server.require_token(&token).await?;
        features.ca.await_root().await?;
        let watch = RootsWatch { server, token, follow: Follow::new(BACKOFF), sent: Roots::default() };
        Ok(stream::try_unfold(watch, async |mut watch| Ok(Some((watch.next().await?.into(), watch)))))
    };
    opened.try_flatten_stream().boxed()
}

struct RootsWatch {
    server: LocalServer,
    token: Secret,
    follow: Follow,
    sent: Roots,
}

impl RootsWatch {
    /// Waits for roots that the client does not have.
    async fn next(&mut self) -> Result<Roots, Error> {
        loop {
            let read = |known| read_roots(&self.server, &self.token, known);
            let roots = self.follow.next(read).await.map_err(|failure| failure.error)?;
            if roots != self.sent {
                self.sent.clone_from(&roots);
                return Ok(roots);
            }
        }
    }
}

/// The read also ends if the token is deleted.
async fn read_roots(server: &LocalServer, token: &Secret, known: Index) -> Result<(Index, Roots), Error> {
    let options = ReadOptions::blocking(known, None, ReadMode::Stale, &mut rand::rng());
    let may = server.resolve(token).await?;
    server.read(&CaRoots {}, &options, &may).await.map(|found| (found.meta.index, found.answer))
}
