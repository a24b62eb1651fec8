//! Agents and commands find the authorities that they trust as Go does.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use crate::harness::{Home, Process};
use crate::netns::{self, in_own_network};
use crate::single::https;

/// An agent that serves HTTPS, its authority, and an unrelated one.
struct Server {
    agent: Process,
    home: Home,
    address: SocketAddr,
    authority: String,
    other: String,
}

impl Server {
    fn start() -> Server {
        let (home, address) = https::home("");
        let stranger = Home::bare();
        https::certify(&stranger);

        let read = |home: &Home| fs::read_to_string(home.path().join("ca.pem")).expect("it was written");
        Server { agent: home.start(), address, authority: read(&home), other: read(&stranger), home }
    }

    /// Runs a command with these variables, which name paths below the home.
    fn is_trusted(&self, variables: &[(&str, &str)]) -> bool {
        let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
        command.arg("members").env_clear().env("CONSUL_HTTP_ADDR", format!("https://{}", self.address));
        for (variable, path) in variables {
            command.env(variable, self.home.path().join(path));
        }

        let output = command.output().expect("the command runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() || said.contains("unknown authority"), "{said}");
        output.status.success()
    }
}

#[test]
fn a_ca_path_includes_its_subdirectories() {
    let server = Server::start();
    server.home.write("all/team/deep/ca.pem", &server.authority);
    server.home.write("all/team/README", "no certificate");
    let all = server.home.path().join("all");
    std::os::unix::fs::symlink(&all, all.join("loop")).unwrap();

    assert!(server.is_trusted(&[("CONSUL_CAPATH", "all")]));

    // An agent does not start without an authority.
    Home::dev().config(&format!("tls {{ defaults {{ ca_path = {all:?} }} }}")).start();

    let flags = ["connect", "envoy", "-bootstrap", "-proxy-id=none", "-grpc-addr=https://127.0.0.1:1"];
    let ca_path = format!("-grpc-ca-path={}", all.display());
    let proxy = r#"{"Name": "none", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}}"#;
    server.agent.put("/v1/agent/service/register", proxy).status(200);
    let (code, said) = crate::single::commands::run(&server.agent, "", &[&flags[..], &[&ca_path]].concat());
    assert!(code == 0 && said.contains("BEGIN CERTIFICATE"), "{said}");
}

#[test]
fn a_ca_file_replaces_the_ca_path() {
    let server = Server::start();
    server.home.write("all/ca.pem", &server.authority);
    server.home.write("other.pem", &server.other);

    assert!(server.is_trusted(&[("CONSUL_CAPATH", "all")]));
    assert!(!server.is_trusted(&[("CONSUL_CAPATH", "all"), ("CONSUL_CACERT", "other.pem")]));
}

#[test]
fn a_certificate_that_is_cut_off_hides_no_other() {
    let server = Server::start();
    let beginning: String = server.other.split_inclusive('\n').take(3).collect();
    server.home.write("both.pem", &format!("{beginning}{}", server.authority));

    assert!(server.is_trusted(&[("CONSUL_CACERT", "both.pem")]));
}

#[test]
fn each_variable_replaces_only_its_part_of_the_system() {
    in_own_network(|_| {
        let server = Server::start();
        server.home.write("other/ca.pem", &server.other);
        server.home.write("system/ca-certificates.crt", &server.authority);
        let system = server.home.path().join("system");
        netns::run(&format!("mount --bind {} /etc/ssl/certs", system.display()));
        let file = ("SSL_CERT_FILE", "other/ca.pem");
        let directory = ("SSL_CERT_DIR", "other");

        assert!(server.is_trusted(&[]));
        assert!(server.is_trusted(&[file]));
        assert!(server.is_trusted(&[directory]));
        assert!(!server.is_trusted(&[file, directory]));
        assert!(server.is_trusted(&[("SSL_CERT_FILE", "ca.pem"), directory]));
    });
}
