//! Handshakes with certificates of version 1, on both sides.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SigningKey as _};
use tokio::net::{TcpListener, TcpStream};

use super::sequence;
use crate::tls::rpc::{Outgoing, Policy, Settings};
use crate::tls::{PemIdentity, io_error_text};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn params(name: &str, is_ca: IsCa) -> CertificateParams {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = is_ca;
    params
}

fn authority(name: &str, parent: Option<&Authority>) -> Authority {
    let (params, key) = (params(name, IsCa::Ca(BasicConstraints::Unconstrained)), KeyPair::generate().unwrap());
    match parent {
        Some(parent) => CertifiedIssuer::signed_by(params, key, parent).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

/// The certificate without its version and extensions, signed again, as PEM.
pub(super) fn as_version_1(certificate: &[u8], signer: &KeyPair) -> String {
    let elements = |der| yasna::parse_der(der, |list| list.collect_sequence_of(|item| item.read_der())).unwrap();
    let parts = elements(certificate);
    let fields = elements(&parts[0]);

    let signed = sequence(&fields[1..fields.len() - 1].concat());
    let signature = signer.sign(&signed).unwrap();
    let signature = yasna::construct_der(|der| der.write_bitvec_bytes(&signature, signature.len() * 8));
    let der = sequence(&[signed, parts[1].clone(), signature].concat());
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der))
}

/// A certificate of version 1 that is valid until this year, followed by `chain`.
fn issued(issuer: &Authority, year: i32, chain: &str) -> PemIdentity {
    let (mut params, key) = (params("server.dc1.consul", IsCa::NoCa), KeyPair::generate().unwrap());
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let certificate = as_version_1(params.signed_by(&key, issuer).unwrap().der(), issuer.key());
    PemIdentity { certificate: certificate + chain, key: key.serialize_pem() }
}

fn policy(directory: &Path, root: &Authority, identity: &PemIdentity, outgoing: Outgoing) -> Policy {
    let write = |name: &str, text: &str| {
        std::fs::write(directory.join(name), text).unwrap();
        directory.join(name)
    };
    let identity = Some((write("cert", &identity.certificate), write("key", &identity.key)));
    let ca_file = Some(write("ca", &root.pem()));
    Settings { identity, ca_file, verify_incoming: true, outgoing, ..Settings::default() }.load().unwrap()
}

/// The errors of both sides, and the reason why the client is not a server.
async fn handshake(client: &Policy, server: &Policy) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (far, _) = listener.accept().await.unwrap();
    match tokio::join!(client.caller().unwrap().connect(near), server.accept(far)) {
        (Ok(_), Ok((_, admitted))) => admitted.as_server.err().unwrap_or_default(),
        (Err(error), _) | (_, Err(error)) => io_error_text(&error),
    }
}

#[tokio::test]
async fn version_1_needs_a_valid_chain_like_any_other() {
    let (directory, root) = (tempfile::tempdir().unwrap(), authority("root", None));
    let (middle, forger) = (authority("middle", Some(&root)), authority("root", None));
    let policy = |identity: &PemIdentity| policy(directory.path(), &root, identity, Outgoing::Verified);
    let good = policy(&issued(&root, 2200, ""));
    for (identity, error) in [
        (issued(&root, 2200, ""), ""),
        (issued(&middle, 2200, &middle.pem()), ""),
        (issued(&root, 2002, ""), "certificate has expired"),
        (issued(&forger, 2200, &forger.pem()), "unknown authority"),
        (issued(&middle, 2200, ""), "unknown authority"),
        (issued(&middle, 2200, &as_version_1(middle.der(), root.key())), "it lacks CA:TRUE"),
    ] {
        let other = policy(&identity);
        for said in [handshake(&other, &good).await, handshake(&good, &other).await] {
            assert!(said.contains(error) && said.is_empty() == error.is_empty(), "{error:?}: {said:?}");
        }
    }
}

#[tokio::test]
async fn a_common_name_does_not_make_a_server() {
    let (directory, root) = (tempfile::tempdir().unwrap(), authority("root", None));
    let identity = issued(&root, 2200, "");
    let lenient = policy(directory.path(), &root, &identity, Outgoing::Verified);
    let strict = policy(directory.path(), &root, &identity, Outgoing::Named("server.dc1.consul".to_owned()));
    assert!(handshake(&lenient, &strict).await.contains("AuthorizeServerConn failed"));
    assert!(handshake(&strict, &lenient).await.contains("legacy Common Name"));
}

#[test]
fn version_1_may_be_given_as_text_with_its_own_key() {
    let root = authority("root", None);
    let identity = issued(&root, 2200, "");
    assert!(identity.parse().is_ok());
    let error = PemIdentity { key: root.key().serialize_pem(), ..identity }.parse().unwrap_err();
    assert_eq!(error.to_string(), "tls: private key does not match public key");
}
