//! The requests that create and delete peerings, and the calls to Consul's servers, which offer them only over gRPC.
//! Between Curule's agents they are ordinary RPC methods.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use prost::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use state::Query;
use state::catalog::StringMap;
use state::peering::{PeeringList, PeeringRead, TrustBundleRead, TrustBundles};
use tonic::Request;
use tonic::metadata::MetadataMap;
use wire::duration::GoDuration;
use wire::msgpack;

use super::grpc::TOKEN;
use super::{Fields, Meta, Options, Remote, unfit};
use crate::Error;

#[derive(Clone, Copy, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct Nothing {}

#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct GenerateToken {
    #[prost(string, tag = "1")]
    pub peer_name: String,
    #[prost(string, tag = "2")]
    pub partition: String,
    #[prost(btree_map = "string, string", tag = "5")]
    pub meta: StringMap,
    /// The peer dials these instead of the servers.
    #[prost(string, repeated, tag = "6")]
    pub server_external_addresses: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub struct GeneratedToken {
    #[prost(string, tag = "1")]
    pub peering_token: String,
}

#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub struct Establish {
    #[prost(string, tag = "1")]
    pub peer_name: String,
    #[prost(string, tag = "2")]
    pub peering_token: String,
    #[prost(string, tag = "3")]
    pub partition: String,
    #[prost(btree_map = "string, string", tag = "4")]
    pub meta: StringMap,
}

/// The leader removes the imported data afterwards, and then the peering itself.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PeeringDelete {
    #[prost(string, tag = "1")]
    pub name: String,
}

/// The dialer's request for a stream secret. The establishment secret is its only credential.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ExchangeSecret {
    #[prost(string, tag = "1")]
    pub peering_id: String,
    #[prost(string, tag = "2")]
    pub establishment_secret: String,
}

#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Exchanged {
    #[prost(string, tag = "1")]
    pub stream_secret: String,
}

pub(crate) const EXCHANGE_SECRET: &str = "/hashicorp.consul.internal.peerstream.PeerStreamService/ExchangeSecret";

type Call = for<'a> fn(&'a Remote, &'static str, Vec<u8>) -> BoxFuture<'a, Result<Bytes, Error>>;

/// The path of each gRPC method, and how to call it.
const METHODS: [(&str, Call); 8] = [
    ("/hashicorp.consul.internal.peering.PeeringService/GenerateToken", call::<GenerateToken, GeneratedToken>),
    ("/hashicorp.consul.internal.peering.PeeringService/Establish", call::<Establish, Nothing>),
    ("/hashicorp.consul.internal.peering.PeeringService/PeeringDelete", call::<PeeringDelete, Nothing>),
    (EXCHANGE_SECRET, call::<ExchangeSecret, Exchanged>),
    ("/hashicorp.consul.internal.peering.PeeringService/PeeringRead", query::<PeeringRead>()),
    ("/hashicorp.consul.internal.peering.PeeringService/PeeringList", query::<PeeringList>()),
    ("/hashicorp.consul.internal.peering.PeeringService/TrustBundleRead", query::<TrustBundleRead>()),
    ("/hashicorp.consul.internal.peering.PeeringService/TrustBundleListByService", query::<TrustBundles>()),
];

const fn query<Q: Query<Answer: Message + Default + Serialize> + Message + DeserializeOwned>() -> Call {
    call::<Q, Q::Answer>
}

/// The RPC method `Service.Name` has the path `/<package>.Service/Name`.
fn find(method: &str) -> Option<(&'static str, Call)> {
    let name = method.strip_prefix("PeeringService.").or_else(|| method.strip_prefix("PeerStreamService."))?;
    METHODS.into_iter().find(|(path, _)| path.rsplit('/').next() == Some(name))
}

/// The path under which an RPC method is offered over gRPC.
pub(crate) fn grpc_path(method: &str) -> Option<&'static str> {
    find(method).map(|(path, _)| path)
}

impl Remote {
    pub(crate) fn needs_grpc(&self, method: &str) -> bool {
        find(method).is_some() && self.client.versions.runs_consul(self.address)
    }

    /// Makes an RPC call over gRPC. The arguments and the response are those of RPC.
    pub(crate) async fn send_as_grpc(&self, method: &str, args: Vec<u8>, timeout: Duration) -> Result<Bytes, Error> {
        let (path, call) = find(method).ok_or_else(|| Error::UnknownMethod(method.to_owned()))?;
        tokio::time::timeout(timeout, call(self, path, args)).await.map_err(|_| Error::TimedOut)?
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
