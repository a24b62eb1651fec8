//! `tls_cipher_suites`: the names that are accepted.
//!
//! Invariants: a list that leaves no suite for TLS 1.2 is an error, because clients would be refused without an
//! explanation. Suites of TLS 1.3 cannot be chosen.

use super::Reader;

/// Suites that connections can use.
const USABLE: [&str; 6] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];

/// Suites that Consul accepts and our TLS library does not have.
const UNSUPPORTED: [&str; 4] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
];

/// Splits a list into suite names.
pub(super) fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty())
}

impl Reader<'_> {
    /// Checks the list of one section of `tls`.
    pub(super) fn check_cipher_suites(&mut self, section: &str) {
        let path = format!("tls.{section}.tls_cipher_suites");
        let Some(list) = self.merged.text(&path) else { return };
        let own_version = self.merged.text(&format!("tls.{section}.tls_min_version"));
        if own_version.or_else(|| self.merged.text("tls.defaults.tls_min_version")) == Some("TLSv1_3") {
            self.faults.push(format!("{path}: TLS 1.3 cipher suites are not configurable"));
            return;
        }
        let unknown: Vec<&str> =
            split(list).filter(|name| !USABLE.contains(name) && !UNSUPPORTED.contains(name)).collect();
        if !unknown.is_empty() {
            self.faults.push(format!(
                "{path}: invalid TLS cipher suites: no matching Consul Agent TLS cipher suite found for {}; known are {}",
                unknown.join(","),
                USABLE.join(",")
            ));
            return;
        }
        let unsupported: Vec<&str> = split(list).filter(|name| UNSUPPORTED.contains(name)).collect();
        if unsupported.is_empty() {
            return;
        }
        let unsupported_text = format!("{path}: CBC suites are not supported: {}", unsupported.join(","));
        if split(list).any(|name| USABLE.contains(&name)) {
            self.warnings.push(format!("{unsupported_text}; the other suites are used"));
        } else {
            self.faults.push(format!("{unsupported_text}; add at least one of {}", USABLE.join(",")));
        }
    }
}
