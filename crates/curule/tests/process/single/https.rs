//! HTTPS as clients see it: which of them are accepted, and what the others are told.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::{Command, Output};

use conformance::free_port;
use nix::sys::signal::Signal;
use rcgen::{CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};

use crate::harness::{Home, wait_until};

/// Creates an authority, and certificates for a server and a client.
pub(crate) fn certify(home: &Home) {
    let key = || KeyPair::generate().expect("there is randomness");
    let mut params = CertificateParams::new(Vec::new()).expect("no names are fine");
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    // OpenSSL takes a certificate for self-signed if its issuer has the same name.
    params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
    let authority = CertifiedIssuer::self_signed(params, key()).expect("the authority is sound");
    home.write("ca.pem", &authority.pem());
    for (name, usage) in
        [("server", ExtendedKeyUsagePurpose::ServerAuth), ("client", ExtendedKeyUsagePurpose::ClientAuth)]
    {
        let key = key();
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("the name is sound");
        params.extended_key_usages = vec![usage];
        let certificate = params.signed_by(&key, &authority).expect("the authority signs");
        home.write(&format!("{name}.pem"), &certificate.pem());
        home.write(&format!("{name}.key"), &key.serialize_pem());
    }
}

/// A home whose agents serve HTTPS, and the address where they do.
pub(crate) fn home(settings: &str) -> (Home, SocketAddr) {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    let home = Home::dev().flag(format!("-https-port={}", address.port()));
    certify(&home);
    let file = |name: &str| home.path().join(name).display().to_string();
    let text = format!(
        "tls {{ defaults {{ cert_file = {:?} key_file = {:?} ca_file = {:?} }} https {{ {settings} }} }}",
        file("server.pem"),
        file("server.key"),
        file("ca.pem")
    );
    (home.config(&text), address)
}

/// Runs a command over HTTPS.
fn ask(home: &Home, address: SocketAddr, command: &[&str], with_certificate: bool) -> Output {
    let file = |name: &str| home.path().join(name);
    let mut asked = Command::new(env!("CARGO_BIN_EXE_curule"));
    asked.args(command).env("CONSUL_HTTP_ADDR", format!("https://{address}")).env("CONSUL_CACERT", file("ca.pem"));
    if with_certificate {
        asked.env("CONSUL_CLIENT_CERT", file("client.pem")).env("CONSUL_CLIENT_KEY", file("client.key"));
    }
    asked.output().expect("the command runs")
}

#[test]
fn the_api_is_served_through_tls() {
    let (home, address) = home("");
    let agent = home.start();
    home.logged(&format!("HTTPS: {},", address.port()));
    let put = ask(&home, address, &["kv", "put", "a", "b"], false);
    assert!(put.status.success(), "{put:?}");
    agent.get("/v1/kv/a?raw").expect(200, "b");
    assert_eq!(ask(&home, address, &["kv", "get", "a"], false).stdout, b"b\n");
    // A client that speaks plain HTTP gets an explanation.
    for (method, size) in [("GET", 0), ("PUT", 1 << 20), ("DELETE", 0)] {
        let mut stream = TcpStream::connect(address).expect("it listens");
        let request = format!("{method} /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: {size}\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("it reads");
        stream.write_all(&vec![b'v'; size]).expect("it reads to the end");
        let mut said = String::new();
        stream.read_to_string(&mut said).expect("the answer arrives whole");
        assert!(said.starts_with("HTTP/1.0 400 Bad Request\r\n"), "{said}");
        assert!(said.ends_with("\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"), "{said}");
    }
    let told = Command::new(env!("CARGO_BIN_EXE_curule"))
        .args(["kv", "get", "a"])
        .env("CONSUL_HTTP_ADDR", format!("http://{address}"))
        .output()
        .expect("the command runs");
    let told = String::from_utf8_lossy(&told.stderr).into_owned();
    assert!(told.contains("Client sent an HTTP request to an HTTPS server."), "{told}");
    // A reload switches to the new certificate, which is from another authority.
    certify(&home);
    agent.signal(Signal::SIGHUP);
    conformance::eventually("the new certificate is shown", || {
        ask(&home, address, &["kv", "get", "a"], false).status.success().then_some(())
    });
}

#[test]
fn clients_may_have_to_show_a_certificate() {
    let (home, address) = home("verify_incoming = true");
    let _agent = home.start();
    let refused = ask(&home, address, &["kv", "get", "a"], false);
    assert!(!refused.status.success());
    let put = ask(&home, address, &["kv", "put", "a", "b"], true);
    assert!(put.status.success(), "{put:?}");
}

#[test]
fn files_that_cannot_be_read_stop_the_start() {
    let said = Home::dev().flag("-https-port=1").config("cert_file = \"/nowhere\" key_file = \"/nowhere\"").refused();
    assert!(said.contains("Failed to load cert/key pair: open /nowhere: no such file or directory"), "{said}");
}

#[test]
fn an_automatic_reload_takes_new_certificates_but_keeps_verifying() {
    let (home, address) = home("verify_incoming = true");
    let home = home.flag("-auto-reload-config");
    let agent = home.start();
    let is_served = |with_certificate| ask(&home, address, &["members"], with_certificate).status.success();
    certify(&home);
    wait_until("the new certificate is used", || is_served(true));
    let config = std::fs::read_to_string(home.path().join("config1.hcl")).expect("it was written");
    home.write("config1.hcl", &(config.replace("verify_incoming = true", "") + r#" service { name = "web" }"#));
    wait_until("the file is reloaded", || agent.get("/v1/agent/service/web").send().code == 200);
    assert!(!is_served(false));
    agent.put("/v1/agent/reload", "").status(200);
    assert!(is_served(false));
}
