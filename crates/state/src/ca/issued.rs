//! A leaf certificate as servers and agents hand it out. Leaves are not stored.

use ::ca::{Certificate, Subject};
use acl::Secret;
use serde::{Deserialize, Serialize};
use wire::time::GoTime;

use super::Root;
use crate::Index;

/// `structs.IssuedCert`. Only the names that fit its subject are set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IssuedCert {
    pub serial_number: String,
    /// The leaf, followed by the intermediates.
    #[serde(rename = "CertPEM")]
    pub cert_pem: String,
    /// Added by the agent that generated the key. Servers never see it.
    #[serde(rename = "PrivateKeyPEM", with = "acl::secret::exposed", skip_serializing_if = "Secret::is_empty")]
    pub private_key_pem: Secret,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    #[serde(rename = "ServiceURI", skip_serializing_if = "String::is_empty")]
    pub service_uri: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub agent: String,
    #[serde(rename = "AgentURI", skip_serializing_if = "String::is_empty")]
    pub agent_uri: String,
    #[serde(rename = "ServerURI", skip_serializing_if = "String::is_empty")]
    pub server_uri: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    #[serde(rename = "KindURI", skip_serializing_if = "String::is_empty")]
    pub kind_uri: String,
    pub valid_after: GoTime,
    pub valid_before: GoTime,
    pub create_index: Index,
    pub modify_index: Index,
}

impl IssuedCert {
    #[must_use]
    pub fn new(leaf: &Certificate, subject: Subject, root: &Root, index: Index) -> Self {
        let uri = leaf.uris.first().cloned().unwrap_or_default();
        let issued = IssuedCert {
            serial_number: leaf.serial_number(),
            cert_pem: root.chain(leaf),
            valid_after: GoTime::from_unix(leaf.not_before, 0),
            valid_before: GoTime::from_unix(leaf.not_after, 0),
            create_index: index,
            modify_index: index,
            ..IssuedCert::default()
        };
        match subject {
            Subject::Service { name, .. } => IssuedCert { service: name, service_uri: uri, ..issued },
            Subject::Agent { node, .. } => IssuedCert { agent: node, agent_uri: uri, ..issued },
            Subject::Server { .. } => IssuedCert { server_uri: uri, ..issued },
            Subject::MeshGateway { .. } => IssuedCert { kind: "mesh-gateway".to_owned(), kind_uri: uri, ..issued },
            Subject::Authority => issued,
        }
    }
}
