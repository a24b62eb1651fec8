//! Handshakes with unusual peers: old certificates, old cipher suites, authorities as clients.

mod trust;
mod version_1;

use std::sync::Arc;

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{ClientConfig, P521, Settings, aws_lc_rs, cbc, check_certificates, server};
use crate::dial;

/// A certificate for localhost.
fn made(change: impl FnOnce(&mut CertificateParams)) -> (Certificate, KeyPair) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    change(&mut params);
    (params.self_signed(&key).unwrap(), key)
}

/// Sends its certificate without checking it, unlike the resolver of rustls.
#[derive(Debug)]
struct Shown(Arc<CertifiedKey>);

impl ResolvesServerCert for Shown {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }
}

/// Accepts connections with this certificate, and says `hello` in each.
async fn listening(provider: CryptoProvider, certificate: CertificateDer<'static>, key: &KeyPair) -> String {
    let signing =
        provider.key_provider.load_private_key(PrivateKeyDer::try_from(key.serialize_der()).unwrap()).unwrap();
    let shown = Shown(Arc::new(CertifiedKey::new(vec![certificate], signing)));
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(shown));
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            if let Ok(mut stream) = acceptor.accept(stream).await {
                let _ = stream.write_all(b"hello").await;
                let _ = stream.shutdown().await;
            }
        }
    });
    address
}

/// The text that a peer sends, or the error.
async fn heard(address: &str, settings: &Settings) -> String {
    heard_by(&settings.when_needed(), address).await
}

async fn heard_by(config: &ClientConfig, address: &str) -> String {
    let stream = dial::tcp(address, None).await.unwrap();
    match config.connect(stream, "localhost", None).await {
        Ok(mut stream) => {
            let mut text = String::new();
            match stream.read_to_string(&mut text).await {
                Ok(_) => text,
                Err(error) => super::io_error_text(&error),
            }
        }
        Err(error) => error.to_string(),
    }
}

fn careless() -> Settings {
    Settings { skip_verify: true, ..Settings::default() }
}

/// Converts a certificate to X.509 v1, which drops its extensions and invalidates its signature.
fn of_first_version(certificate: &CertificateDer<'_>) -> CertificateDer<'static> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).unwrap();
    let whole: &[u8] = certificate;
    let at = |part: &[u8]| part.as_ptr() as usize - whole.as_ptr() as usize;
    let inner = parsed.tbs_certificate.as_ref();
    let key = parsed.public_key().raw;
    let header = if inner[1] < 0x80 { 2 } else { 2 + usize::from(inner[1] & 0x7f) };
    // The serial number follows the version, which takes five bytes.
    let body = &whole[at(inner) + header + 5..at(key) + key.len()];
    let signature = &whole[at(inner) + inner.len()..];
    CertificateDer::from(sequence(&[sequence(body), signature.to_vec()].concat()))
}

fn sequence(content: &[u8]) -> Vec<u8> {
    let length = u16::try_from(content.len()).unwrap().to_be_bytes();
    let header = match length {
        [0, short @ ..0x80] => vec![0x30, short],
        [0, long] => vec![0x30, 0x81, long],
        [high, low] => vec![0x30, 0x82, high, low],
    };
    [header, content.to_vec()].concat()
}

#[tokio::test]
async fn skipping_verification_takes_any_certificate() {
    let (expired, expired_key) = made(|params| {
        params.not_before = rcgen::date_time_ymd(2001, 1, 1);
        params.not_after = rcgen::date_time_ymd(2002, 1, 1);
    });
    let (unknown, unknown_key) = made(|params| {
        let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
        extension.set_criticality(true);
        params.custom_extensions = vec![extension];
    });
    let (plain, plain_key) = made(|params| params.distinguished_name.push(DnType::CommonName, "localhost"));
    let old = of_first_version(plain.der());
    for (certificate, key, complaint) in [
        (expired.der().clone(), expired_key, "certificate has expired"),
        (unknown.der().clone(), unknown_key, "x509: "),
        (old, plain_key, "x509: certificate relies on legacy Common Name field, use SANs instead"),
    ] {
        let address = listening(aws_lc_rs::default_provider(), certificate, &key).await;
        assert_eq!(heard(&address, &careless()).await, "hello");
        let text = heard(&address, &Settings { ca_pem: Some(plain.pem()), ..Settings::default() }).await;
        assert!(text.contains(complaint) && !text.contains("Other"), "{text}");
    }
}

#[tokio::test]
async fn old_servers_are_reached_or_the_reason_is_told() {
    let (certificate, key) = made(|_| {});
    let mut curve = aws_lc_rs::default_provider();
    curve.kx_groups = vec![&P521];
    let address = listening(curve, certificate.der().clone(), &key).await;
    assert_eq!(heard(&address, &careless()).await, "hello");
    for suite in cbc::suites() {
        let mut ciphers = aws_lc_rs::default_provider();
        ciphers.cipher_suites = vec![suite];
        // RSA suites need a different certificate.
        if format!("{:?}", suite.suite()).contains("RSA_WITH") && !format!("{:?}", suite.suite()).contains("ECDSA") {
            continue;
        }
        let address = listening(ciphers, certificate.der().clone(), &key).await;
        assert_eq!(heard(&address, &Settings { offers_cbc: true, ..careless() }).await, "hello", "{suite:?}");
        assert_eq!(
            heard(&address, &careless()).await,
            "remote error: tls: handshake failure (server offers only TLS cipher suites that are not supported)"
        );
    }
}

