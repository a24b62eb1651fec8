//! The messages of enrollment.
//!
//! Those of `auto_config` are protobuf inside a msgpack byte string. As JSON they are Consul's `auto-config.json`. They
//! contain secrets, and so have no `Debug`. Fields that no agent needs are left out.

use prost::Message;
use serde::{Deserialize, Serialize};
use state::ca::{IssuedCert, Roots};
use wire::time::GoTime;

/// The answer of `AutoEncrypt.Sign` (`structs.SignedResponse`).
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Signed {
    pub issued_cert: IssuedCert,
    #[serde(rename = "ConnectCARoots")]
    pub roots: Roots,
    /// The authorities of the servers' own certificates.
    #[serde(rename = "ManualCARoots")]
    pub authorities: Vec<String>,
    pub verify_server_hostname: bool,
}

impl From<Signed> for Grant {
    fn from(signed: Signed) -> Self {
        let tls = Tls { verify_server_hostname: signed.verify_server_hostname, ..Tls::default() };
        Grant {
            config: Some(Config { tls: Some(tls), ..Config::default() }),
            ca_roots: Some(signed.roots.into()),
            certificate: Some(signed.issued_cert.into()),
            extra_ca_certificates: signed.authorities,
        }
    }
}

impl From<Roots> for TrustedRoots {
    fn from(Roots { active_root_id, trust_domain, roots }: Roots) -> Self {
        let roots = roots.into_iter().map(|root| TrustedRoot {
            id: root.id,
            signing_key_id: root.signing_key_id,
            root_cert: root.root_cert,
            intermediate_certs: root.intermediate_certs,
            active: root.active,
        });
        TrustedRoots { active_root_id, trust_domain, roots: roots.collect() }
    }
}

impl From<IssuedCert> for Leaf {
    fn from(issued: IssuedCert) -> Self {
        let time = |time: GoTime| Some(Timestamp { seconds: time.unix_seconds() });
        Leaf {
            serial_number: issued.serial_number,
            cert_pem: issued.cert_pem,
            private_key_pem: String::new(),
            agent: issued.agent,
            agent_uri: issued.agent_uri,
            valid_after: time(issued.valid_after),
            valid_before: time(issued.valid_before),
            raft_index: Some(RaftIndex { create_index: issued.create_index.0, modify_index: issued.modify_index.0 }),
        }
    }
}

/// The arguments of `AutoConfig.InitialConfiguration`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct Request {
    #[prost(string, tag = "1")]
    pub datacenter: String,
    #[prost(string, tag = "2")]
    pub node: String,
    #[prost(string, tag = "4")]
    pub segment: String,
    #[prost(string, tag = "5")]
    pub jwt: String,
    #[prost(string, tag = "7")]
    pub csr: String,
    #[prost(string, tag = "8")]
    pub partition: String,
}

/// What a client agent gets (`AutoConfigResponse`).
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Grant {
    #[prost(message, optional, tag = "1")]
    pub config: Option<Config>,
    #[prost(message, optional, tag = "2")]
    #[serde(rename = "CARoots")]
    pub ca_roots: Option<TrustedRoots>,
    #[prost(message, optional, tag = "3")]
    pub certificate: Option<Leaf>,
    #[prost(string, repeated, tag = "4")]
    #[serde(rename = "ExtraCACertificates")]
    pub extra_ca_certificates: Vec<String>,
}

/// The settings that `auto_config` distributes.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub struct Config {
    #[prost(string, tag = "1")]
    pub datacenter: String,
    #[prost(string, tag = "2")]
    pub primary_datacenter: String,
    #[prost(string, tag = "3")]
    pub node_name: String,
    #[prost(message, optional, tag = "5")]
    #[serde(rename = "ACL")]
    pub acl: Option<Acl>,
    #[prost(message, optional, tag = "7")]
    pub gossip: Option<Gossip>,
    #[prost(message, optional, tag = "8")]
    #[serde(rename = "TLS")]
    pub tls: Option<Tls>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub struct Acl {
    #[prost(bool, tag = "1")]
    pub enabled: bool,
    #[prost(string, tag = "2")]
    #[serde(rename = "PolicyTTL")]
    pub policy_ttl: String,
    #[prost(string, tag = "3")]
    #[serde(rename = "RoleTTL")]
    pub role_ttl: String,
    #[prost(string, tag = "4")]
    #[serde(rename = "TokenTTL")]
    pub token_ttl: String,
    #[prost(string, tag = "5")]
    pub down_policy: String,
    #[prost(string, tag = "6")]
    pub default_policy: String,
    #[prost(bool, tag = "7")]
    pub enable_key_list_policy: bool,
    #[prost(message, optional, tag = "8")]
    pub tokens: Option<Tokens>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub struct Tokens {
    #[prost(string, tag = "5")]
    pub agent: String,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub struct Gossip {
    #[prost(message, optional, tag = "1")]
    pub encryption: Option<Encryption>,
    #[prost(string, repeated, tag = "2")]
    #[serde(rename = "RetryJoinLAN")]
    pub retry_join_lan: Vec<String>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub struct Encryption {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(bool, tag = "2")]
    pub verify_incoming: bool,
    #[prost(bool, tag = "3")]
    pub verify_outgoing: bool,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub struct Tls {
    #[prost(bool, tag = "1")]
    pub verify_outgoing: bool,
    #[prost(bool, tag = "2")]
    pub verify_server_hostname: bool,
    #[prost(string, tag = "3")]
    pub cipher_suites: String,
    #[prost(string, tag = "4")]
    pub min_version: String,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct TrustedRoots {
    #[prost(string, tag = "1")]
    #[serde(rename = "ActiveRootID")]
    pub active_root_id: String,
    #[prost(string, tag = "2")]
    pub trust_domain: String,
    #[prost(message, repeated, tag = "3")]
    pub roots: Vec<TrustedRoot>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct TrustedRoot {
    #[prost(string, tag = "1")]
    #[serde(rename = "ID")]
    pub id: String,
    #[prost(string, tag = "4")]
    #[serde(rename = "SigningKeyID")]
    pub signing_key_id: String,
    #[prost(string, tag = "8")]
    pub root_cert: String,
    #[prost(string, repeated, tag = "9")]
    pub intermediate_certs: Vec<String>,
    #[prost(bool, tag = "12")]
    pub active: bool,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[prost(skip_debug)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Leaf {
    #[prost(string, tag = "1")]
    pub serial_number: String,
    #[prost(string, tag = "2")]
    #[serde(rename = "CertPEM")]
    pub cert_pem: String,
    #[prost(string, tag = "3")]
    #[serde(rename = "PrivateKeyPEM")]
    pub private_key_pem: String,
    #[prost(string, tag = "6")]
    pub agent: String,
    #[prost(string, tag = "7")]
    #[serde(rename = "AgentURI")]
    pub agent_uri: String,
    #[prost(message, optional, tag = "8")]
    #[serde(skip)]
    pub valid_after: Option<Timestamp>,
    #[prost(message, optional, tag = "9")]
    #[serde(skip)]
    pub valid_before: Option<Timestamp>,
    #[prost(message, optional, tag = "11")]
    #[serde(skip)]
    pub raft_index: Option<RaftIndex>,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct Timestamp {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct RaftIndex {
    #[prost(uint64, tag = "1")]
    pub create_index: u64,
    #[prost(uint64, tag = "2")]
    pub modify_index: u64,
}
