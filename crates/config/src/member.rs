//! The `cluster` block, which `curule cluster` writes, and the settings that cannot go with it.

use std::net::IpAddr;

use crate::written::RawConfig;
use crate::{Error, Runtime};

impl Runtime {
    /// Whether this agent has its certificate, gossip key and tokens from the cluster.
    #[must_use]
    pub fn is_managed(&self) -> bool {
        is_managed(&self.merged)
    }

    /// Whether this server's certificate for HTTPS comes from the cluster's root.
    #[must_use]
    pub fn has_managed_https(&self) -> bool {
        has_managed_https(&self.merged)
    }

    #[must_use]
    pub fn invitation_file(&self) -> Option<&str> {
        self.merged.text("cluster.invitation_file").filter(|path| !path.is_empty())
    }
}

pub(crate) fn is_managed(merged: &RawConfig) -> bool {
    let has_invitation = merged.text("cluster.invitation_file").is_some_and(|path| !path.is_empty());
    merged.bool("cluster.managed") == Some(true) || has_invitation
}

/// The operator's own certificate wins. Client agents ignore the key, so that all hosts can share a file.
pub(crate) fn has_managed_https(merged: &RawConfig) -> bool {
    let is_on = |key| merged.bool(key) == Some(true);
    let own = merged.text("tls.https.cert_file").or(merged.text("tls.defaults.cert_file"));

    is_managed(merged) && is_on("server") && is_on("cluster.https") && own.is_none_or(str::is_empty)
}

fn is_host_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    name.len() <= 253 && name.split('.').all(|label| (1..=63).contains(&label.len()) && label.bytes().all(is_allowed))
}

pub(crate) fn validate(runtime: &Runtime) -> Result<(), Error> {
    let merged = &runtime.merged;
    if !runtime.is_managed() {
        return match merged.bool("cluster.https") {
            Some(true) => Err(Error::new("cluster.https needs a cluster that `cluster init` has made")),
            _ => Ok(()),
        };
    }

    let is_valid = |name: &&String| name.parse::<IpAddr>().is_ok() || is_host_name(name);
    if let Some(name) = merged.texts("cluster.https_names").iter().find(|name| !is_valid(name)) {
        return Err(Error::new(format!("cluster.https_names: {name:?} is neither a DNS name nor an IP address")));
    }

    let is_federated = !runtime.joining.wan.addresses.is_empty()
        || runtime.federates_through_gateways()
        || !runtime.primary_datacenter.is_empty() && runtime.primary_datacenter != runtime.datacenter;
    if is_federated {
        return Err(Error::new("the federation of a managed cluster is not supported yet. Use cluster peering"));
    }

    let is_off = |key: &str| merged.bool(key) == Some(false);
    let verifications = ["verify_incoming", "verify_outgoing", "verify_server_hostname"];
    let conflicts = [
        (runtime.dev_mode, "-dev"),
        (is_off("cluster.managed"), "cluster.managed = false"),
        (runtime.bootstrap || runtime.bootstrap_expect > 0, "bootstrap or bootstrap_expect"),
        (!runtime.encrypt.key.is_empty(), "encrypt"),
        (!runtime.encrypt.verify_incoming || !runtime.encrypt.verify_outgoing, "encrypt_verify_* = false"),
        (
            verifications.iter().any(|key| is_off(&format!("tls.internal_rpc.{key}"))),
            "tls.internal_rpc.verify_* = false",
        ),
        (runtime.is_enrolled() || runtime.enrolls_agents(), "auto_encrypt or auto_config"),
        (merged.bool("migrate_from_consul") == Some(true), "migrate_from_consul"),
    ];
    match conflicts.into_iter().find(|(is_set, _)| *is_set) {
        None => Ok(()),
        Some((_, key)) => Err(Error::new(format!("a managed cluster has its own keys and founding: remove {key}"))),
    }
}
