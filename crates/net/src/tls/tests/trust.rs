//! Every connection shows a certificate, and only authorities issue them.

use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose,
    NameConstraints, SanType,
};
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::ServerSessionMemoryCache;
use rustls::server::danger::ClientCertVerifier as _;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, HandshakeKind, ServerConfig, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::version_1::as_version_1;
use crate::tls::any_certificate::AnyCertificate;
use crate::tls::connector::Connector;
use crate::tls::identity::private_key;
use crate::tls::verifier::{Name, Verifier};
use crate::tls::{PemIdentity, certificates, configs, io_error_text, provider};

type Made = CertifiedIssuer<'static, KeyPair>;

fn made(name: &str, issuer: Option<&Made>, change: impl FnOnce(&mut CertificateParams)) -> Made {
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

/// Asks the verifier in all three roles.
#[track_caller]
fn check(trusted: &str, chain: &str, is_accepted: bool) {
    let roots = certificates(trusted.as_bytes());
    let chain = certificates(chain.as_bytes());
    let name = ServerName::try_from("localhost").unwrap();
    let now = UnixTime::now();

    let clients = Verifier::of_clients(&roots).unwrap();
    let servers = Verifier::of_servers(&roots, Name::Dialled);
    let verdicts = [
        clients.verify_client_cert(&chain[0], &chain[1..], now).err(),
        servers.verify_server_cert(&chain[0], &chain[1..], &name, &[], now).err(),
        Verifier::of_servers(&roots, Name::Any).verify_server_cert(&chain[0], &chain[1..], &name, &[], now).err(),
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

#[test]
fn a_root_vouches_only_while_it_is_valid() {
    let expired = made("root", None, |params| {
        authority(params);
        params.not_after = rcgen::date_time_ymd(2002, 1, 1);
    });
    let peer = made("peer", Some(&expired), leaf).pem();
    check(&expired.pem(), &peer, false);

    let reason = crate::tls::verify(&expired.pem(), &peer, "localhost").unwrap_err();
    assert!(reason.ends_with(r#"is after 2002-01-01T00:00:00Z (authority "root")"#), "{reason}");

    let mut renewed = CertificateParams::default();
    renewed.distinguished_name.push(DnType::CommonName, "root");
    authority(&mut renewed);
    check(&(expired.pem() + &renewed.self_signed(expired.key()).unwrap().pem()), &peer, true);
}

fn excluding(params: &mut CertificateParams, excluded_subtrees: Vec<GeneralSubtree>) {
    authority(params);
    params.name_constraints = Some(NameConstraints { permitted_subtrees: Vec::new(), excluded_subtrees });
}

#[test]
fn an_excluded_address_is_also_refused_in_the_form_of_ipv6() {
    let root = made("root", None, |it| excluding(it, vec![GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap())]));
    let peer = made("peer", Some(&root), |params| {
        params.subject_alt_names.push(SanType::IpAddress("::ffff:10.0.0.1".parse().unwrap()));
    });

    check(&root.pem(), &made("peer", Some(&root), leaf).pem(), true);
    check(&root.pem(), &peer.pem(), false);
}

#[test]
fn an_ipv4_mapped_address_is_accepted_only_by_a_network_of_that_form() {
    for (network, is_accepted) in [("::ffff:0.0.0.0/96", true), ("::/0", false)] {
        let root = made("root", None, |params| {
            let permitted_subtrees = vec![GeneralSubtree::IpAddress(network.parse().unwrap())];
            authority(params);
            params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        });
        let peer = made("peer", Some(&root), |params| {
            params.subject_alt_names.push(SanType::IpAddress("::ffff:10.0.0.1".parse().unwrap()));
        });

        check(&root.pem(), &peer.pem(), is_accepted);
    }
}

#[test]
fn comparisons_of_names_have_a_limit() {
    let root = made("root", None, |params| excluding(params, vec![GeneralSubtree::DnsName("other".into()); 500]));
    let most = made("peer", Some(&root), |it| it.subject_alt_names = vec![it.subject_alt_names[0].clone(); 500]);
    let more = made("peer", Some(&root), |it| it.subject_alt_names = vec![it.subject_alt_names[0].clone(); 501]);

    check(&root.pem(), &most.pem(), true);
    check(&root.pem(), &more.pem(), false);
}

/// Both sides trust and show `shown`. They sign with `keys`, of which the first is the client's.
async fn handshake(
    version: &'static SupportedProtocolVersion,
    shown: &Made,
    keys: [&KeyPair; 2],
    name: &str,
) -> Result<(), String> {
    let roots = vec![shown.der().clone()];
    let [client, server] = keys.map(|key| {
        let key = private_key(key.serialize_pem().as_bytes()).unwrap();
        let key = provider(&[], &[]).key_provider.load_private_key(key).unwrap();
        Arc::new(SingleCertAndKey::from(CertifiedKey::new(roots.clone(), key)))
    });

    let of_clients = Arc::new(Verifier::of_clients(&roots).unwrap());
    let server = configs::server(provider(&[], &[]), &[version], of_clients, server).unwrap();
    let of_servers = Verifier::of_servers(&roots, Name::Dialled);
    let client = Connector::new(provider(&[], &[]), false, Some(of_servers), Some(client)).unwrap();

    let (near, far) = tokio::io::duplex(1 << 16);
    let both = tokio::try_join!(client.connect(name, near), TlsAcceptor::from(Arc::new(server)).accept(far));
    both.map(drop).map_err(|error| io_error_text(&error))
}

#[tokio::test]
async fn a_certificate_is_useless_without_its_key() {
    let own = made("peer", None, leaf);
    let other = KeyPair::generate().unwrap();

    for version in rustls::ALL_VERSIONS {
        assert_eq!(handshake(version, &own, [own.key(); 2], "localhost").await, Ok(()));
        for keys in [[own.key(), &other], [&other, own.key()]] {
            let reason = handshake(version, &own, keys, "localhost").await.unwrap_err();
            assert!(reason.ends_with("not signed with the certificate's key"), "{version:?}: {reason}");
        }
    }
}

#[tokio::test]
async fn a_name_that_rustls_cannot_send_is_still_verified() {
    let own = made("peer", None, |params| {
        *params = CertificateParams::new(["web.1", "0.0.0.0"].map(String::from)).unwrap();
    });

    for (name, is_accepted) in [("web.1", true), ("web.2", false), ("*.1", false), ("", false)] {
        let verdict = handshake(&rustls::version::TLS13, &own, [own.key(); 2], name).await;
        assert_eq!(verdict.is_ok(), is_accepted, "{name}: {verdict:?}");
    }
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
