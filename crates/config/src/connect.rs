//! The `connect` block.
//!
//! Not here: what the settings of a CA provider mean (`ca::settings`).

use serde_json::{Map, Value};

use crate::Runtime;

/// Keys of `ca_config` as the HTTP API spells them. Files spell them in snake case.
const CA_KEYS: &[&str] = &[
    "Address",
    "CAFile",
    "CAPath",
    "CSRMaxConcurrent",
    "CSRMaxPerSecond",
    "CertFile",
    "DeleteOnExit",
    "ExistingARN",
    "IntermediateCertTTL",
    "IntermediatePKINamespace",
    "IntermediatePKIPath",
    "KeyFile",
    "LeafCertTTL",
    "PrivateKey",
    "PrivateKeyBits",
    "PrivateKeyType",
    "RootCert",
    "RootCertTTL",
    "RootPKINamespace",
    "RootPKIPath",
    "TLSServerName",
    "TLSSkipVerify",
    "Token",
];

impl Runtime {
    /// Whether the service mesh is on. Certificates for agents need its CA, and so turn it on.
    #[must_use]
    pub fn connect_enabled(&self) -> bool {
        let keys = ["connect.enabled", "auto_encrypt.allow_tls", "auto_config.enabled"];
        keys.iter().any(|key| self.merged.bool(key) == Some(true))
    }

    /// `connect.ca_config`, with the keys of the HTTP API.
    #[must_use]
    pub fn ca_config(&self) -> Map<String, Value> {
        let translate = |key: String| {
            let known = CA_KEYS.iter().find(|known| known.eq_ignore_ascii_case(&key.replace('_', "")));
            known.map_or(key, |known| (*known).to_owned())
        };
        self.merged.root.free("connect.ca_config").into_iter().map(|(key, value)| (translate(key), value)).collect()
    }
}
