//! The methods that Consul's client agents call over gRPC on the RPC port: their messages and answers.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use net::grpc::{Messages, Method, Port};
use prost::Message;
use server::{QueryMeta, ReadMode, ReadOptions};
use state::Index;
use state::config_entry::ConfigEntryResolvedExports;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};
use wire::duration::GoDuration;

use super::with;
use crate::Features;
use crate::features::raft::TransferLeader;
use crate::features::streaming;
use crate::features::streaming::message::{Event, SubscribeRequest};
use crate::route::endpoint::Endpoint;
use crate::rpc::grpc::{TRANSFER_PATH, TransferLeaderRequest, TransferLeaderResponse};
use crate::rpc::{DeclaredQuery, SUBSCRIBE};

const EXPORTED_SERVICES: &str = "/hashicorp.consul.internal.configentry.ConfigEntryService/GetResolvedExportedServices";
pub(super) fn methods(features: &Arc<Features>, streaming: bool) -> Vec<Method> {
    let mut methods = vec![
        Method::unary(TRANSFER_PATH, Port::Rpc, with(features, transfer_leader)),
        Method::unary(EXPORTED_SERVICES, Port::Rpc, with(features, exported_services)),
    ];
    methods.extend(streaming.then(|| Method::server_streaming(SUBSCRIBE.name, Port::Rpc, with(features, subscribe))));
    methods
}

#[derive(Clone, PartialEq, Message)]
struct ExportedServices {
    #[prost(message, repeated, tag = "1")]
    services: Vec<ExportedService>,
}

#[derive(Clone, PartialEq, Message)]
struct ExportedService {
    #[prost(string, tag = "1")]
    service: String,
    #[prost(message, optional, tag = "3")]
    consumers: Option<Consumers>,
}

#[derive(Clone, PartialEq, Message)]
struct Consumers {
    #[prost(string, repeated, tag = "1")]
    peers: Vec<String>,
}

/// The options of a read from the request's metadata.
pub(super) fn read_options<T>(request: &Request<T>) -> ReadOptions {
    let text = |name| request.metadata().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mode = match (text("require-consistent"), text("allow-stale")) {
        ("true", _) => ReadMode::Consistent,
        (_, "true") => ReadMode::Stale,
        _ => ReadMode::Default,
    };
    let wait = GoDuration::parse(text("max-query-time")).ok().map(GoDuration::to_std);
    ReadOptions::blocking(Index(text("min-query-index").parse().unwrap_or_default()), wait, mode, &mut rand::rng())
}

/// A response with the metadata of a read.
pub(super) fn with_meta<T>(message: T, meta: QueryMeta) -> Response<T> {
    let (mut response, last_contact) = (Response::new(message), GoDuration::from(meta.last_contact).to_string());
    let metadata = response.metadata_mut();
    metadata.insert("index", meta.index.0.into());
    metadata.insert("knownleader", MetadataValue::from_static(if meta.known_leader { "true" } else { "false" }));
    metadata.insert("lastcontact", last_contact.parse().unwrap_or(MetadataValue::from_static("0s")));
    response
}

fn subscribe(features: Arc<Features>, request: Request<SubscribeRequest>) -> Messages<Event> {
    match features.on_grpc(&SUBSCRIBE, &request).0.admit(&SUBSCRIBE) {
        Ok(()) => streaming::subscribe(features.server.clone(), Arc::clone(&features.feeds), request.into_inner()),
        Err(error) => stream::iter([Err(error.into())]).boxed(),
    }
}

async fn transfer_leader(
    features: Arc<Features>,
    request: Request<TransferLeaderRequest>,
) -> Result<Response<TransferLeaderResponse>, Status> {
    let (cluster, may) = features.on_grpc(&TransferLeader::SPEC, &request);
    cluster.transfer_leadership(Some(&*request.get_ref().id).filter(|id| !id.is_empty()), &may).await?;
    Ok(Response::new(TransferLeaderResponse { success: true }))
}

