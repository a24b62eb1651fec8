//! Every connection shows a certificate, and only authorities issue them.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose};
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::ServerSessionMemoryCache;
use rustls::server::danger::ClientCertVerifier as _;
use rustls::{ClientConfig, HandshakeKind, ServerConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::tls::any_certificate::AnyCertificate;
use crate::tls::rpc::AnyName;
use crate::tls::verifier::{GoClientVerifier, GoVerifier};
use crate::tls::version_1::tests::as_version_1;
use crate::tls::{PemIdentity, certificates, configs, provider};

type Made = CertifiedIssuer<'static, KeyPair>;

fn made(name: &str, issuer: Option<&Made>, change: fn(&mut CertificateParams)) -> Made {
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    change(&mut params);

    let key = KeyPair::generate().unwrap();
    match issuer {
        Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn authority(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn without_cert_sign(params: &mut CertificateParams) {
    authority(params);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
}

fn leaf(params: &mut CertificateParams) {
    params.is_ca = IsCa::ExplicitNoCa;
}

fn unmarked(_: &mut CertificateParams) {}

/// Asks all three verifiers.
#[track_caller]
fn check(trusted: &str, chain: &str, is_accepted: bool) {
    let roots = certificates(trusted.as_bytes());
    let chain = certificates(chain.as_bytes());
    let name = ServerName::try_from("localhost").unwrap();
    let now = UnixTime::now();

    let clients = GoClientVerifier::new(roots.clone(), provider(&[], &[])).unwrap();
    let servers = GoVerifier::new(roots, provider(&[], &[])).unwrap();
    let verdicts = [
        clients.verify_client_cert(&chain[0], &chain[1..], now).err(),
        servers.verify_server_cert(&chain[0], &chain[1..], &name, &[], now).err(),
        AnyName::new(servers).verify_server_cert(&chain[0], &chain[1..], &name, &[], now).err(),
    ];
    assert!(verdicts.iter().all(|error| error.is_none() == is_accepted), "{verdicts:?}");
}

#[test]
fn only_authorities_issue_certificates() {
    let root = made("root", None, authority);
    for (kind, may_issue) in [authority, without_cert_sign, leaf, unmarked].into_iter().zip([true, false, false, false])
    {
        let issuer = made("issuer", Some(&root), kind);
        let peer = made("peer", Some(&issuer), leaf);

        check(&issuer.pem(), &peer.pem(), may_issue);
        check(&root.pem(), &[peer.pem(), issuer.pem()].concat(), may_issue);
    }
}

#[test]
fn a_trusted_authority_limits_the_intermediates_below_it() {
    let root = made("root", None, |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1)));
    let first = made("first", Some(&root), authority);
    let second = made("second", Some(&first), authority);
    let chain = |issuer| [made("peer", Some(issuer), leaf).pem(), second.pem(), first.pem(), root.pem()].concat();

    check(&root.pem(), &chain(&root), true);
    check(&root.pem(), &chain(&first), true);
    check(&root.pem(), &chain(&second), false);
    check(&[root.pem(), first.pem()].concat(), &chain(&second), true);
}

#[test]
fn a_root_of_version_1_issues_certificates() {
    let root = made("root", None, authority);
    check(&as_version_1(root.der(), root.key()), &made("peer", Some(&root), leaf).pem(), true);
}

#[test]
fn a_trusted_certificate_admits_itself_while_it_is_valid() {
    let namesake = made("peer", None, authority);
    for kind in [authority, without_cert_sign, leaf, unmarked] {
        let peer = made("peer", None, kind).pem();

        check(&peer, &peer, true);
        check(&(namesake.pem() + &peer), &peer, true);
        check(&namesake.pem(), &peer, false);
    }

    let expired = made("peer", None, |params| params.not_after = rcgen::date_time_ymd(2002, 1, 1)).pem();
    check(&expired, &expired, false);
}

/// Whether the second of two connections is resumed.
async fn resumes(client: &ClientConfig, server: &ServerConfig) -> bool {
    let connector = TlsConnector::from(Arc::new(client.clone()));
    let acceptor = TlsAcceptor::from(Arc::new(server.clone()));
    let mut kind = None;

    for _ in 0..2 {
        let (near, far) = tokio::io::duplex(1 << 16);
        let name = ServerName::try_from("localhost").unwrap();
        let (mut near, mut far) = tokio::try_join!(connector.connect(name, near), acceptor.accept(far)).unwrap();

        // The client takes its tickets when it reads.
        far.write_u8(1).await.unwrap();
        near.read_u8().await.unwrap();
        kind = near.get_ref().1.handshake_kind();
    }
    kind == Some(HandshakeKind::Resumed)
}

#[tokio::test]
async fn neither_side_resumes_a_session() {
    let own = made("peer", None, leaf);
    let identity = PemIdentity { certificate: own.pem(), key: own.key().serialize_pem() };

    for version in rustls::ALL_VERSIONS {
        let anyone = Arc::new(rustls::server::NoClientAuth);
        let server = configs::server(provider(&[], &[]), &[version], anyone, identity.parse().unwrap()).unwrap();
        let client = configs::client(provider(&[], &[]), &[version], Arc::new(AnyCertificate), None).unwrap();

        let mut willing_server = server.clone();
        willing_server.session_storage = ServerSessionMemoryCache::new(256);
        willing_server.send_tls13_tickets = 2;
        let mut willing_client = client.clone();
        willing_client.resumption = Resumption::default();

        assert!(!resumes(&client, &willing_server).await, "{version:?}");
        assert!(!resumes(&willing_client, &server).await, "{version:?}");
        assert!(resumes(&willing_client, &willing_server).await, "{version:?}");
    }
}
