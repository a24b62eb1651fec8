//! `PeeringService` and `PeerStreamService`, for Consul's agents and for peers.

use std::sync::Arc;

use net::grpc::{Method, Port};
use prost::Message;
use state::peering::{PeeringList, PeeringRead, TrustBundleRead, TrustBundles};
use tonic::{Request, Response, Status};

use super::agents::{read_options, with_meta};
use super::with;
use crate::features::peering::{PeeringQuery, Peerings, stream_method};
use crate::route::endpoint::Endpoint;
use crate::rpc::RpcQuery;
use crate::rpc::peering::{EXCHANGE_SECRET, Establish, ExchangeSecret, GenerateToken, PeeringDelete, grpc_path};
use crate::{Features, MethodSpec};

pub(super) fn methods(features: &Arc<Features>) -> [Method; 9] {
    [
        endpoint::<GenerateToken>(features),
        endpoint::<Establish>(features),
        endpoint::<PeeringDelete>(features),
        endpoint::<ExchangeSecret>(features),
        peerings::<PeeringRead>(features),
        peerings::<PeeringList>(features),
        query::<TrustBundleRead>(features),
        query::<TrustBundles>(features),
        stream_method(&features.peerings),
    ]
}

fn path_of(spec: &MethodSpec) -> &'static str {
    grpc_path(spec.name).expect("each of these methods has a path")
}

fn endpoint<E>(features: &Arc<Features>) -> Method
where
    E: Endpoint<Part = Arc<Peerings>, Answer: Message + Default> + Message + Default,
{
    let answer = |features: Arc<Features>, request: Request<E>| async move {
        let (cluster, may) = features.on_grpc(&E::SPEC, &request);
        Ok::<_, Status>(Response::new(cluster.run(request.get_ref(), &may).await?))
    };

    let path = path_of(&E::SPEC);
    Method::unary(path, if path == EXCHANGE_SECRET { Port::Peering } else { Port::Rpc }, with(features, answer))
}

fn peerings<Q: PeeringQuery<Answer: Message + Default> + Message + Default>(features: &Arc<Features>) -> Method {
    let answer = |features: Arc<Features>, request: Request<Q>| async move {
        let (cluster, may) = features.on_grpc(&Q::SPEC, &request);
        let found = cluster.peerings(request.get_ref(), &read_options(&request), &may).await?;
        Ok::<_, Status>(with_meta(found.answer, found.meta))
    };
    Method::unary(path_of(&Q::SPEC), Port::Rpc, with(features, answer))
}

fn query<Q: RpcQuery<Answer: Message + Default> + Message + Default>(features: &Arc<Features>) -> Method {
    let answer = |features: Arc<Features>, request: Request<Q>| async move {
        let (cluster, may) = features.on_grpc(&Q::SPEC, &request);
        let found = cluster.read(request.get_ref(), &read_options(&request), &may).await?;
        Ok::<_, Status>(with_meta(found.answer, found.meta))
    };
    Method::unary(path_of(&Q::SPEC), Port::Rpc, with(features, answer))
}
