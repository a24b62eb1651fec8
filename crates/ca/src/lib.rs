//! Certificates of the service mesh as values: SPIFFE IDs, signing requests, and the certificates made from them.
//!
//! Invariants: keys, serial numbers and times are arguments; times are Unix seconds. A [`Csr`] has a valid signature.
//! No error contains a private key.
//!
//! Not here: what is stored (`state::ca`), authorization of requests (`state::ca::admit`), key generation and Vault
//! (`cluster::features::ca`), the cache of leaf certificates (`agent::trust::ca`).

mod certificate;
mod csr;
mod der;
mod issuer;
mod key;
pub mod settings;
mod spiffe;
#[cfg(test)]
mod tests;

use std::fmt;

pub use crate::certificate::Certificate;
pub use crate::csr::{Csr, Names};
pub use crate::issuer::{Issuer, Terms, authority_name};
pub use crate::key::{KeyKind, PrivateKey};
pub use crate::spiffe::{SpiffeId, Subject, trust_domain};

/// Why a certificate, key, request or setting cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error(String);

impl Error {
    pub fn new(text: impl Into<String>) -> Self {
        Error(text.into())
    }

    /// Puts what was being done in front of the cause.
    #[must_use]
    pub fn context(self, context: &str) -> Self {
        Error(format!("{context}: {self}"))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

/// Bytes as `0a:1b:2c`, the form of all IDs and serial numbers.
fn colon_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

/// DER as a PEM block with this label.
#[must_use]
pub fn to_pem(label: &str, der: &[u8]) -> String {
    pem::encode_config(&pem::Pem::new(label, der), pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF))
}

/// The contents of the first PEM block, which must have this label.
fn from_pem(label: &str, text: &str) -> Result<Vec<u8>, Error> {
    let block = pem::parse(text).map_err(|_| Error::new("no PEM-encoded data found"))?;
    if block.tag() != label {
        return Err(Error(format!("first PEM-block should be {label} type")));
    }
    Ok(block.into_contents())
}
