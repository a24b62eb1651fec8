//! Encodes RPC requests and responses as flat maps: a request holds the query and the common read options, and a
//! response holds the result and its metadata.

use std::collections::BTreeMap;
use std::time::Duration;

use acl::{Authorizer, Secret};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use server::{AnyAnswer, AnyQuery, QueryMeta, QueryResult, ReadMode, ReadOptions};
use state::catalog::WanAddress;
use state::{Error, Index};
use wire::msgpack::{self, RawValue};

use super::query_specs::DeclaredQuery;
use super::{Discovery, Recipient, Stamp};
use crate::{Cost, MethodSpec};

/// The fields of a struct on the wire, by name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Fields(BTreeMap<String, RawValue>);

impl Fields {
    /// Creates a map with one field.
    pub fn of<T: Serialize + ?Sized>(name: &str, value: &T) -> Result<Self, msgpack::Error> {
        RawValue::encode(value).map(|value| Fields::single(name, value))
    }

    fn single(name: &str, value: RawValue) -> Self {
        let mut fields = Fields::default();
        fields.0.insert(name.to_owned(), value);
        fields
    }

    pub(crate) fn with_meta(self, meta: QueryMeta) -> Result<Self, msgpack::Error> {
        Ok(self.and(Fields::all(&Meta::from(meta))?))
    }

    /// All fields of a struct.
    pub fn all<T: Serialize + ?Sized>(value: &T) -> Result<Self, msgpack::Error> {
        Fields::decode(&msgpack::to_vec(value)?)
    }

    /// Merges two sets of fields.
    #[must_use]
    pub fn and(mut self, other: Fields) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Decodes a field, or returns the default value if it is missing.
    pub fn get<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, msgpack::Error> {
        self.0.get(name).map_or_else(|| Ok(T::default()), RawValue::decode)
    }

    /// Consul sends every field that it knows, even an empty one. So this tells its versions apart.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Decodes the fields as a struct.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, msgpack::Error> {
        msgpack::from_slice(&self.encode()?)
    }

    /// The fields of the metadata are short. The others are left out, so that the answer is not copied.
    fn meta(&self) -> Result<Meta, msgpack::Error> {
        const VALUE_BYTES_MAX: usize = 64;
        let short = self.0.iter().filter(|(_, value)| value.as_bytes().len() <= VALUE_BYTES_MAX);
        msgpack::from_slice(&msgpack::to_vec(&short.collect::<BTreeMap<_, _>>())?)
    }

    /// Like `get`, but also removes the field.
    pub fn take<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T, msgpack::Error> {
        self.0.remove(name).map_or_else(|| Ok(T::default()), |value| value.decode())
    }

    pub fn encode(&self) -> Result<Vec<u8>, msgpack::Error> {
        msgpack::to_vec(&self.0)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, msgpack::Error> {
        Ok(Fields(msgpack::from_slice(bytes)?))
    }
}

/// Encodes and decodes a query's response for RPC.
pub trait RpcQuery: DeclaredQuery {
    /// Encodes the result, without metadata.
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error>;
    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error>;

    /// Encodes the query so that servers of all versions understand it.
    fn pack_arguments(&self) -> Result<Vec<u8>, msgpack::Error> {
        msgpack::to_vec(self)
    }

    /// Decodes the query of a caller of any version.
    fn unpack_arguments(args: &[u8]) -> Result<Self, msgpack::Error> {
        msgpack::from_slice(args)
    }

    /// Like `pack`, in the form that this caller understands. Not for queries whose responses are shared.
    fn pack_for(&self, answer: Self::Answer, _call: &Recipient<'_>) -> Result<Fields, msgpack::Error> {
        self.pack(answer)
    }

    /// Adds the datacenter to responses that include it.
    fn place(&self, fields: Fields, _datacenter: &str) -> Result<Fields, msgpack::Error> {
        Ok(fields)
    }

    /// Encodes the result and metadata fields as the response body. For most methods this is a plain map.
    fn seal(&self, fields: Fields) -> Result<Vec<u8>, msgpack::Error> {
        fields.encode()
    }
    fn open(&self, body: &[u8]) -> Result<Fields, msgpack::Error> {
        Fields::decode(body)
    }

    /// Fails for results that are valid locally but are reported as errors over RPC.
    fn refuse(&self, _answer: &Self::Answer) -> Result<(), Error> {
        Ok(())
    }

    /// Translates the node and service addresses of another datacenter to their WAN addresses.
    fn translate(&self, _answer: &mut Self::Answer, _to: WanAddress) {}

    /// Applies a `?filter=` expression to the rows, if this method supports filtering.
    fn filter(&self, _answer: &mut Self::Answer, _expression: &str) -> Result<(), Error> {
        Ok(())
    }
}

/// Any [`RpcQuery`], as a client needs it.
pub trait AnyRpcQuery: AnyQuery {
    fn spec(&self) -> &'static MethodSpec;
    /// What evaluating it costs. `None` if its responses are neither reused nor cached by a server.
    fn reuse(&self) -> Option<Cost>;
    /// Encodes the query without the common options.
    fn encode(&self) -> Result<Vec<u8>, msgpack::Error>;
    /// Decodes the response to a read in this mode.
    fn decode_result(&self, body: &[u8], mode: ReadMode) -> Result<QueryResult<AnyAnswer>, msgpack::Error>;
    /// Decodes only its metadata.
    fn decode_meta(&self, body: &[u8], mode: ReadMode) -> Result<QueryMeta, msgpack::Error>;
    fn discovery(&self) -> Option<&dyn Discovery>;
    fn boxed(&self) -> Box<dyn AnyRpcQuery>;
}

