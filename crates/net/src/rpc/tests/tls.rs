//! What each setting of `tls.internal_rpc` changes about the handshake.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use rustls::CommonState;
use rustls::crypto::aws_lc_rs;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::{CallError, Limits, Pool, PoolLimits, Port, TIMEOUT, body, pool};
use crate::tls::rpc::{Outgoing, Policy, Settings};

const SERVER: &str = "server.dc1.consul";
const CLIENT: &str = "client.dc1.consul";

/// An authority's directory with a certificate for each name.
struct Authority(TempDir);

impl Authority {
    fn new() -> Authority {
        let dir = tempfile::tempdir().unwrap();
        let key = || KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, key()).unwrap();
        std::fs::write(dir.path().join("ca.pem"), authority.pem()).unwrap();
        for name in [SERVER, CLIENT] {
            let key = key();
            let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
            std::fs::write(dir.path().join(name), params.signed_by(&key, &authority).unwrap().pem()).unwrap();
            std::fs::write(dir.path().join(format!("{name}.key")), key.serialize_pem()).unwrap();
        }
        Authority(dir)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Settings with a certificate for `name` and no verification.
    fn settings(&self, name: &str) -> Settings {
        let identity = Some((self.file(name), self.file(&format!("{name}.key"))));
        Settings { identity, ca_file: Some(self.file("ca.pem")), ..Settings::default() }
    }

    /// Settings with all verification enabled.
    fn strict(&self, name: &str) -> Settings {
        let outgoing = Outgoing::Named(SERVER.to_owned());
        Settings { verify_incoming: true, outgoing, ..self.settings(name) }
    }
}

async fn port(settings: &Settings) -> Port {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let limits = Limits { handshake_timeout: Duration::from_secs(10), ..Limits::default() };
    Port::with_tls(listener, limits, settings.load().unwrap())
}

fn caller(settings: &Settings) -> Pool {
    Pool::dialing(PoolLimits::default(), settings.load().unwrap().into())
}

/// Calls once; the text of the failure if there is one.
async fn call(pool: &Pool, port: &Port) -> Result<(), String> {
    let answer = pool.call(port.address, "Test.Echo", body("a"), TIMEOUT).await;
    answer.map(|answer| assert_eq!(answer, body("a"))).map_err(|error: CallError| error.to_string())
}

/// Opens a raft connection and returns whether it was accepted.
async fn speaks_raft(pool: &Pool, port: &Port) -> bool {
    let Ok(mut stream) = pool.raft(port.address).await else { return false };
    stream.write_u8(1).await.is_ok() && stream.flush().await.is_ok() && stream.read_u8().await.is_ok()
}

#[tokio::test]
async fn every_kind_of_connection_goes_through_tls() {
    let authority = Authority::new();
    let port = port(&authority.strict(SERVER)).await;
    let pool = caller(&authority.strict(SERVER));
    call(&pool, &port).await.unwrap();
    assert!(speaks_raft(&pool, &port).await);
    let mut grpc = pool.grpc(port.address).await.unwrap();
    grpc.write_u8(1).await.unwrap();
    grpc.flush().await.unwrap();
    assert_eq!(grpc.read_u8().await.unwrap(), 3);
    // Half-close the connection and read a response that is larger than the buffers.
    let archive: Vec<u8> = (0..3_000_000u32).map(|at| at.to_le_bytes()[0]).collect();
    let mut snapshot = pool.snapshot(port.address, archive.clone()).await.unwrap();
    snapshot.shutdown().await.unwrap();
    let mut back = Vec::new();
    snapshot.read_to_end(&mut back).await.unwrap();
    back.reverse();
    assert!(back == archive);
}

#[tokio::test]
async fn verify_incoming_requires_a_client_certificate() {
    let (authority, other) = (Authority::new(), Authority::new());
    let open = port(&authority.settings(SERVER)).await;
    let closed = port(&Settings { verify_incoming: true, ..authority.settings(SERVER) }).await;
    let verified = |settings: Settings| Settings { outgoing: Outgoing::Verified, ..settings };
    let nobody = caller(&Settings { identity: None, ..verified(authority.settings(CLIENT)) });
    let stranger =
        caller(&Settings { identity: other.settings(CLIENT).identity, ..verified(authority.settings(CLIENT)) });
    for refused in [pool(), nobody, stranger] {
        call(&refused, &open).await.unwrap();
        call(&refused, &closed).await.unwrap_err();
    }
    call(&caller(&verified(authority.settings(CLIENT))), &closed).await.unwrap();
}

#[tokio::test]
async fn verify_outgoing_requires_a_server_certificate() {
    let (authority, other) = (Authority::new(), Authority::new());
    let ours = port(&authority.settings(CLIENT)).await;
    let theirs = port(&other.settings(CLIENT)).await;
    let plain = port(&Settings::default()).await;
    for port in [&ours, &theirs, &plain] {
        call(&caller(&authority.settings(CLIENT)), port).await.unwrap();
    }
    let pool = caller(&Settings { outgoing: Outgoing::Verified, ..authority.settings(CLIENT) });
    call(&pool, &ours).await.unwrap();
    let refused = call(&pool, &theirs).await.unwrap_err();
    let unknown = "x509: certificate signed by unknown authority";
    assert_eq!(refused, format!("rpc error getting client: failed to get conn: {unknown}"));
    call(&pool, &plain).await.unwrap_err();
}

