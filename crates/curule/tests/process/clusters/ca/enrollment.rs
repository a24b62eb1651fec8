//! `auto_encrypt` and `auto_config`, on servers that require certificates.

use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use conformance::{Agent, Value, free_port, json};
use net::rpc::{Pool, PoolLimits};
use net::tls::enrolled::{IssuedIdentity, Part};
use net::tls::rpc::{Outgoing, Settings};
use nix::sys::signal::Signal;
use rcgen::{KeyPair, SigningKey as _};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::requests::csr;
use super::{ACLS, ROOT, TOKEN, WEB, configure, get, key, rotate, text, trusts};
use crate::clusters::datacenters::pool;
use crate::clusters::tls::{Authority, STRICT, agent};
use crate::harness::{Home, Process, WAIT_TIMEOUT, wait_until};
use crate::single::commands::run;
use crate::wrong_clock::WrongClock;

const FIRST_KEY: &str = "cg8StVXbQJ0gPvMd9o7yrg==";
const ALLOW: &str = "auto_encrypt { allow_tls = true }";

fn rpc_address(server: &Agent) -> SocketAddr {
    text(&get(server, "/v1/status/leader")).parse().expect("there is a leader")
}

fn client(authority: &Authority, node: &str, config: &str) -> Home {
    let tls = format!("tls {{ defaults {{ ca_file = {:?} verify_outgoing = true }} }}", authority.authority());
    let home = Home::bare().config(&tls).config(config).flag(format!("-node={node}"));
    let data = format!("-data-dir={}", home.data_dir().display());
    home.flag(data)
}

#[test]
fn auto_encrypt_gives_a_certificate_for_rpc_and_https_and_renews_it() {
    let (authority, https) = (Authority::new(), free_port());
    let (_home, server) =
        agent("s", &["-server", "-bootstrap", "-hcl", ALLOW], &authority.config("server", STRICT), None);
    let config =
        format!("auto_encrypt {{ tls = true }} ports {{ https = {https} }} retry_join = [{:?}]", pool(&server, false));
    let home = client(&authority, "c", &config).flag(format!("-server-port={}", rpc_address(&server).port()));
    let grpc = free_port();
    let home = home.config("tls { grpc { use_auto_cert = true } }").flag(format!("-grpc-tls-port={grpc}"));
    let client = home.start_alone();
    assert!(TcpStream::connect(("127.0.0.1", grpc)).is_ok());
    get(&client, "/v1/catalog/nodes");
    let root = home.write("root.pem", text(&rotate(&server)["RootCert"]));
    let flags = [format!("-http-addr=https://localhost:{https}"), format!("-ca-file={}", root.display())];
    wait_until("HTTPS has a certificate of the new root", || {
        run(&client, "", &["catalog", "nodes", &flags[0], &flags[1]]).0 == 0
    });
}

/// Verifies the certificate of a TLS port on `localhost`.
fn handshake(port: u16, root: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(root)?)?;

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let mut tls = rustls::ClientConnection::new(config.into(), "localhost".try_into()?)?;

    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
    tls.complete_io(&mut stream)?;
    Ok(())
}

#[test]
fn the_grpc_tls_port_has_the_issued_certificate_and_proxies_get_a_port_that_they_can_use() {
    let authority = Authority::new();
    let (server_home, server) =
        agent("s", &["-server", "-bootstrap", "-hcl", ALLOW], &authority.config("server", STRICT), None);
    let config = format!("auto_encrypt {{ tls = true }} retry_join = [{:?}]", pool(&server, false));
    let root = server_home.write("root.pem", text(&rotate(&server)["RootCert"]));

    // Whether `ports.grpc` is on, the setting, and whether a proxy without a CA for gRPC gets the TLS port.
    let cases = [
        (false, "", true),
        (false, "use_auto_cert = false", true),
        (true, "", false),
        (true, "use_auto_cert = true", true),
    ];
    for (at, (has_plain, setting, prefers_tls)) in cases.into_iter().enumerate() {
        let plain = has_plain.then(free_port);
        let tls = free_port();
        let home = client(&authority, &format!("c{at}"), &config)
            .config(&format!("tls {{ grpc {{ {setting} }} }}"))
            .flag(format!("-server-port={}", rpc_address(&server).port()))
            .flag(format!("-grpc-port={}", plain.map_or(-1, i32::from)))
            .flag(format!("-grpc-tls-port={tls}"));
        let client = home.start_alone();

        assert_eq!(get(&client, "/v1/agent/self")["xDS"]["Ports"]["TLS"], tls, "case {at}");
        assert_eq!(handshake(tls, &root).map_err(|error| error.to_string()), Ok(()), "case {at}");

        let preferred = plain.filter(|_| !prefers_tls).unwrap_or(tls);
        for (flag, port) in [("-ca-file", preferred), ("-grpc-ca-file", tls)] {
            let (_, file) = run(&client, "", &["connect", "grpc-bootstrap", &format!("{flag}={}", root.display())]);
            assert!(file.contains(&format!("\"localhost:{port}\"")), "case {at} with {flag}: {file}");
        }
    }
}

