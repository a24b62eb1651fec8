//! The `connect`, `auto_encrypt` and `auto_config` blocks.
//!
//! Not here: what the settings of a CA provider mean (`ca::settings`).

use serde_json::{Map, Value};

use crate::{Error, Runtime};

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
        keys.iter().any(|key| self.is_on(key))
    }

    #[must_use]
    pub fn peering_enabled(&self) -> bool {
        self.is_on("peering.enabled")
    }

    /// Whether the servers of peers may connect to `ports.grpc_tls`.
    #[must_use]
    pub fn accepts_peers(&self) -> bool {
        self.server && self.peering_enabled() && self.connect_enabled() && self.ports.grpc_tls.is_some()
    }

    /// Whether the servers of other datacenters are reached through mesh gateways.
    #[must_use]
    pub fn federates_through_gateways(&self) -> bool {
        self.is_on("connect.enable_mesh_gateway_wan_federation")
    }

    /// Whether this agent gets its certificate from the servers.
    #[must_use]
    pub fn is_enrolled(&self) -> bool {
        self.is_on("auto_encrypt.tls") || self.is_on("auto_config.enabled")
    }

    /// Whether the operator has asked for that certificate for gRPC. `ports.grpc_tls` uses it in any case.
    #[must_use]
    pub fn asks_for_issued_grpc_certificate(&self) -> bool {
        self.is_enrolled() && self.merged.bool("tls.grpc.use_auto_cert") == Some(true)
    }

    /// Whether this server gives certificates to client agents.
    #[must_use]
    pub fn enrolls_agents(&self) -> bool {
        self.is_on("auto_encrypt.allow_tls") || self.is_on("auto_config.authorization.enabled")
    }

    fn is_on(&self, key: &str) -> bool {
        self.merged.bool(key) == Some(true)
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

/// Checks the settings that `auto_config` depends on.
pub(crate) fn validate(runtime: &Runtime) -> Result<(), Error> {
    let (asks, answers) = (runtime.is_on("auto_config.enabled"), runtime.is_on("auto_config.authorization.enabled"));
    let (rpc, acl) = (&runtime.tls.internal_rpc, &runtime.acl);
    let lacks_local_tokens =
        acl.enabled && runtime.primary_datacenter != runtime.datacenter && !acl.enable_token_replication;
    let rules = [
        (
            answers && lacks_local_tokens,
            "Enabling auto-config authorization (auto_config.authorization.enabled) in non primary datacenters with \
             ACLs enabled (acl.enabled) requires also enabling ACL token replication (acl.enable_token_replication)",
        ),
        (answers && !runtime.server, "auto_config.authorization.enabled cannot be set to true for client agents"),
        (
            answers && rpc.identity.is_none(),
            "auto_config.authorization.enabled cannot be set without providing a TLS certificate for the server",
        ),
        (
            asks && !rpc.verify_outgoing,
            "auto_config.enabled cannot be set without configuring TLS for server communications",
        ),
        (asks && runtime.server, "auto_config.enabled cannot be set to true for server agents."),
        (
            asks && runtime.joining.auto_config_servers.is_empty(),
            "auto_config.enabled is set without providing a list of addresses",
        ),
    ];
    rules.into_iter().find(|(is_broken, _)| *is_broken).map_or(Ok(()), |(_, text)| Err(Error::new(text)))
}

pub(crate) fn warn(runtime: &Runtime, warnings: &mut Vec<String>) {
    let rpc = &runtime.tls.internal_rpc;
    let rules = [
        (
            runtime.is_on("auto_encrypt.allow_tls") && !rpc.verify_incoming,
            "if auto_encrypt.allow_tls is turned on, tls.internal_rpc.verify_incoming should be enabled once all agents \
             have certificates",
        ),
        (
            runtime.is_on("auto_encrypt.tls") && rpc.ca_file.is_none() && rpc.ca_path.is_none(),
            "auto_encrypt.tls is set without a ca_file: the agent token is sent to a server that cannot be verified",
        ),
        (
            runtime.merged.text("connect.ca_provider") == Some("aws-pca"),
            "the CA provider aws-pca is not supported yet: no certificates can be issued",
        ),
    ];
    warnings.extend(rules.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()));
    for key in ["auto_encrypt.ip_san", "auto_config.ip_sans"] {
        let invalid = runtime.merged.texts(key).iter().filter(|text| text.parse::<std::net::IpAddr>().is_err());
        warnings.extend(invalid.map(|text| format!("Cannot parse ip {text:?} from {key}")));
    }
}
