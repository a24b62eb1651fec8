//! Connections without certificate verification (`tls_skip_verify`). Any certificate is accepted, even if it is
//! expired, is X.509 v1, is signed with SHA-1 or has unknown extensions.
//!
//! Invariants: the peer must prove that it holds the certificate's key. The exception is an RSA key under 2048 bits
//! with a padding that the library supports only for larger keys.

use aws_lc_rs::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use x509_parser::public_key::PublicKey;

/// The accepted handshake signature schemes, in order of preference. SHA-1 is for servers that support nothing else.
const SCHEMES: &[SignatureScheme] = &[
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP521_SHA512,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
    SignatureScheme::RSA_PKCS1_SHA1,
    SignatureScheme::ECDSA_SHA1_Legacy,
];
/// The smallest RSA key that the library verifies all signatures of.
const RSA_BITS_MIN: usize = 2048;

/// Stands for a scheme that does not fit the certificate's key: it fails with every RSA and ECDSA key.
const MISFIT: &dyn VerificationAlgorithm = &signature::ED25519;

#[derive(Debug)]
pub(super) struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify(message, cert, dss.scheme, dss.signature())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify(message, cert, dss.scheme, dss.signature())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.to_vec()
    }
}

/// Verifies a signature with the key of a certificate. Nothing else in the certificate is checked.
fn verify(
    message: &[u8],
    cert: &CertificateDer<'_>,
    scheme: SignatureScheme,
    signed: &[u8],
) -> Result<HandshakeSignatureValid, Error> {
    let malformed = || Error::InvalidCertificate(CertificateError::BadEncoding);
    let (_, certificate) = x509_parser::parse_x509_certificate(cert).map_err(|_| malformed())?;
    let key = certificate.public_key();
    let algorithm = match key.parsed().map_err(|_| malformed())? {
        PublicKey::RSA(rsa) => rsa_algorithm(scheme, bits(rsa.modulus)),
        PublicKey::EC(point) => ecdsa_algorithm(scheme, point.data().len()),
        _ => Some(&signature::ED25519 as &dyn VerificationAlgorithm),
    };
    let Some(algorithm) = algorithm else { return Ok(HandshakeSignatureValid::assertion()) };
    UnparsedPublicKey::new(algorithm, &key.subject_public_key.data)
        .verify(message, signed)
        .map(|()| HandshakeSignatureValid::assertion())
        .map_err(|_| Error::InvalidCertificate(CertificateError::BadSignature))
}

/// The bit length of a big-endian number.
fn bits(number: &[u8]) -> usize {
    let start = number.iter().position(|byte| *byte != 0).unwrap_or(number.len());
    let zeros = number.get(start).map_or(0, |byte| byte.leading_zeros() as usize);
    (number.len() - start) * 8 - zeros
}

/// Returns `None` if the library has no algorithm for this key size.
fn rsa_algorithm(scheme: SignatureScheme, bits: usize) -> Option<&'static dyn VerificationAlgorithm> {
    let algorithm: &'static dyn VerificationAlgorithm = match scheme {
        SignatureScheme::RSA_PKCS1_SHA1 => &signature::RSA_PKCS1_1024_8192_SHA1_FOR_LEGACY_USE_ONLY,
        SignatureScheme::RSA_PKCS1_SHA256 => &signature::RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
        SignatureScheme::RSA_PKCS1_SHA512 => &signature::RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY,
        SignatureScheme::RSA_PKCS1_SHA384
        | SignatureScheme::RSA_PSS_SHA256
        | SignatureScheme::RSA_PSS_SHA384
        | SignatureScheme::RSA_PSS_SHA512
            if bits < RSA_BITS_MIN =>
        {
            return None;
        }
        SignatureScheme::RSA_PKCS1_SHA384 => &signature::RSA_PKCS1_2048_8192_SHA384,
        SignatureScheme::RSA_PSS_SHA256 => &signature::RSA_PSS_2048_8192_SHA256,
        SignatureScheme::RSA_PSS_SHA384 => &signature::RSA_PSS_2048_8192_SHA384,
        SignatureScheme::RSA_PSS_SHA512 => &signature::RSA_PSS_2048_8192_SHA512,
        _ => MISFIT,
    };
    // Keys under 1024 bits fit no algorithm at all.
    (bits >= 1024).then_some(algorithm)
}