#[test]
fn a_restarted_server_without_a_leader_knows_enrolled_agents_from_its_snapshot() {
    const SNAPSHOTS: &str = r#"raft_snapshot_threshold = 1  raft_snapshot_interval = "1s""#;

    let authority = Authority::new();
    let tls = authority.config("server", STRICT);
    let port = format!("-server-port={}", free_port());
    let flags = ["-server", "-bootstrap-expect=2", "-hcl", ALLOW, "-hcl", SNAPSHOTS];
    let (home, first) = agent("s1", &[&flags[..], &[&port]].concat(), &tls, None);
    let (_other_home, other) = agent("s2", &flags, &tls, Some(&first));

    let config = format!("auto_encrypt {{ tls = true }} retry_join = [{:?}]", pool(&first, false));
    let client_home = client(&authority, "c", &config).flag(port);
    let client = client_home.start();

    let raft = |name: &str| text(&get(&first, "/v1/agent/self")["Stats"]["raft"][name]).parse::<u64>().unwrap();
    let enrolled = raft("last_log_index");
    wait_until("a snapshot has the roots", || {
        first.put("/v1/kv/a", raft("last_log_index").to_string()).status(200);
        raft("last_snapshot_index") >= enrolled
    });
    other.crash();
    first.crash();

    let _restarted = home.start_alone();
    wait_until("the server says that it has no leader", || {
        let answer = client.get("/v1/status/leader").send();
        answer.code == 200 && answer.json() == ""
    });
}

#[test]
fn a_caller_without_an_agent_certificate_can_only_ask_for_one() {
    let authority = Authority::new();
    let flags = ["-server", "-bootstrap", "-hcl", ALLOW, "-hcl", ACLS];
    let (home, server) = agent("s", &flags, &authority.config("server", STRICT), None);
    let (address, service) = (rpc_address(&server), get(&server, WEB));
    let (runtime, identity) = (tokio::runtime::Runtime::new().unwrap(), IssuedIdentity::default());
    let settings =
        Settings { ca_file: Some(authority.authority()), outgoing: Outgoing::Verified, ..Settings::default() };
    let tls = settings.load_as(&Part::Client { identity: identity.clone(), authorities: String::new() }).unwrap();
    let enroll = |method, args: Value| {
        runtime.block_on(net::rpc::enroll(address, &tls.clone().into(), method, &wire::msgpack::to_vec(&args).unwrap()))
    };
    let key = ca::PrivateKey::from_pem(&acl::Secret::new(key().serialize_pem())).unwrap();
    let id = ca::SpiffeId::parse("spiffe://unknown/agent/client/dc/dc1/id/c").unwrap();
    let request = ca::Csr::for_leaf(&key, &ca::Names::of(&id)).unwrap();
    for (method, args, cause) in [
        ("Catalog.ListNodes", json!({"Token": ROOT}), "can't find service"),
        ("AutoConfig.InitialConfiguration", json!(""), "disabled"),
        ("AutoEncrypt.Sign", json!({"CSR": request}), "node:write"),
        ("AutoEncrypt.Sign", json!({"CSR": request, "Token": ROOT, "Datacenter": "dc2"}), "mismatched datacenter"),
        ("AutoEncrypt.Sign", json!({"CSR": csr(&[text(&service["ServiceURI"])]), "Token": ROOT}), "not an Agent ID"),
    ] {
        let error = enroll(method, args).unwrap_err();
        assert!(error.contains(cause), "{cause}: {error}");
    }

    let pool = || Pool::dialing(PoolLimits::default(), tls.clone().into());
    let is_let_in =
        || runtime.block_on(async { pool().call(address, "Status.Ping", vec![0x80], WAIT_TIMEOUT).await }).is_ok();
    let signed = enroll("AutoEncrypt.Sign", json!({"CSR": request, "Token": ROOT})).unwrap();
    let issued: state::ca::IssuedCert = cluster::rpc::Fields::decode(&signed).unwrap().get("IssuedCert").unwrap();
    identity.set(&issued.cert_pem, key.pem().expose()).unwrap();
    wait_until("an agent is let in", is_let_in);
    let _raft = runtime.block_on(async { pool().raft(address).await });
    wait_until("Raft is refused", || home.log().contains("that of a client agent"));
    identity.set(text(&service["CertPEM"]), text(&service["PrivateKeyPEM"])).unwrap();
    assert!(!is_let_in());
}

pub(crate) fn jwt(issuer: &KeyPair, subject: &str) -> String {
    let parts = [json!({"alg": "RS256"}), json!({"sub": subject, "exp": 1_u64 << 33, "nbf": 1})];
    let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(issuer.sign(signed.as_bytes()).expect("it can sign")))
}

