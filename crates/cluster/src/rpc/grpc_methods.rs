//! The methods that Consul's client agents call over gRPC on the RPC port: the server's side and the client's.
//!
//! Not here: managing peers, which is not supported.

use std::collections::{BTreeMap, BTreeSet};

use std::sync::Arc;

use acl::Secret;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use net::grpc::{Code, Messages, Reply, Replying, Service, Status, call, serve, unknown};
use net::rpc::BoxedStream;
use prost::Message;
use server::{ReadMode, ReadOptions};
use state::Query as _;
use state::config_entry::ConfigEntryResolvedExports;
use state::peering::TrustBundles;
use wire::duration::GoDuration;
use wire::msgpack;

use super::commands::with_token;
use super::envelope::{Meta, Options};
use super::{Dispatcher, Fields};
use crate::Error;
use crate::endpoint::{Endpoint, TransferLeader};
use crate::streaming::{self, SUBSCRIBE};

const TRANSFER_LEADER: &str = "/hashicorp.consul.internal.operator.OperatorService/TransferLeader";
const EXPORTED_SERVICES: &str = "/hashicorp.consul.internal.configentry.ConfigEntryService/GetResolvedExportedServices";
const TRUST_BUNDLES: &str = "/hashicorp.consul.internal.peering.PeeringService/TrustBundleListByService";
/// The gRPC services on this port, to tell an unknown method from an unknown service.
const SERVICES: &[&str] =
    &["hashicorp.consul.internal.configentry.ConfigEntryService", "hashicorp.consul.internal.operator.OperatorService"];
/// The maximum number of concurrent calls on one connection: a client agent has one for each service that is watched.
const CALLS_MAX: usize = 4096;
/// The header with the token, unless the message has it.
const TOKEN: HeaderName = HeaderName::from_static("x-consul-token");

#[derive(Clone, PartialEq, Message)]
struct TransferLeaderRequest {
    #[prost(string, tag = "1")]
    id: String,
}

#[derive(Clone, PartialEq, Message)]
struct TransferLeaderResponse {
    #[prost(bool, tag = "1")]
    success: bool,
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

#[derive(Clone, PartialEq, Message)]
struct TrustBundlesRequest {
    #[prost(string, tag = "1")]
    service_name: String,
}

fn internal(error: impl ToString) -> Status {
    Status::new(Code::Internal, error.to_string())
}

/// The options of a read from the request's metadata.
fn options(metadata: &HeaderMap) -> Options {
    let text = |name: &str| metadata.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    Options {
        token: Secret::new(text(TOKEN.as_str())),
        min_query_index: text("min-query-index").parse().unwrap_or_default(),
        max_query_time: GoDuration::parse(text("max-query-time")).unwrap_or_default().nanos(),
        allow_stale: text("allow-stale") == "true",
        require_consistent: text("require-consistent") == "true",
        ..Options::default()
    }
}

/// A response's metadata as headers.
fn facts(meta: &Meta) -> HeaderMap {
    let last_contact = HeaderValue::try_from(GoDuration(meta.last_contact).to_string());
    let known_leader = HeaderValue::from_static(if meta.known_leader { "true" } else { "false" });
    HeaderMap::from_iter([
        (HeaderName::from_static("index"), HeaderValue::from(meta.index)),
        (HeaderName::from_static("knownleader"), known_leader),
        (HeaderName::from_static("lastcontact"), last_contact.unwrap_or(HeaderValue::from_static("0s"))),
    ])
}

impl Dispatcher {
    /// Answers the calls of a connection until it ends.
    pub(super) async fn answer_grpc(self, stream: BoxedStream) -> Result<(), String> {
        serve(stream, Arc::new(self), CALLS_MAX).await
    }

    async fn transfer_leader(self, token: Secret, message: Bytes) -> Result<Bytes, Status> {
        let TransferLeaderRequest { id } = TransferLeaderRequest::decode(message).map_err(internal)?;
        let args = msgpack::to_vec(&TransferLeader { id }).and_then(|args| with_token(args, "", Some(&token)));
        let done = self.answer(TransferLeader::SPEC.name, args.map_err(internal)?.into()).await;
        done.map_err(|text| Status::new(Code::Unknown, text))?;
        Ok(TransferLeaderResponse { success: true }.encode_to_vec().into())
    }

    /// Any server answers, because the list is the same on all of them: empty.
    async fn trust_bundles(self, options: Options, message: Bytes) -> Result<Reply, Status> {
        let TrustBundlesRequest { service_name } = TrustBundlesRequest::decode(message).map_err(internal)?;
        let failed = |error: Error| Status::new(Code::Unknown, error.to_string());
        let may = self.server.resolve(&options.token).await.map_err(failed)?;
        let options = ReadOptions { mode: ReadMode::Stale, ..options.read_options() };
        let read =
            self.server.parts.server.read(&TrustBundles { service_name }, &options, &may).await.map_err(Error::from);
        Ok(Reply { metadata: facts(&read.map_err(failed)?.meta.into()), ..Reply::from(Ok(Bytes::new())) })
    }

