//! The certificate and key that identify us, from files.
//!
//! Invariants: an error names the file and the reason, because its reader may not have created the file. A certificate
//! is sent as it is: it is up to clients to judge its version and extensions.

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use x509_parser::parse_x509_certificate;
use x509_parser::public_key::PublicKey;

use super::{SettingsError, authorities, certificates, open_error, read_bounded};

/// The smallest RSA key that the TLS library can sign with.
const RSA_BITS_MIN: usize = 2048;
const NO_CERTIFICATE: &str = "tls: failed to find any PEM data in certificate input";
const OTHER_KEY: &str = "tls: private key does not match public key";

/// Refuses authorities that cannot be read, even if they are not used to verify a peer.
pub fn check_authorities(ca_file: Option<&Path>, ca_path: Option<&Path>) -> Result<(), SettingsError> {
    let Some(path) = ca_file.or(ca_path) else { return Ok(()) };
    if authorities(ca_file, ca_path)?.is_empty() {
        return Err(SettingsError::Authorities(path.display().to_string(), "no CAs found".to_owned()));
    }
    Ok(())
}

/// A certificate with its chain, and its key, as PEM text.
#[derive(Clone, PartialEq, Eq)]
pub struct PemIdentity {
    pub certificate: String,
    pub key: String,
}

impl std::fmt::Debug for PemIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PemIdentity").finish_non_exhaustive()
    }
}

impl PemIdentity {
    pub(super) fn parse(&self) -> Result<Arc<SingleCertAndKey>, SettingsError> {
        let fault = |reason: &str| SettingsError::Identity(reason.to_owned());
        let chain = certificates(self.certificate.as_bytes());
        let own = chain.first().ok_or_else(|| fault(NO_CERTIFICATE))?;
        let private = private_key(self.key.as_bytes()).map_err(fault)?;
        let signing = aws_lc_rs::default_provider().key_provider.load_private_key(private);
        let signing = signing.map_err(|error| fault(&unusable(own, &error)))?;
        if has_other_key(own, &*signing) {
            return Err(fault(OTHER_KEY));
        }
        Ok(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, signing))))
    }
}

/// Reads a certificate with its chain, and its key.
pub(super) fn read_identity(cert: &Path, key: &Path) -> Result<Arc<SingleCertAndKey>, SettingsError> {
    let open = |path: &Path| read_bounded(path).map_err(|error| SettingsError::Identity(open_error(path, &error)));
    let fault = |reason: String, path: &Path| SettingsError::Identity(format!("{reason}: {}", path.display()));
    let chain = certificates(&open(cert)?);
    let Some(own) = chain.first() else {
        return Err(fault(NO_CERTIFICATE.to_owned(), cert));
    };
    let private = private_key(&open(key)?).map_err(|reason| fault(reason.to_owned(), key))?;
    let signing = aws_lc_rs::default_provider().key_provider.load_private_key(private);
    let signing = signing.map_err(|error| fault(unusable(own, &error), key))?;
    if has_other_key(own, &*signing) {
        return Err(fault(format!("{OTHER_KEY} of {}", cert.display()), key));
    }
    Ok(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, signing))))
}

/// rustls has such a check, but it refuses certificates of version 1.
fn has_other_key(own: &CertificateDer<'_>, signing: &dyn SigningKey) -> bool {
    let keys = parse_x509_certificate(own).ok().zip(signing.public_key());
    keys.is_some_and(|((_, parsed), public)| parsed.public_key().raw != public.as_ref())
}

pub(super) fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, &'static str> {
    // Encryption is indicated by either the PEM label or a header line.
    if pem.windows(b"ENCRYPTED".len()).any(|window| window == b"ENCRYPTED") {
        return Err("tls: the private key is encrypted, which is not supported; store it without a passphrase");
    }
    PrivateKeyDer::from_pem_reader(pem).map_err(|_| "tls: failed to find any PEM data in key input")
}

/// Why a key cannot sign. The size of an RSA key is also in the certificate.
fn unusable(own: &CertificateDer<'_>, error: &rustls::Error) -> String {
    if let Ok((_, parsed)) = parse_x509_certificate(own)
        && let Ok(PublicKey::RSA(key)) = parsed.public_key().parsed()
        && (1..RSA_BITS_MIN).contains(&key.key_size())
    {
        return format!("tls: an RSA key of {} bits is too small, {RSA_BITS_MIN} are needed", key.key_size());
    }
    format!("tls: failed to parse private key: {error}")
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::{check_authorities, read_identity};

    fn sample(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tls/samples").join(name)
    }

    #[track_caller]
    fn refuses(cert: &str, key: &str, words: &str) {
        let error = read_identity(&sample(cert), &sample(key)).expect_err("it is refused").to_string();
        assert!(error.contains(words), "{words:?} is not in {error}");
        assert!(error.ends_with(key), "{error} does not end with the file");
    }

    #[test]
    fn a_certificate_without_extensions_is_shown() {
        assert!(read_identity(&sample("version-1.pem"), &sample("version-1.key")).is_ok());
    }

    #[test]
    fn a_key_that_cannot_be_used_is_named_with_the_reason() {
        refuses("version-1.pem", "encrypted.key", "the private key is encrypted");
        refuses("version-1.pem", "encrypted-in-part.key", "the private key is encrypted");
        refuses("rsa-1024.pem", "rsa-1024.key", "an RSA key of 1024 bits is too small, 2048 are needed");
        refuses("rsa-1024.pem", "version-1.key", "private key does not match public key");
        refuses("version-1.pem", "version-1.pem", "failed to find any PEM data in key input");
    }

    #[test]
    fn cas_are_loaded_even_without_verification() {
        assert!(check_authorities(None, None).is_ok());
        assert!(check_authorities(Some(&sample("version-1.pem")), None).is_ok());
        let missing = sample("missing.pem");
        let error = check_authorities(Some(&missing), None).expect_err("it is refused").to_string();
        assert!(error.contains("missing.pem") && error.contains("no such file or directory"), "{error}");
        assert!(check_authorities(Some(&sample("version-1.key")), None).is_err());
        let empty = tempfile::tempdir().expect("there is room");
        assert!(check_authorities(None, Some(empty.path())).is_err());
    }
}