async fn exported_services(
    features: Arc<Features>,
    request: Request<()>,
) -> Result<Response<ExportedServices>, Status> {
    let (cluster, may) = features.on_grpc(&ConfigEntryResolvedExports::SPEC, &request);
    let found = cluster.read(&ConfigEntryResolvedExports {}, &read_options(&request), &may).await?;
    let services = found.answer.into_iter().map(|(service, peers)| ExportedService {
        service,
        consumers: Some(Consumers { peers: peers.into_iter().collect() }),
    });
    Ok(with_meta(ExportedServices { services: services.collect() }, found.meta))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use acl::AllowAll;
    use net::grpc::{KeepAlive, Methods, Port, call, serve};
    use state::config_entry::{ConfigEntryRequest, Entry, Op};
    use state::{Command, Index};
    use tonic::{Code, Request, Response, Status};

    use super::{EXPORTED_SERVICES, ExportedServices, SUBSCRIBE, TRANSFER_PATH, read_options};
    use crate::Features;
    use crate::rpc::limits::RequestLimits;
    use crate::tests::{config, start_with_features};

    const TRUST_BUNDLES: &str = "/hashicorp.consul.internal.peering.PeeringService/TrustBundleListByService";

    async fn ask(features: &Arc<Features>, streaming: bool, path: &'static str) -> Result<ExportedServices, Status> {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        tokio::spawn(serve(
            Box::new(theirs),
            Methods::new(features.grpc_methods(streaming)),
            Port::Rpc,
            KeepAlive::DEFAULT,
        ));
        call(Box::new(ours), path, Request::new(())).await.map(Response::into_inner)
    }

    #[tokio::test]
    async fn methods_are_found_by_their_paths() {
        let features = start_with_features(config());
        let json = r#"{"Kind": "exported-services", "Name": "default",
            "Services": [{"Name": "web", "Consumers": [{"Peer": "p"}]}]}"#;
        let entry = Box::new(Entry::from_tree(&serde_json::from_str(json).unwrap()).unwrap());
        let request = ConfigEntryRequest { op: Op::Upsert, datacenter: String::new(), entry };
        features.server.write(Command::ConfigEntry(request), &AllowAll).await.unwrap();
        let exported = ask(&features, false, EXPORTED_SERVICES).await.unwrap();
        let [service] = &exported.services[..] else { panic!("{exported:?}") };
        assert_eq!((&*service.service, &service.consumers.as_ref().unwrap().peers[..]), ("web", &["p".to_owned()][..]));
        let refused = ask(&features, false, TRANSFER_PATH).await.unwrap_err();
        assert_eq!(refused.message(), "cannot find peer", "it is the only server");
        let off = ask(&features, false, SUBSCRIBE.name).await.unwrap_err();
        assert_eq!(
            (off.code(), off.message()),
            (Code::Unimplemented, "unknown service subscribe.StateChangeSubscription")
        );
    }

    #[tokio::test]
    async fn reads_count_against_the_rate_limit() {
        let features = start_with_features(config());
        assert!(ask(&features, true, TRUST_BUNDLES).await.is_ok());
        features.server.set_request_limits(RequestLimits {
            read_rate: Some(0.0),
            write_rate: None,
            is_enforcing: true,
        });
        for path in [TRUST_BUNDLES, EXPORTED_SERVICES, SUBSCRIBE.name] {
            assert_eq!(ask(&features, true, path).await.unwrap_err().code(), Code::ResourceExhausted, "{path}");
        }
    }

    #[test]
    fn options_come_as_metadata() {
        let mut request = Request::new(());
        for (name, value) in [("x-consul-token", "t"), ("min-query-index", "7"), ("max-query-time", "1m0s")] {
            request.metadata_mut().insert(name, value.parse().unwrap());
        }
        let options = read_options(&request);
        assert_eq!((crate::serve::grpc::token(&request).expose(), options.min_index), ("t", Index(7)));
        assert!((Duration::from_secs(60)..Duration::from_secs(64)).contains(&options.wait));
    }
}
