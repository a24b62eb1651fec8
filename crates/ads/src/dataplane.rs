//! `DataplaneService`: what Consul Dataplane asks a server before it starts Envoy.

use cluster::rpc::grpc::{require_default_tenant, token};
use cluster::{Error, LocalServer, MethodSpec};
use net::grpc::{Method, Port};
use server::{ReadMode, ReadOptions, Server};
use state::Level;
use state::catalog::InstanceLookup;
use tonic::{Request, Response, Status};
use xds::dataplane::{BootstrapParams, BootstrapRequest, Features};

const FEATURES: MethodSpec =
    MethodSpec::read("/hashicorp.consul.dataplane.DataplaneService/GetSupportedDataplaneFeatures", Level::FIRST)
        .on_any_server();
const BOOTSTRAP: MethodSpec =
    MethodSpec::read("/hashicorp.consul.dataplane.DataplaneService/GetEnvoyBootstrapParams", Level::FIRST)
        .on_any_server();

pub(crate) fn methods(server: &LocalServer) -> [Method; 2] {
    let (one, other) = (server.clone(), server.clone());
    [
        Method::unary(FEATURES.name, Port::Public, move |request| features(one.clone(), request)),
        Method::unary(BOOTSTRAP.name, Port::Public, move |request| bootstrap(other.clone(), request)),
    ]
}

async fn features(server: LocalServer, request: Request<()>) -> Result<Response<Features>, Status> {
    server.admit_grpc(&FEATURES, &request)?;
    server.require_token(&token(&request)).await?;
    Ok(Response::new(Features::supported()))
}

async fn bootstrap(
    server: LocalServer,
    request: Request<BootstrapRequest>,
) -> Result<Response<BootstrapParams>, Status> {
    server.admit_grpc(&BOOTSTRAP, &request)?;
    let may = server.resolve_newest(&token(&request)).await?;
    let BootstrapRequest { node_id, node_name, service_id, partition, namespace } = request.into_inner();
    require_default_tenant(&namespace, &partition)?;
    if node_id.is_empty() && node_name.is_empty() {
        return Err(Status::invalid_argument("Node ID or name required to find the service"));
    }
    let lookup = InstanceLookup { node_name, node_id, service_id, merge_central_config: true };
    let options = ReadOptions { mode: ReadMode::Stale, ..ReadOptions::default() };
    let read =
        async || Server::read(&server, &lookup, &options, &may).await.map(|found| found.answer).map_err(Error::from);
    let mut found = read().await?;
    // Dataplane exits after an error, and its registration may be only milliseconds old.
    if !matches!(found, Some((_, Some(_)))) {
        server.catch_up_with_leader(ReadMode::Default).await?;
        found = read().await?;
    }
    match found {
        Some((node, Some(service))) => {
            Ok(Response::new(BootstrapParams::new(&server.config().datacenter, &node, &service)))
        }
        Some(_) => Err(Status::not_found("Service not found")),
        None => Err(Status::not_found("node not found")),
    }
}
