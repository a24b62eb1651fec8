//! The request and the response of the RPC method that runs several reads.

use acl::Secret;
use answers::chunks::Piece;
use answers::patch::Patch;
use serde::{Deserialize, Serialize};
use state::Level;
use state::kv::Octets;

use crate::MethodSpec;

/// Each read has its own token, and counts against the rate limit by itself.
pub(crate) const SPEC: MethodSpec =
    MethodSpec::query("Internal.ReadMany", Level::MIGRATION).sent_to_older_servers().exempt().without_token();

/// The first fields are the common read options. Only a single read may block.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Request {
    pub datacenter: String,
    pub allow_stale: bool,
    pub min_query_index: u64,
    /// Nanoseconds.
    pub max_query_time: i64,
    pub reads: Vec<Read>,
    /// If false, the server sends only the hash of a large response.
    pub wants_large: bool,
    /// The hashes of the chunks that the agent has of an earlier large response.
    pub chunks: Octets,
    /// Older agents cannot apply a [`Patch`], and older servers send none.
    pub takes_patches: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Read {
    pub method: String,
    /// The encoded query, without the common read options.
    pub args: Octets,
    #[serde(with = "acl::secret::exposed")]
    pub token: Secret,
    /// The hashes of the responses that the agent holds for this query.
    pub held: Octets,
    /// Set if a blocking read waits for a response with another hash, instead of a higher index. It also returns when
    /// the token's permissions change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follows: Option<Octets>,
    /// The hash of the response that the agent has cached. A read that waits for a higher index then also returns when
    /// the token's permissions change, or have changed that response. Older servers ignore it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cached: Option<Octets>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Reply {
    pub known_leader: bool,
    /// Nanoseconds.
    pub last_contact: u64,
    /// One for each read.
    pub results: Vec<ReadResult>,
    /// Each response at most once.
    pub bodies: Vec<Body>,
}

/// Without a digest and without an error, the read was not run and needs a plain call.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ReadResult {
    pub digest: Octets,
    pub index: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error_kind: String,
}

/// A response of the query's own method, without its metadata.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Body {
    pub digest: Octets,
    pub pieces: Vec<Piece>,
    /// In place of the pieces, for a response that the read has named as held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub patch: Option<Patch>,
}