/// The certificate of a client is not accepted as that of a server, neither by clients nor by servers (CVE-2021-37219).
#[tokio::test]
async fn verify_server_hostname_tells_servers_from_clients() {
    let authority = Authority::new();
    let (server, client) = (port(&authority.strict(SERVER)).await, port(&authority.strict(CLIENT)).await);
    let pool = caller(&authority.strict(CLIENT));
    call(&pool, &server).await.unwrap();
    let refused = call(&pool, &client).await.unwrap_err();
    let reason = format!("x509: certificate is valid for {CLIENT}, not {SERVER}");
    assert!(refused.ends_with(&format!("tls: failed to verify certificate: {reason}")), "{refused}");
    assert!(!speaks_raft(&pool, &server).await);
    assert!(speaks_raft(&caller(&authority.strict(SERVER)), &server).await);
    // Without the setting, any certificate will do for both.
    let lax = |name| Settings { outgoing: Outgoing::Verified, ..authority.strict(name) };
    call(&caller(&lax(CLIENT)), &client).await.unwrap();
    let server = port(&lax(SERVER)).await;
    assert!(speaks_raft(&caller(&lax(CLIENT)), &server).await);
}

const SUITES: [&str; 2] = ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"];

/// The cipher suite that was negotiated, if the handshake succeeded.
fn agreed<E>(shaken: Result<&CommonState, E>) -> Option<String> {
    shaken.ok()?.negotiated_cipher_suite().map(|suite| format!("{:?}", suite.suite()))
}

#[tokio::test]
async fn inbound_tls_uses_the_configured_versions_and_suites() {
    let authority = Authority::new();
    let open = authority.settings(SERVER);
    let mut roots = rustls::RootCertStore::empty();
    let pem = std::fs::read(authority.file("ca.pem")).unwrap();
    roots.add_parsable_certificates(crate::tls::certificates(&pem));
    let config = rustls::ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = TlsConnector::from(Arc::new(config));
    let ask = async |settings: Settings| {
        let port = port(&settings).await;
        let mut socket = TcpStream::connect(port.address).await.unwrap();
        socket.write_all(&[3]).await.unwrap();
        let shaken = connector.connect(SERVER.try_into().unwrap(), socket).await;
        agreed(shaken.as_ref().map(|stream| -> &CommonState { stream.get_ref().1 }))
    };
    for suite in SUITES {
        let agreed = ask(Settings { cipher_suites: vec![suite.to_owned()], ..open.clone() }).await;
        assert_eq!(agreed.as_deref(), Some(suite));
    }
    assert_eq!(ask(Settings { is_tls13_only: true, ..open }).await, None);
}

#[tokio::test]
async fn servers_are_called_with_the_versions_and_suites_of_the_caller() {
    let authority = Authority::new();
    let strict = authority.strict(SERVER);
    let read = |name: &str| std::fs::read(authority.file(name)).unwrap();
    let (chain, key) = (read(SERVER), read(&format!("{SERVER}.key")));
    let config = rustls::ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            crate::tls::certificates(&chain),
            rustls::pki_types::pem::PemObject::from_pem_slice(&key).unwrap(),
        );
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let be_asked = async |settings: Settings| {
        let pool = caller(&settings);
        let calling = tokio::spawn(async move { pool.raft(address).await.map(drop) });
        let (mut socket, _) = listener.accept().await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), 3);
        let shaken = acceptor.accept(socket).await;
        let agreed = agreed(shaken.as_ref().map(|stream| -> &CommonState { stream.get_ref().1 }));
        assert_eq!(calling.await.unwrap().is_ok(), agreed.is_some());
        agreed
    };
    for suite in SUITES {
        let agreed = be_asked(Settings { cipher_suites: vec![suite.to_owned()], ..strict.clone() }).await;
        assert_eq!(agreed.as_deref(), Some(suite));
    }
    assert_eq!(be_asked(Settings { is_tls13_only: true, ..strict }).await, None);
}

#[tokio::test]
async fn policy_update_applies_to_all_clones() {
    let (old, new) = (Authority::new(), Authority::new());
    let policy = old.strict(SERVER).load().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = Port::with_tls(listener, Limits::default(), policy.clone());
    call(&caller(&old.strict(CLIENT)), &port).await.unwrap();
    call(&caller(&new.strict(CLIENT)), &port).await.unwrap_err();
    policy.follow(&new.strict(SERVER).load().unwrap());
    call(&caller(&old.strict(CLIENT)), &port).await.unwrap_err();
    call(&caller(&new.strict(CLIENT)), &port).await.unwrap();
    policy.follow(&Policy::default());
    call(&pool(), &port).await.unwrap();
}

#[tokio::test]
async fn tls_inside_of_tls_is_closed() {
    let authority = Authority::new();
    let settings = authority.strict(SERVER);
    let port = port(&settings).await;
    let mut socket = TcpStream::connect(port.address).await.unwrap();
    socket.write_all(&[3]).await.unwrap();
    let mut stream = settings.load().unwrap().caller().unwrap().connect(socket).await.unwrap();
    stream.write_all(&[3]).await.unwrap();
    let mut said = Vec::new();
    let _ = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut said)).await.unwrap();
    assert!(said.is_empty());
}

#[tokio::test]
async fn both_sides_need_a_key_exchange_group_in_common() {
    let authority = Authority::new();
    let strict = authority.strict(SERVER);
    let with = |group: &str| Settings { ecdh_curves: vec![group.to_owned()], ..strict.clone() };
    let groups = ["X25519MLKEM768", "X25519", "P-256", "P-384", "P-521"];
    for accepted in groups {
        let port = port(&with(accepted)).await;
        for offered in groups {
            let answer = caller(&with(offered)).call(port.address, "Test.Echo", body(""), TIMEOUT).await;
            assert_eq!(answer.is_ok(), accepted == offered, "{accepted} and {offered}: {answer:?}");
        }
    }
}