    async fn exported_services(self, options: Options) -> Result<Reply, Status> {
        let args = msgpack::to_vec(&options).map_err(internal)?;
        let body = self.answer(ConfigEntryResolvedExports::METHOD, args.into()).await;
        let fields = Fields::decode(&body.map_err(|text| Status::new(Code::Unknown, text))?).map_err(internal)?;
        let services: BTreeMap<String, BTreeSet<String>> = fields.get("Services").map_err(internal)?;
        let services = services.into_iter().map(|(service, peers)| ExportedService {
            service,
            consumers: Some(Consumers { peers: peers.into_iter().collect() }),
        });
        let message = ExportedServices { services: services.collect() }.encode_to_vec();
        Ok(Reply { metadata: facts(&fields.read().map_err(internal)?), ..Reply::from(Ok(message.into())) })
    }
}

impl Service for Dispatcher {
    fn call(&self, path: &str, metadata: &HeaderMap, message: Bytes) -> Replying {
        let (dispatcher, options) = (self.clone(), options(metadata));
        match path {
            SUBSCRIBE if self.streaming => {
                if let Err(error) = self.server.admit(&crate::MethodSpec::read(SUBSCRIBE)) {
                    return Box::pin(
                        async move { Err(Status::new(Code::ResourceExhausted, error.to_string())).into() },
                    );
                }
                let messages: Messages = streaming::subscribe(&self.server, &self.server.config().datacenter, &message);
                Box::pin(async { messages.into() })
            }
            TRANSFER_LEADER => Box::pin(async { dispatcher.transfer_leader(options.token, message).await.into() }),
            TRUST_BUNDLES => Box::pin(async {
                dispatcher.trust_bundles(options, message).await.unwrap_or_else(|status| Err(status).into())
            }),
            EXPORTED_SERVICES => Box::pin(async {
                dispatcher.exported_services(options).await.unwrap_or_else(|status| Err(status).into())
            }),
            _ => {
                let unknown = unknown(path, SERVICES);
                Box::pin(async { Err(unknown).into() })
            }
        }
    }
}

impl crate::call::Remote {
    /// Asks the leader to transfer leadership to the server with this node id, or to the most up-to-date one.
    pub(crate) async fn transfer_leadership(&self, id: Option<&str>) -> Result<(), Error> {
        let (server, may, client) = (self.address, &self.may, &self.client);
        client.versions.require_support(server, "Operator.TransferLeader", &[])?;
        let token = may.secret().and_then(|token| HeaderValue::from_str(token.expose()).ok());
        let metadata = token.map(|token| (TOKEN, token)).into_iter().collect();
        let request = TransferLeaderRequest { id: id.unwrap_or_default().to_owned() }.encode_to_vec();
        let stream = client.pool.grpc(server).await.map_err(|error| Error::Unreachable(error.to_string()))?;
        let calling = call(stream, TRANSFER_LEADER, metadata, &request);
        let called = tokio::time::timeout(client.timeout(), calling).await;
        called.map_err(|_| Error::TimedOut)?.map(drop).map_err(|status| match status.code {
            Code::Unavailable => Error::Interrupted(status.message),
            _ => Error::from_text(&status.message),
        })
    }
}

#[cfg(test)]
mod tests {
    use acl::AllowAll;
    use bytes::Bytes;
    use http::{HeaderMap, HeaderValue};
    use net::grpc::{Code, call};
    use prost::Message as _;
    use state::Command;
    use state::config_entry::{ConfigEntryRequest, Entry, Op};

    use super::{EXPORTED_SERVICES, ExportedServices, SUBSCRIBE, TRANSFER_LEADER, options};
    use crate::rpc::{Dispatcher, Methods};
    use crate::tests::{config, start};

    fn dispatcher(streaming: bool) -> Dispatcher {
        let server = start(config());
        Dispatcher { server, methods: Methods::new(Vec::new()), streaming }
    }

    async fn ask(dispatcher: &Dispatcher, path: &str) -> Result<Bytes, net::grpc::Status> {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        tokio::spawn(dispatcher.clone().answer_grpc(Box::new(theirs)));
        call(Box::new(ours), path, HeaderMap::new(), b"").await
    }

    #[tokio::test]
    async fn methods_are_found_by_their_paths() {
        let dispatcher = dispatcher(false);
        let json = r#"{"Kind": "exported-services", "Name": "default",
            "Services": [{"Name": "web", "Consumers": [{"Peer": "p"}]}]}"#;
        let entry = Box::new(Entry::from_tree(&serde_json::from_str(json).unwrap()).unwrap());
        let request = ConfigEntryRequest { op: Op::Upsert, datacenter: String::new(), entry };
        dispatcher.server.write(Command::ConfigEntry(request), &AllowAll).await.unwrap();
        let exported = ExportedServices::decode(ask(&dispatcher, EXPORTED_SERVICES).await.unwrap()).unwrap();
        let [service] = &exported.services[..] else { panic!("{exported:?}") };
        assert_eq!((&*service.service, &service.consumers.as_ref().unwrap().peers[..]), ("web", &["p".to_owned()][..]));
        let refused = ask(&dispatcher, TRANSFER_LEADER).await.unwrap_err();
        assert_eq!(refused.message, "cannot find peer", "it is the only server");
        let off = ask(&dispatcher, SUBSCRIBE).await.unwrap_err();
        assert_eq!((off.code, &*off.message), (Code::Unknown, "unknown service subscribe.StateChangeSubscription"));
    }

    #[test]
    fn options_come_as_metadata() {
        let mut metadata = HeaderMap::new();
        for (name, value) in [("x-consul-token", "t"), ("min-query-index", "7"), ("max-query-time", "1m0s")] {
            metadata.insert(name, HeaderValue::from_static(value));
        }
        let options = options(&metadata);
        assert_eq!((options.token.expose(), options.min_query_index, options.max_query_time), ("t", 7, 60_000_000_000));
    }
}