/// Before TLS 1.3 the scheme names the hash only, and the key's point tells the curve.
fn ecdsa_algorithm(scheme: SignatureScheme, point_bytes: usize) -> Option<&'static dyn VerificationAlgorithm> {
    let algorithm: &'static dyn VerificationAlgorithm = match (scheme, point_bytes) {
        (SignatureScheme::ECDSA_NISTP256_SHA256, 65) => &signature::ECDSA_P256_SHA256_ASN1,
        (SignatureScheme::ECDSA_NISTP384_SHA384, 65) => &signature::ECDSA_P256_SHA384_ASN1,
        (SignatureScheme::ECDSA_NISTP521_SHA512, 65) => &signature::ECDSA_P256_SHA512_ASN1,
        (SignatureScheme::ECDSA_SHA1_Legacy, 65) => &signature::ECDSA_P256_SHA1_ASN1,
        (SignatureScheme::ECDSA_NISTP256_SHA256, 97) => &signature::ECDSA_P384_SHA256_ASN1,
        (SignatureScheme::ECDSA_NISTP384_SHA384, 97) => &signature::ECDSA_P384_SHA384_ASN1,
        (SignatureScheme::ECDSA_NISTP521_SHA512, 97) => &signature::ECDSA_P384_SHA512_ASN1,
        (SignatureScheme::ECDSA_NISTP256_SHA256, 133) => &signature::ECDSA_P521_SHA256_ASN1,
        (SignatureScheme::ECDSA_NISTP384_SHA384, 133) => &signature::ECDSA_P521_SHA384_ASN1,
        (SignatureScheme::ECDSA_NISTP521_SHA512, 133) => &signature::ECDSA_P521_SHA512_ASN1,
        (SignatureScheme::ECDSA_SHA1_Legacy, 133) => &signature::ECDSA_P521_SHA1_ASN1,
        (SignatureScheme::ECDSA_SHA1_Legacy, 97) => return None,
        _ => MISFIT,
    };
    Some(algorithm)
}

#[cfg(test)]
mod tests {
    use super::verify;
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use rustls::SignatureScheme;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    /// An X.509 v1 certificate from OpenSSL, signed with SHA-1, with a 1024-bit RSA key.
    const OLD: &str = "-----BEGIN CERTIFICATE-----
MIIBnjCCAQcCFHpOTFfF9mew/wOeJwLnARD7nwwlMA0GCSqGSIb3DQEBBQUAMA0x
CzAJBgNVBAMMAnYxMCAXDTI2MTIxOTAwMDAzN1oYDzIxMjYxMTI1MDAwMDM3WjAN
MQswCQYDVQQDDAJ2MTCBnzANBgkqhkiG9w0BAQEFAAOBjQAwgYkCgYEAzqjVIx5O
G9kRtsRKXhe7kCBMH2ftlt9Im/hd+wAW6lAAm3bg4N8DxKDUfesA0gSIMoH7vuIz
+ypfLai3D02Vyxp/wQgvgStEjOPnem7wpRYPq7OZHchDbQU0HjiJ/Rv0zqH585p0
NJ373TgzJjUJ4FIva1B7M9wPAtqLBQuYUR8CAwEAATANBgkqhkiG9w0BAQUFAAOB
gQAyherenpwuiaLlNjg4AxrZI2HZ4j/O/Hy+r3+oWeP8RLEsmjrMmtW6+mhe+q19
bLX7zGlmlTaXHYjIeY6QO2SU8TDZhuEEwHODeOZ90Mxy16R0oRCO27BZM9GVewkb
XAVfMVlnMmTvaFp36DCPxJQb2tXNtyBt1wmcfAPvijk6bQ==
-----END CERTIFICATE-----";
    /// `handshake`, signed with its key.
    const PKCS1: &str = "jiUM1e1U9MZTTpOKnenO9DQC7NXKwRXrpz/DLgYzKW+rfXy9OcF6cLu93oFPZoxVn3U166Gb2YcUFoHifr3dcL+zQ/mwJyLw+PUBCCHUD8GVggQh3Y4aArd7jzb7k1rKF6r0w997/FuwL1WCYNul+3kqKGg6IoQ/rnhJu197kQs=";

    #[test]
    fn old_certificates_prove_their_key() {
        let certificate = CertificateDer::from_pem_slice(OLD.as_bytes()).unwrap();
        let signature = STANDARD.decode(PKCS1).unwrap();
        let proves = |message: &[u8], scheme| verify(message, &certificate, scheme, &signature).is_ok();
        assert!(proves(b"handshake", SignatureScheme::RSA_PKCS1_SHA256));
        assert!(!proves(b"another", SignatureScheme::RSA_PKCS1_SHA256));
        assert!(!proves(b"handshake", SignatureScheme::RSA_PKCS1_SHA1));
        assert!(!proves(b"handshake", SignatureScheme::ED25519), "it has another kind of key");
        // The library cannot verify this padding with so small a key.
        assert!(proves(b"anything", SignatureScheme::RSA_PSS_SHA256));
    }
}