impl<Q: RpcQuery> AnyRpcQuery for Q {
    fn spec(&self) -> &'static MethodSpec {
        &Q::SPEC
    }

    fn reuse(&self) -> Option<Cost> {
        Q::SPEC.caching.reuse.filter(|_| !self.is_sorted_by_distance())
    }

    fn encode(&self) -> Result<Vec<u8>, msgpack::Error> {
        self.pack_arguments()
    }

    fn decode_result(&self, body: &[u8], mode: ReadMode) -> Result<QueryResult<AnyAnswer>, msgpack::Error> {
        let fields = self.open(body)?;
        let meta = fields.meta()?.facts(mode);
        Ok(QueryResult { answer: AnyAnswer::new(self.unpack(&fields)?), meta })
    }

    fn decode_meta(&self, body: &[u8], mode: ReadMode) -> Result<QueryMeta, msgpack::Error> {
        Ok(self.open(body)?.meta()?.facts(mode))
    }

    fn discovery(&self) -> Option<&dyn Discovery> {
        self.as_discovery()
    }

    fn boxed(&self) -> Box<dyn AnyRpcQuery> {
        Box::new(self.clone())
    }
}

/// The fields common to all calls (`structs.QueryOptions`, `WriteRequest` and the datacenter).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Options {
    pub datacenter: String,
    #[serde(with = "acl::secret::exposed")]
    pub token: Secret,
    pub min_query_index: u64,
    /// Nanoseconds.
    pub max_query_time: i64,
    pub allow_stale: bool,
    pub require_consistent: bool,
    pub use_cache: bool,
    pub max_stale_duration: i64,
    pub max_age: i64,
    pub must_revalidate: bool,
    pub stale_if_error: i64,
    /// When encoding, the query may supply this field.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub filter: String,
    pub allow_not_modified_response: bool,
    /// Only decoded. When encoding, the query supplies this field.
    #[serde(skip_serializing)]
    pub source: Origin,
    #[serde(skip_serializing)]
    pub agent: Origin,
    /// Only decoded. Boxed, because each parked query holds these options.
    #[serde(skip_serializing)]
    pub sync_stamp: Option<Box<Stamp>>,
    /// Only decoded: see [`super::receipt::Identity`].
    #[serde(skip_serializing)]
    pub write_identity: Option<Box<bytes::Bytes>>,
}

/// The part of `structs.QuerySource` that matters for cross-datacenter requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Origin {
    pub datacenter: String,
}

impl Options {
    pub(crate) fn of(datacenter: &str, options: &ReadOptions, may: &dyn Authorizer) -> Self {
        Options {
            datacenter: datacenter.to_owned(),
            token: may.secret().cloned().unwrap_or_default(),
            min_query_index: options.min_index.0,
            max_query_time: i64::try_from(options.wait.as_nanos()).unwrap_or(i64::MAX),
            allow_stale: options.mode == ReadMode::Stale,
            require_consistent: options.mode == ReadMode::Consistent,
            max_stale_duration: options.max_stale.map_or(0, |span| i64::try_from(span.as_nanos()).unwrap_or(i64::MAX)),
            ..Options::default()
        }
    }

    pub(crate) fn mode(&self) -> ReadMode {
        match (self.require_consistent, self.allow_stale) {
            (true, _) => ReadMode::Consistent,
            (false, true) => ReadMode::Stale,
            (false, false) => ReadMode::Default,
        }
    }

    pub(crate) fn read_options(&self) -> ReadOptions {
        let wait = u64::try_from(self.max_query_time).ok().map(Duration::from_nanos);
        ReadOptions::blocking(Index(self.min_query_index), wait, self.mode(), &mut rand::rng())
    }
}

/// Response metadata (`structs.QueryMeta`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Meta {
    pub index: u64,
    /// Nanoseconds.
    pub last_contact: i64,
    pub known_leader: bool,
    pub consistency_level: String,
    pub not_modified: bool,
    pub backend: i64,
    #[serde(rename = "ResultsFilteredByACLs")]
    pub results_filtered_by_acls: bool,
}

impl From<QueryMeta> for Meta {
    fn from(meta: QueryMeta) -> Self {
        Meta {
            index: meta.index.0,
            last_contact: i64::try_from(meta.last_contact.as_nanos()).unwrap_or(i64::MAX),
            known_leader: meta.known_leader,
            results_filtered_by_acls: meta.filtered,
            ..Meta::default()
        }
    }
}

impl Meta {
    pub(crate) fn facts(&self, mode: ReadMode) -> QueryMeta {
        QueryMeta {
            index: Index(self.index.max(1)),
            known_leader: self.known_leader,
            last_contact: Duration::from_nanos(u64::try_from(self.last_contact).unwrap_or(0)),
            mode,
            filtered: self.results_filtered_by_acls,
        }
    }
}

/// Encodes a query as RPC arguments.
pub(crate) fn pack_query(query: &dyn AnyRpcQuery, options: Options) -> Result<Vec<u8>, msgpack::Error> {
    Fields::decode(&query.encode()?)?.and(Fields::all(&options)?).encode()
}

/// Encodes a query result as a response body.
pub(crate) fn pack_answer<Q: RpcQuery>(
    query: &Q,
    answer: QueryResult<Q::Answer>,
    datacenter: &str,
) -> Result<Vec<u8>, msgpack::Error> {
    let fields = query.place(query.pack(answer.answer)?, datacenter)?;
    query.seal(fields.with_meta(answer.meta)?)
}
