//! `PeeringService` and `PeerStreamService`: the server's side, and the calls to Consul's servers, which offer these
//! methods only over gRPC. Between Curule's agents they are ordinary RPC methods.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use net::grpc::{Method, Port};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use state::peering::{PeeringList, PeeringRead, TrustBundleRead, TrustBundles};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};
use wire::duration::GoDuration;
use wire::msgpack;

use super::agents::{read_options, with_meta};
use super::{TOKEN, with};
use crate::features::peering::{Establish, ExchangeSecret, GenerateToken, PeeringDelete, PeeringQuery, stream_method};
use crate::route::call::Remote;
use crate::route::endpoint::Endpoint;
use crate::rpc::{Fields, Meta, Options, RpcQuery, unfit};
use crate::{Error, LocalServer};

pub(crate) const EXCHANGE_SECRET: &str = "/hashicorp.consul.internal.peerstream.PeerStreamService/ExchangeSecret";

type Call = for<'a> fn(&'a Remote, &'static str, Vec<u8>) -> BoxFuture<'a, Result<Bytes, Error>>;

struct Row {
    path: &'static str,
    serve: fn(&LocalServer, &'static str) -> Method,
    call: Call,
}

const ROWS: [Row; 8] = [
    endpoint::<GenerateToken>("/hashicorp.consul.internal.peering.PeeringService/GenerateToken"),
    endpoint::<Establish>("/hashicorp.consul.internal.peering.PeeringService/Establish"),
    endpoint::<PeeringDelete>("/hashicorp.consul.internal.peering.PeeringService/PeeringDelete"),
    endpoint::<ExchangeSecret>(EXCHANGE_SECRET),
    peerings::<PeeringRead>("/hashicorp.consul.internal.peering.PeeringService/PeeringRead"),
    peerings::<PeeringList>("/hashicorp.consul.internal.peering.PeeringService/PeeringList"),
    query::<TrustBundleRead>("/hashicorp.consul.internal.peering.PeeringService/TrustBundleRead"),
    query::<TrustBundles>("/hashicorp.consul.internal.peering.PeeringService/TrustBundleListByService"),
];

pub(super) fn methods(server: &LocalServer) -> impl Iterator<Item = Method> {
    ROWS.iter().map(|row| (row.serve)(server, row.path)).chain([stream_method(server)])
}

const fn endpoint<E: Endpoint<Answer: Message + Default> + Message + Default>(path: &'static str) -> Row {
    async fn answer<E: Endpoint>(server: LocalServer, request: Request<E>) -> Result<Response<E::Answer>, Status> {
        let (cluster, may) = server.on_grpc(&E::SPEC, &request);
        Ok(Response::new(cluster.run(request.get_ref(), &may).await?))
    }
    let serve = |server: &LocalServer, path| {
        Method::unary(path, if path == EXCHANGE_SECRET { Port::Peering } else { Port::Rpc }, with(server, answer::<E>))
    };
    Row { path, serve, call: call::<E, E::Answer> }
}

const fn peerings<Q>(path: &'static str) -> Row
where
    Q: PeeringQuery<Answer: Message + Default + Serialize> + Message + Default,
{
    async fn answer<Q: PeeringQuery>(server: LocalServer, request: Request<Q>) -> Result<Response<Q::Answer>, Status> {
        let (cluster, may) = server.on_grpc(&Q::SPEC, &request);
        let found = cluster.peerings(request.get_ref(), &read_options(&request), &may).await?;
        Ok(with_meta(found.answer, found.meta))
    }
    Row {
        path,
        serve: |server, path| Method::unary(path, Port::Rpc, with(server, answer::<Q>)),
        call: call::<Q, Q::Answer>,
    }
}

const fn query<Q: RpcQuery<Answer: Message + Default + Serialize> + Message + Default>(path: &'static str) -> Row {
    async fn answer<Q: RpcQuery>(server: LocalServer, request: Request<Q>) -> Result<Response<Q::Answer>, Status> {
        let (cluster, may) = server.on_grpc(&Q::SPEC, &request);
        let found = cluster.read(request.get_ref(), &read_options(&request), &may).await?;
        Ok(with_meta(found.answer, found.meta))
    }
    Row {
        path,
        serve: |server, path| Method::unary(path, Port::Rpc, with(server, answer::<Q>)),
        call: call::<Q, Q::Answer>,
    }
}

/// The RPC method `Service.Name` has the path `/<package>.Service/Name`.
fn row(method: &str) -> Option<&'static Row> {
    let name = method.strip_prefix("PeeringService.").or_else(|| method.strip_prefix("PeerStreamService."))?;
    ROWS.iter().find(|row| row.path.rsplit('/').next() == Some(name))
}

impl Remote {
    pub(crate) fn needs_grpc(&self, method: &str) -> bool {
        row(method).is_some() && self.client.versions.runs_consul(self.address)
    }

    /// Makes an RPC call over gRPC. The arguments and the response are those of RPC.
    pub(crate) async fn send_as_grpc(&self, method: &str, args: Vec<u8>, timeout: Duration) -> Result<Bytes, Error> {
        let row = row(method).ok_or_else(|| Error::UnknownMethod(method.to_owned()))?;
        tokio::time::timeout(timeout, (row.call)(self, row.path, args)).await.map_err(|_| Error::TimedOut)?
    }
}

fn call<'a, Q, A>(remote: &'a Remote, path: &'static str, args: Vec<u8>) -> BoxFuture<'a, Result<Bytes, Error>>
where
    Q: Message + DeserializeOwned + 'static,
    A: Message + Default + Serialize + 'static,
{
    async move {
        let mut request = Request::new(msgpack::from_slice::<Q>(&args).map_err(Error::other)?);
        *request.metadata_mut() = metadata(&msgpack::from_slice(&args).map_err(Error::other)?);
        let channel = remote.client.pool.channel(remote.address).await;
        let response =
            channel.map_err(|error| Error::Unreachable(error.to_string()))?.call::<Q, A>(path, request).await?;
        let fields =
            Fields::all(response.get_ref()).and_then(|answer| Ok(answer.and(Fields::all(&meta(response.metadata()))?)));
        fields.and_then(|fields| fields.encode()).map(Bytes::from).map_err(|error| unfit(&error))
    }
    .boxed()
}

fn metadata(options: &Options) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    for (name, text) in [
        (TOKEN, options.token.expose().to_owned()),
        ("min-query-index", options.min_query_index.to_string()),
        ("max-query-time", GoDuration(options.max_query_time).to_string()),
        ("allow-stale", options.allow_stale.to_string()),
        ("require-consistent", options.require_consistent.to_string()),
    ] {
        // Durations may have a µ, which a header cannot. The server's default is right for those too.
        text.parse().ok().filter(|_| text.is_ascii()).map(|value| metadata.insert(name, value));
    }
    metadata
}

fn meta(metadata: &MetadataMap) -> Meta {
    let text = |name| metadata.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    Meta {
        index: text("index").parse().unwrap_or_default(),
        known_leader: text("knownleader") == "true",
        last_contact: GoDuration::parse(text("lastcontact")).map_or(0, |span| span.0),
        ..Meta::default()
    }
}
