//! Where systems keep the certificates of the authorities that they trust.
//!
//! Windows has no such files. Any user could create these paths there, so its lists are empty.

/// Files with all certificates. A system has one of them.
pub const BUNDLES: &[&str] = if cfg!(unix) {
    &[
        "/etc/ssl/certs/ca-certificates.crt",
        "/etc/pki/tls/certs/ca-bundle.crt",
        "/etc/ssl/ca-bundle.pem",
        "/etc/pki/tls/cacert.pem",
        "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
        "/etc/ssl/cert.pem",
    ]
} else {
    &[]
};

/// Directories with a file for each certificate.
pub const DIRECTORIES: &[&str] = if cfg!(unix) { &["/etc/ssl/certs", "/etc/pki/tls/certs"] } else { &[] };