#[tokio::test]
async fn refusals_of_old_servers_are_explained() {
    for (answer, expect) in [
        (
            [21, 3, 1, 0, 2, 2, 70],
            "remote error: tls: protocol version not supported (server offers only TLS versions that are not supported, older than 1.2)",
        ),
        ([21, 3, 3, 0, 2, 2, 80], "remote error: tls: internal error"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 4096]).await;
            let _ = stream.write_all(&answer).await;
            let _ = stream.read(&mut [0; 4096]).await;
        });
        assert_eq!(heard(&address, &careless()).await, expect);
    }
}

#[tokio::test]
async fn reload_applies_to_all_clones() {
    let (certificate, key) = made(|_| {});
    let address = listening(aws_lc_rs::default_provider(), certificate.der().clone(), &key).await;
    let directory = tempfile::tempdir().unwrap();
    let ca_file = directory.path().join("ca");
    std::fs::write(&ca_file, made(|_| {}).0.pem()).unwrap();
    let config = Settings { ca_file: Some(ca_file.clone()), ..Settings::default() }.when_needed();
    let shared = config.with_server_name(Some("localhost".to_owned()));
    assert!(heard_by(&shared, &address).await.contains("x509"));
    std::fs::write(&ca_file, certificate.pem()).unwrap();
    config.reload();
    assert_eq!(heard_by(&shared, &address).await, "hello");
}

/// What a client with this certificate gets from a listener that has it among its authorities, and from one that does
/// not.
async fn admitted(change: impl FnOnce(&mut CertificateParams)) -> (String, String) {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: String| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let (certificate, key) = made(change);
    let (cert_file, key_file) = (write("cert", certificate.pem()), write("key", key.serialize_pem()));
    let (stranger, _) = made(|params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "stranger");
    });
    let stranger = write("stranger", stranger.pem());
    let mut heard_from = Vec::new();
    for ca_file in [cert_file.clone(), stranger] {
        let settings = server::Settings {
            cert_file: cert_file.clone(),
            key_file: key_file.clone(),
            ca_file: Some(ca_file),
            verify_incoming: true,
            ..server::Settings::default()
        };
        let acceptor = settings.load().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            if let Ok(mut stream) = acceptor.accept(stream).await {
                let _ = stream.write_all(b"hello").await;
                let _ = stream.shutdown().await;
            }
        });
        let identity = Settings { cert_file: Some(cert_file.clone()), key_file: Some(key_file.clone()), ..careless() };
        heard_from.push(heard(&address, &identity).await);
    }
    (heard_from.remove(0), heard_from.remove(0))
}

#[tokio::test]
async fn a_client_may_show_the_authority_itself() {
    let refusal = "remote error: tls: unknown certificate authority";
    for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
        let (known, unknown) = admitted(|params| params.is_ca = is_ca).await;
        assert_eq!((known.as_str(), unknown.as_str()), ("hello", refusal));
    }
    let (known, _) = admitted(|params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    })
    .await;
    assert_eq!(known, "remote error: tls: unsupported certificate", "it is for servers only");
    let (known, _) = admitted(|params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2002, 1, 1);
    })
    .await;
    assert_eq!(known, "remote error: tls: expired certificate");
}

/// Made by openssl without extensions.
const FIRST_VERSION: &str = "-----BEGIN CERTIFICATE-----
MIIBGDCBvwIUCuKupUi/pKTYRpouvLRrpFQ8ZQkwCgYIKoZIzj0EAwIwDjEMMAoG
A1UEAwwDb2xkMCAXDTI2MTIxNzA3NTkwNFoYDzIxMjYxMTIzMDc1OTA0WjAOMQww
CgYDVQQDDANvbGQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQkfAmfRE1541hK
KGF8Wu/kbMaNyRkRBXnLqiwVbTj1gMwrULKyGkTD++wlhfAS7QydY3SPAW3Bcs12
Pj7AYT3JMAoGCCqGSM49BAMCA0gAMEUCIBYSrpyLngus93Kugz8oypc87BVURW2r
BdBrUHusfLC8AiEAsz2/h2wE1XV5axXVsaCmGO/C+47qHBsCpTZkFdx1vrA=
-----END CERTIFICATE-----";

#[test]
fn ca_certificates_may_be_x509_v1() {
    assert_eq!(check_certificates(FIRST_VERSION), Ok(()));
    let damaged = FIRST_VERSION.replace("MIIBGDCBvwIU", "MIIBGDCBvwIV");
    assert_eq!(check_certificates(&damaged), Err("x509: malformed certificate"));
    assert!(check_certificates("nothing").is_err());
}

#[test]
fn every_certificate_of_a_file_from_windows_is_read() {
    let pems = [(); 2].map(|()| format!("\u{feff}{}", made(|_| {}).0.pem().replace('\n', "\r\n"))).concat();
    let file = tempfile::NamedTempFile::new().unwrap();
    let utf16 = |bytes: fn(u16) -> [u8; 2]| pems.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    for bytes in [pems.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        std::fs::write(&file, bytes).unwrap();
        let settings = Settings { ca_file: Some(file.path().to_owned()), ..Settings::default() };
        assert_eq!(settings.roots().unwrap().len(), 2);
    }
}