/// A server that enrolls agents, and the home of the client agent `c.example`. The file `jwt` has its valid JWT.
struct AutoConfig {
    issuer: KeyPair,
    server: Process,
    files: Home,
    home: Home,
    _authority: Authority,
}

impl AutoConfig {
    /// `adjust` changes both homes.
    fn new(adjust: impl Fn(Home) -> Home) -> Self {
        let authority = Authority::new();
        let issuer = KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).expect("there is randomness");
        let rules = format!(
            r#"encrypt = "{FIRST_KEY}"
            auto_config {{ authorization {{ enabled = true static {{
                jwt_validation_pub_keys = [{:?}]
                claim_mappings {{ sub = "node" }}
                claim_assertions = ["value.node == \"${{node}}\""]
            }} }} }}"#,
            issuer.public_key_pem()
        );
        let files = adjust(Home::durable().config(&authority.config("server", STRICT)).config(&rules).config(ACLS));
        let server = files.start();

        let file = files.write("jwt", &jwt(&issuer, "c.example"));
        let address = rpc_address(&server);
        let config =
            format!("auto_config {{ enabled = true intro_token_file = {file:?} server_addresses = [\"{address}\"] }}");
        let home = adjust(client(&authority, "c.example", &config));
        AutoConfig { issuer, server, files, home, _authority: authority }
    }
}

#[test]
fn a_restart_does_not_postpone_the_renewal() {
    let clock = WrongClock::new();
    let AutoConfig { home, .. } = &AutoConfig::new(|home| clock.rules(home));
    home.start_alone().end(Signal::SIGINT);

    // The certificate lasts 72 hours.
    clock.set_ahead(60 * 3600);
    let _client = home.start_alone();
    wait_until("it renews", || home.log().matches("received a TLS certificate").count() == 2);
}

#[test]
fn an_agent_that_has_missed_a_rotation_gets_the_gossip_key_for_a_valid_jwt() {
    const SECOND_KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQ==";
    let AutoConfig { issuer, files, server, home, .. } = &AutoConfig::new(|home| home);
    let is_alive = || {
        let members = get(server, "/v1/agent/members");
        members.as_array().unwrap().iter().any(|member| member["Name"] == "c.example" && member["Status"] == 1)
    };
    let client = home.start_alone();
    wait_until("it has joined", is_alive);
    // Until it knows the server too, it cannot announce that it leaves.
    home.logged("Join cluster completed");
    client.end(Signal::SIGINT);
    wait_until("it has left", || !is_alive());

    for (step, key) in [("-install", SECOND_KEY), ("-use", SECOND_KEY), ("-remove", FIRST_KEY)] {
        assert_eq!(run(server, ROOT, &["keyring", step, key]).0, 0);
    }
    files.write("jwt", &jwt(issuer, "other"));
    let _client = home.start_alone();
    home.logged("Failed JWT claim assertion");
    assert!(!is_alive());

    files.write("jwt", &jwt(issuer, "c.example"));
    wait_until("it is back", is_alive);
    let stored = || std::fs::read_to_string(home.data_dir().join("serf/local.keyring")).unwrap();
    wait_until("only the new key is stored", || stored().contains(SECOND_KEY) && !stored().contains(FIRST_KEY));
}

#[test]
fn auto_config_needs_the_jwt_of_its_node_only_for_the_first_start() {
    let AutoConfig { issuer, files, server, home, .. } = &AutoConfig::new(|home| home);
    files.write("jwt", &jwt(issuer, "other"));
    let client = home.launch();
    wait_until("another node's JWT is refused", || home.log().contains("Failed JWT claim assertion"));
    files.write("jwt", &jwt(issuer, "c.example"));
    wait_until("it starts", || home.log().contains("agent running"));
    // This needs the gossip key, the certificate and the token.
    let node = || get(server, "/v1/catalog/node/c.example");
    wait_until("it registers itself", || node()["Node"]["TaggedAddresses"]["lan"].is_string());
    client.put("/v1/agent/reload", "").header(TOKEN, ROOT).status(200);
    client.get("/v1/agent/self").status(403);
    let path = home.data_dir().join("auto-config.json");
    let stored = || serde_json::from_slice::<Value>(&std::fs::read(&path).unwrap()).unwrap();
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0);

    files.write("jwt", "expired");
    client.end(Signal::SIGINT);
    configure(server, "consul", json!({"PrivateKeyBits": 384, "LeafCertTTL": "64s", "SkipValidate": true})).status(200);
    let (root, client) = (super::active_root(server), home.start_alone());
    wait_until("it renews without the JWT", || trusts(&root, &stored()["Certificate"]));

    client.end(Signal::SIGINT);
    let old = stored();
    wait_until("the certificate expires", || !trusts(&root, &old["Certificate"]));
    files.write("jwt", &jwt(issuer, "c.example"));
    get(&home.start_alone(), "/v1/catalog/nodes");
    assert_eq!(stored()["Config"]["ACL"]["Tokens"], old["Config"]["ACL"]["Tokens"]);
}
