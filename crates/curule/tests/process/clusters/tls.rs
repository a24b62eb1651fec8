//! A cluster with mutual TLS, using certificates created with the command line as documented.

use std::path::PathBuf;
use std::process::Command;

use nix::sys::signal::Signal;

use crate::clusters::datacenters;
use crate::fixture::{CALM, Fixture};
use crate::harness::{Home, Process, wait_until};

/// Enables all peer verification.
pub(crate) const STRICT: &str = "verify_incoming = true verify_outgoing = true verify_server_hostname = true";

/// A directory with a CA and a certificate of each kind. Renewing them creates a new CA.
pub(crate) struct Authority(tempfile::TempDir);

impl Authority {
    pub(crate) fn new() -> Authority {
        let authority = Authority(tempfile::tempdir().expect("there is room for a directory"));
        authority.renew();
        authority
    }

    fn renew(&self) {
        for entry in self.0.path().read_dir().expect("it is ours") {
            std::fs::remove_file(entry.expect("it is ours").path()).expect("it is ours");
        }
        for command in [
            &["ca", "create"][..],
            &["cert", "create", "-server", "-node=n1"],
            &["cert", "create", "-client"],
            &["cert", "create", "-server", "-dc=dc2", "-node=n2"],
        ] {
            let mut make = Command::new(env!("CARGO_BIN_EXE_curule"));
            let made = make.arg("tls").args(command).current_dir(self.0.path()).output().expect("the command runs");
            assert!(made.status.success(), "{made:?}");
        }
    }

    pub(crate) fn authority(&self) -> PathBuf {
        self.0.path().join("consul-agent-ca.pem")
    }

    /// The configuration of an agent with a certificate of this kind.
    pub(crate) fn config(&self, kind: &str, settings: &str) -> String {
        self.config_with(&format!("dc1-{kind}"), settings)
    }

    pub(crate) fn config_with(&self, certificate: &str, settings: &str) -> String {
        let file = |name: &str| self.0.path().join(name);
        format!(
            "tls {{ defaults {{ ca_file = {:?} cert_file = {:?} key_file = {:?} }} internal_rpc {{ {settings} }} }}",
            self.authority(),
            file(&format!("{certificate}-consul-0.pem")),
            file(&format!("{certificate}-consul-0-key.pem"))
        )
    }
}

pub(crate) fn agent(node: &str, flags: &[&str], tls: &str, other: Option<&Process>) -> (Home, Process) {
    let mut home = Home::bare().config(CALM).config(tls).flag(format!("-node={node}"));
    let data = home.data_dir();
    home = home.flag(format!("-data-dir={}", data.display()));
    for flag in flags {
        home = home.flag(*flag);
    }
    if let Some(other) = other {
        let member = &other.get("/v1/agent/self").json()["Member"];
        let address = format!("{}:{}", member["Addr"].as_str().expect("an address"), member["Port"]);
        home = home.flag(format!("-retry-join={address}")).flag("-retry-interval=1s");
    }
    let process = home.start_alone();
    (home, process)
}

fn reads(agent: &Process, key: &str) -> bool {
    agent.get(format!("/v1/kv/{key}")).send().code == 200
}

#[test]
fn agents_without_a_valid_certificate_are_rejected() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let cluster = Fixture::servers(3).clients(1).tls(&ours).start();
    let servers = &cluster.servers;
    let first = &servers[0].1;
    let client = &cluster.clients[0].1;

    client.put("/v1/kv/a", "1").status(200);
    for (_, server) in servers {
        wait_until("it is replicated", || server.get("/v1/kv/a?stale").send().code == 200);
    }
    let members = first.get("/v1/agent/members").json();
    let members = members.as_array().expect("a list");
    let tagged = members.iter().filter(|member| member["Tags"]["use_tls"] == "1").count();
    assert_eq!((members.len(), tagged), (4, 3));

    // These agents can join gossip, but servers reject their RPCs.
    let trusting = format!("ca_file = {:?} verify_outgoing = true", ours.authority());
    let (_plain_home, plain) = agent("c2", &[], "", Some(first));
    let (_stranger_home, stranger) = agent("c3", &[], &theirs.config("client", &trusting), Some(first));
    for (refused, why) in [
        (&plain, "Non-TLS connection attempted with VerifyIncoming set"),
        (&stranger, "failed to verify certificate: x509: certificate signed by unknown authority"),
    ] {
        wait_until("a server tells why", || {
            assert!(!reads(refused, "a"));
            servers.iter().any(|(home, _)| home.log().contains(why))
        });
    }

    // Agents reload certificates from a new CA one by one.
    ours.renew();
    for agent in servers.iter().map(|(_, process)| process).chain([client]) {
        agent.signal(Signal::SIGHUP);
    }
    let (_late_home, late) = agent("c4", &[], &ours.config("client", STRICT), Some(first));
    wait_until("new connections use the new certificates", || reads(&late, "a"));
    wait_until("the others stay", || client.put("/v1/kv/b", "1").send().code == 200);
}

/// A client certificate allows RPC requests, but not joining as a server.
#[test]
fn a_client_cannot_become_a_server() {
    let authority = Authority::new();
    let (home, server) = agent("s1", &["-server", "-bootstrap"], &authority.config("server", STRICT), None);
    wait_until("it leads", || server.put("/v1/kv/a", "1").send().code == 200);
    let (_posing_home, posing) = agent("s2", &["-server"], &authority.config("client", STRICT), Some(&server));
    wait_until("it is recognized", || home.log().contains("certificate is valid for client.dc1.consul"));
    assert_ne!(posing.get("/v1/kv/a?stale").send().code, 200);
    let peers = server.get("/v1/operator/raft/configuration").json();
    assert_eq!(peers["Servers"].as_array().map(Vec::len), Some(1));
}

/// Servers also verify certificates across datacenters. Each is valid only for its own datacenter.
#[test]
fn datacenters_know_each_other_by_certificates() {
    let authority = Authority::new();
    let (home, near) = datacenters::server("dc1", "a1", &authority.config("server", STRICT), None);
    let (_far_home, far) = datacenters::server("dc2", "b1", &authority.config_with("dc2-server", STRICT), None);
    // It has the certificate of another datacenter.
    let (_posing_home, posing) = datacenters::server("dc3", "c1", &authority.config("server", STRICT), None);
    for other in [&far, &posing] {
        wait_until("it leads", || other.put("/v1/kv/a", "1").send().code == 200);
        datacenters::federate(other, &near);
    }
    wait_until("dc2 answers", || near.get("/v1/kv/a?dc=dc2").send().code == 200);
    wait_until("dc1 is asked", || far.put("/v1/kv/a?dc=dc1", "1").send().code == 200);
    wait_until("the wrong certificate is told", || {
        assert_ne!(near.get("/v1/kv/a?dc=dc3").send().code, 200);
        home.log().contains("not server.dc3.consul")
    });
}
