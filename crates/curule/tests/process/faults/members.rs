//! Managed clusters: `cluster init`, `invite`, `join`, `expel` and `rotate`.

mod overlaps;
mod recovery;
mod routine;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use conformance::{Agent, Answer, Value, free_port, json};
use nix::sys::signal::Signal;

use crate::faults::offline::await_saved;
use crate::fixture::{FAST, Fixture};
use crate::harness::{Home, Process, assert_throughout, files_in, wait_until};

const SERVFAIL: u8 = 2;

/// A machine. Its ports outlive its agents, as the addresses in an invitation need.
struct Host {
    home: Home,
    name: &'static str,
    http: SocketAddr,
    dns: SocketAddr,
    rpc_port: u16,
    gossip_port: u16,
}

/// The first server, and the operator's token.
struct Founder {
    host: Host,
    agent: Process,
    token: String,
}

/// The standard output, or the error output.
fn curule(words: &[&str]) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_curule")).args(words).output().expect("it runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[track_caller]
fn assert_refused(result: Result<String, String>, reason: &str) {
    assert!(result.as_ref().is_err_and(|error| error.contains(reason)), "expected {reason:?}: {result:?}");
}

impl Host {
    fn new(name: &'static str) -> Self {
        let home = Home::bare();
        let [http, dns, server, gossip] = std::array::from_fn(|_| free_port());
        let ports = format!("http = {http}, dns = {dns}, server = {server}, serf_lan = {gossip}, grpc_tls = -1");
        let own = format!("{FAST}\nautopilot {{ server_stabilization_time = \"1s\" }}\nports {{ {ports} }}");

        home.write("etc/own.hcl", &own);
        let [http, dns] = [http, dns].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        Host { home, name, http, dns, rpc_port: server, gossip_port: gossip }
    }

    fn etc(&self) -> PathBuf {
        self.home.path().join("etc")
    }

    /// Runs `cluster init` or `cluster join`.
    fn set_up(&self, command: &str, more: &[&str]) -> Result<String, String> {
        let data = format!("-data-dir={}", self.home.data_dir().display());
        let etc = format!("-config-dir={}", self.etc().display());
        curule(&[&["cluster", command, "-bind=127.0.0.1", "-node", self.name, &data, &etc], more].concat())
    }

    fn launch(&self) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
        command.arg("agent").arg("-config-dir").arg(self.etc());
        self.home.spawn(Agent::at(self.http, Some(self.dns)), &command)
    }

    fn start(&self) -> Process {
        let runs = || self.home.log().matches("agent running!").count();
        let before = runs();
        let agent = self.launch();

        wait_until("the agent runs", || runs() > before);
        agent
    }

    /// Writes a `peers.json` that names only this server.
    fn prepare_recovery(&self) {
        self.prepare_recovery_of(&[self]);
    }

    fn prepare_recovery_of(&self, survivors: &[&Host]) {
        let entry = |host: &&Host| {
            let id = fs::read_to_string(host.home.data_dir().join("node-id")).expect("it has an ID");
            json!({"id": id.trim(), "address": format!("127.0.0.1:{}", host.rpc_port)})
        };

        let peers = Value::from_iter(survivors.iter().map(entry));
        fs::write(self.home.data_dir().join("raft/peers.json"), peers.to_string()).expect("it has a raft directory");
    }

    fn gossip_keys(&self) -> String {
        fs::read_to_string(self.home.data_dir().join("serf/local.keyring")).expect("gossip is encrypted")
    }

    fn identity(&self) -> Vec<Vec<u8>> {
        let files = [files_in(&self.home.data_dir().join("identity")), files_in(&self.etc())].concat();
        files.iter().map(|file| fs::read(file).expect("it is a file")).collect()
    }
}

impl Founder {
    fn new(host: Host, more: &[&str]) -> Self {
        let file = host.home.path().join("admin.token");
        host.set_up("init", &[&["-token-out", &file.to_string_lossy()], more].concat()).expect("it founds");

        let token = fs::read_to_string(file).expect("it has the token").trim().to_owned();
        let founder = Founder { agent: host.start(), host, token };
        wait_until("the first server leads", || founder.get(&founder.agent, "/v1/operator/cluster").code == 200);
        founder
    }

    fn get(&self, at: &Agent, path: &str) -> Answer {
        at.get(path).header("X-Consul-Token", &self.token).send()
    }

    /// Runs a command of two words.
    fn order(&self, words: &[&str]) -> Result<String, String> {
        let address = format!("-http-addr={}", self.host.http);
        curule(&[&words[..2], &[&address, "-token", &self.token], &words[2..]].concat())
    }

    /// The policy may write the key `a`. Returns its path.
    fn create_policy(&self, name: &str) -> String {
        let policy = json!({"Name": name, "Rules": r#"key "a" { policy = "write" }"#});
        let made = self.agent.put_json("/v1/acl/policy", &policy).header("X-Consul-Token", &self.token).status(200);
        format!("/v1/acl/policy/{}", made.json()["ID"].as_str().expect("it has an ID"))
    }

    /// The path of a member's default token.
    fn default_token(&self, name: &str) -> String {
        let tokens = self.get(&self.agent, "/v1/acl/tokens").json();
        let description = format!("Default token of the member {name}");
        let own = tokens.as_array().into_iter().flatten().find(|token| token["Description"] == *description);

        format!("/v1/acl/token/{}", own.and_then(|own| own["AccessorID"].as_str()).expect("it has the token"))
    }

    fn delete_default_token(&self, name: &str) {
        self.agent.delete(self.default_token(name)).header("X-Consul-Token", &self.token).status(200);
    }

    fn invite(&self, flags: &[&str]) -> String {
        self.order(&[&["cluster", "invite"], flags].concat()).expect("it invites")
    }

    fn add(&self, name: &'static str, flags: &[&str]) -> (Host, Process) {
        let host = Host::new(name);
        host.set_up("join", &[&self.invite(flags)]).expect("it joins");

        let agent = host.start();
        self.await_current(&self.agent, name);
        await_server(&agent);
        (host, agent)
    }

    fn member(&self, at: &Agent, name: &str) -> Option<Value> {
        let answer = self.get(at, "/v1/operator/cluster");
        let status = if answer.code == 200 { answer.json() } else { return Some(Value::Null) };
        status["Members"].as_array()?.iter().find(|member| member["Node"] == name).cloned()
    }

    #[track_caller]
    fn await_current(&self, at: &Agent, name: &str) {
        let is_current = |member: Value| member["Running"] == true && member["Current"] == true;
        wait_until(&format!("{name} runs with the current keys"), || self.member(at, name).is_some_and(is_current));
    }

    #[track_caller]
    fn await_healthy_voters(&self, at: &Agent, count: usize) {
        wait_until(&format!("there are {count} healthy voters"), || {
            let answer = self.get(at, "/v1/operator/autopilot/health");
            let has_all = |servers: &Vec<Value>| servers.len() == count && servers.iter().all(|it| it["Voter"] == true);
            answer.code == 200 && answer.json()["Servers"].as_array().is_some_and(has_all)
        });
    }
}

/// The leader may see a host in gossip before that host has a server. Until then, it cannot resolve a token.
#[track_caller]
fn await_server(agent: &Agent) {
    wait_until("it reaches a server", || agent.get("/v1/status/leader").send().code == 200);
}

fn register(agent: &Agent, name: &str) -> u16 {
    agent.put_json("/v1/agent/service/register", &json!({"Name": name, "Port": 80})).send().code
}

#[test]
fn a_program_without_a_token_registers_its_service_and_can_do_nothing_else() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (_host, client) = founder.add("c1", &["-service=web"]);

    assert_eq!([register(&client, "web"), register(&client, "db"), register(&founder.agent, "web")], [200, 403, 403]);
    client.put("/v1/kv/a", "1").status(403);
    client.put("/v1/session/create", "").status(403);
    client.post("/v1/operator/cluster/invite", "{}").status(403);
    client.put("/v1/acl/bootstrap", "").status(403);

    assert_eq!(founder.agent.get("/v1/health/service/web").json()[0]["Node"]["Node"], "c1");
    assert_eq!(client.dig("web.service.consul", "A").ask().answer.len(), 1);
    assert_refused(founder.order(&["keyring", "-install=AAAAAAAAAAAAAAAAAAAAAA=="]), "cluster rotate");
}

#[test]
fn a_grant_that_cannot_be_stored_is_reported_and_stored_later() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let dir = founder.host.home.data_dir().join("identity");

    // The agent may create the directory again in between.
    wait_until("a file is in the way", || fs::remove_dir_all(&dir).is_ok() && fs::write(&dir, "").is_ok());
    founder.order(&["cluster", "rotate"]).unwrap();
    wait_until("doctor reports it", || {
        founder.get(&founder.agent, "/v1/operator/doctor").text().contains("renewal_failed")
    });
    let is_shown = || founder.order(&["cluster", "status"]).unwrap().contains("unsaved");
    wait_until("status shows it", is_shown);

    fs::remove_file(&dir).unwrap();
    wait_until("the key and the grant are stored", || dir.exists() && files_in(&dir).len() == 2);
    wait_until("status shows that", || !is_shown());
}

#[test]
fn deleted_tokens_are_replaced() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (host, client) = founder.add("c1", &["-service=web"]);
    host.home.logged("Gossip Encryption: true");
    host.home.write("etc/draft.hcl", "a reload would fail");

    let tokens = founder.get(&founder.agent, "/v1/acl/tokens").json();
    let own: Vec<_> =
        tokens.as_array().unwrap().iter().filter(|it| it["Description"].to_string().contains("member c1")).collect();
    assert_eq!(own.len(), 2);
    for token in &own {
        let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap());
        founder.agent.delete(path).header("X-Consul-Token", &founder.token).status(200);
    }

    wait_until("it has another default token", || {
        let answer = client.get("/v1/acl/token/self").send();
        answer.code == 200 && own.iter().all(|old| old["AccessorID"] != answer.json()["AccessorID"])
    });
    assert_eq!(register(&client, "web"), 200);

    host.home.write("etc/draft.hcl", r#"node_meta { rack = "b" }"#);
    client.put("/v1/agent/reload", "").header("X-Consul-Token", &founder.token).status(200);
    wait_until("a reload keeps both new tokens", || client.get("/v1/catalog/node/c1").send().text().contains("rack"));
}

#[test]
fn a_request_gets_500_if_the_new_default_token_is_late() {
    const CONNECTIONS: usize = 20;
    let first = Host::new("s1");
    let limits = format!(r#"limits {{ rpc_max_conns_per_client = {CONNECTIONS}, rpc_handshake_timeout = "1h" }}"#);
    first.home.write("etc/limits.hcl", &limits);
    let founder = Founder::new(first, &[]);
    let (_host, client) = founder.add("c1", &[]);
    let look_up = || client.get("/v1/health/service/consul").send();
    assert_eq!(look_up().code, 200);

    // Lookups have their connection, but a renewal needs a new one.
    let rpc = founder.get(&founder.agent, "/v1/status/leader").json();
    let idle = [(); CONNECTIONS].map(|()| TcpStream::connect(rpc.as_str().unwrap()).unwrap());
    founder.delete_default_token("c1");
    let late = look_up();
    assert!(late.code == 500 && late.text().contains("new default token"), "{} {}", late.code, late.text());

    drop(idle);
    wait_until("it has the new token", || look_up().code == 200);
}

#[test]
fn no_lookup_fails_while_a_running_agent_gets_other_permissions() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let host = Host::new("c1");
    host.home.write("etc/cache.hcl", r#"acl { token_ttl = "1h", policy_ttl = "1h", role_ttl = "1h" }"#);
    host.set_up("join", &[&founder.invite(&["-service=web", "-service=old"])]).unwrap();

    let client = host.start();
    founder.await_current(&founder.agent, "c1");
    assert_eq!(register(&client, "web"), 200);
    wait_until("the service is synced", || client.dig("web.service.consul", "A").ask().answer.len() == 1);

    let invitation = founder.invite(&["-node=c1", "-replace", "-service=web", "-service=new"]);
    let look_up = || {
        assert_eq!(client.get("/v1/health/service/web?consistent").status(200).json()[0]["Node"]["Node"], "c1");
        assert_eq!(client.dig("web.service.consul", "A").ask().answer.len(), 1);
    };
    std::thread::scope(|scope| {
        let join = scope.spawn(|| host.set_up("join", &[&invitation]).unwrap());
        wait_until("the host has joined again", || {
            look_up();
            join.is_finished()
        });
        assert!(join.join().unwrap().contains("needs no restart"));
    });

    wait_until("it has the new permissions", || {
        look_up();
        register(&client, "new") == 200
    });
    assert_eq!(register(&client, "old"), 403);

    let assert_needs_restart = |flag| {
        let said = host.set_up("join", &[flag, &founder.invite(&["-node=c1", "-replace"])]).unwrap();
        assert!(said.contains("restart it if it runs") && !said.contains("needs no restart"), "{said}");
    };
    // It misses a new root, and then gets another address.
    client.signal(Signal::SIGSTOP);
    founder.order(&["cluster", "rotate", "-wait=1ms"]).unwrap();
    assert_needs_restart("-bind=127.0.0.1");
    assert_needs_restart("-bind=127.0.0.2");

    assert_refused(founder.host.set_up("join", &[&founder.invite(&[])]), "use `cluster permissions`");
    assert_refused(founder.order(&["cluster", "invite", "-node=S1", "-replace"]), "is a server, so add -server");
    assert_refused(host.set_up("join", &[&founder.invite(&["-node=c2"])]), "is for the node \"c2\"");
}

#[test]
fn a_request_waits_for_the_successor_of_a_deleted_default_token() {
    let founder = Founder::new(Host::new("s1"), &[]);
    founder.create_policy("keys");
    let (_host, client) = founder.add("c1", &["-policy=keys"]);

    for (agent, name) in [(&client, "c1"), (&founder.agent, "s1")] {
        founder.delete_default_token(name);
        assert_eq!(agent.get("/v1/health/service/consul").status(200).json()[0]["Node"]["Node"], "s1");

        founder.delete_default_token(name);
        assert_eq!(agent.dig("consul.service.consul", "A").ask().answer.len(), 1, "{name}");
    }

    founder.delete_default_token("c1");
    client.put("/v1/kv/a", "whole").expect(200, "true");
    client.get("/v1/kv/a?raw").expect(200, "whole");
}

#[test]
fn a_blocking_query_outlives_two_deletions_of_the_default_token() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (_host, client) = founder.add("c1", &[]);
    let index = client.get("/v1/health/service/none").status(200).header("X-Consul-Index").to_owned();

    std::thread::scope(|scope| {
        let query = scope.spawn(|| client.get(format!("/v1/health/service/none?index={index}&wait=8s")).send().code);
        for _ in 0..2 {
            std::thread::sleep(Duration::from_secs(1));
            founder.delete_default_token("c1");
            wait_until("it has the successor", || client.get("/v1/acl/token/self").send().code == 200);
        }
        assert_eq!(query.join().unwrap(), 200);
    });
}

#[test]
fn the_successor_of_a_deleted_token_keeps_its_edits() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (_host, client) = founder.add("c1", &["-service=web", "-service=db"]);
    let edit = json!({"ServiceIdentities": [{"ServiceName": "web"}], "Description": "Default token of the member c1"});
    founder.agent.put_json(founder.default_token("c1"), &edit).header("X-Consul-Token", &founder.token).status(200);

    founder.delete_default_token("c1");
    let successor = client.get("/v1/acl/token/self").status(200).json();
    assert_eq!(successor["ServiceIdentities"], edit["ServiceIdentities"]);
    assert_eq!(["web", "db"].map(|name| register(&client, name)), [200, 403]);
}

#[test]
fn heartbeats_without_a_token_go_on_after_a_restart_in_an_outage() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let host = Host::new("c1");
    host.home.write("etc/check.hcl", r#"check { id = "configured", name = "configured", ttl = "1h" }"#);
    host.set_up("join", &[&founder.invite(&["-service=web"])]).unwrap();

    let client = host.start();
    founder.await_current(&founder.agent, "c1");
    client.put_json("/v1/agent/service/register", &json!({"Name": "web", "Check": {"TTL": "1h"}})).status(200);

    founder.agent.crash();
    client.crash();
    let client = host.start();
    let pass = |id: &str| client.put(format!("/v1/agent/check/pass/{id}"), "");
    pass("service:web").status(200);
    pass("service:web").header("X-Consul-Token", "other").status(403);
    pass("configured").status(403);
}

#[test]
fn join_names_a_policy_that_was_deleted_since_the_invitation() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let [_, gone] = ["kept", "gone"].map(|name| founder.create_policy(name));
    let invitation = founder.invite(&["-policy=kept", "-policy=gone"]);
    founder.agent.delete(gone).header("X-Consul-Token", &founder.token).status(200);

    assert!(founder.order(&["cluster", "invite", "-list"]).unwrap().contains("kept,gone"));

    let said = Host::new("c1").set_up("join", &[&invitation]).unwrap();
    assert!(said.contains(r#"The policy "gone" was deleted"#) && !said.contains("kept"), "{said}");
    founder.host.home.logged("the invitation names a deleted policy");
}

#[test]
fn expel_refuses_just_after_another_server_has_died() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let _second = founder.add("s2", &["-server"]);
    let (_third, s3) = founder.add("s3", &["-server"]);
    founder.await_healthy_voters(&founder.agent, 3);

    s3.crash();
    let expel = founder.agent.post("/v1/operator/cluster/expel", r#"{"Node": "s2"}"#);
    expel.header("X-Consul-Token", &founder.token).status(500);
    wait_until("the cluster still takes writes", || founder.order(&["kv", "put", "a", "1"]).is_ok());
    assert!(founder.member(&founder.agent, "s2").is_some());
}

#[test]
fn a_bad_invitation_names_its_fault_and_changes_nothing() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let other = Founder::new(Host::new("s1"), &[]);
    let short = founder.invite(&["-ttl=1s"]);
    let used = founder.invite(&[]);
    Host::new("c1").set_up("join", &[&used[..50], &used[50..]]).unwrap();

    let rpc = founder.get(&founder.agent, "/v1/status/leader").json();
    let foreign = other.invite(&["-addr", rpc.as_str().unwrap()]);
    wait_until("it has expired", || !founder.order(&["cluster", "invite", "-list"]).unwrap().contains("0 of 1"));

    let host = Host::new("c2");
    let before = host.identity();
    for (invitation, reason) in [
        (&used[..], "used already"),
        (&used[..used.len() - 3], "mistyped"),
        (&short, "expired at"),
        (&foreign, "another cluster"),
        (&founder.invite(&["-node=c3"]), "for the node \"c3\""),
    ] {
        assert_refused(host.set_up("join", &[invitation]), reason);
        assert!(!host.home.data_dir().exists() && host.identity() == before, "{reason}");
    }
}

#[test]
fn repeating_a_command_changes_nothing_and_another_cluster_is_refused() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let other = Founder::new(Host::new("s1"), &[]);
    let host = Host::new("c1");
    let invitation = founder.invite(&[]);
    host.set_up("join", &[&invitation]).unwrap();
    founder.await_current(&founder.agent, "s1");

    let before = [founder.host.identity(), host.identity()];
    founder.host.set_up("init", &[]).unwrap();
    host.set_up("join", &[&invitation]).unwrap();
    assert_refused(host.set_up("join", &[&other.invite(&[])]), "belongs to another cluster");
    assert_refused(host.set_up("init", &["-token-out=unused"]), "has joined the cluster as the client agent");
    assert_refused(host.set_up("join", &["-bind=nonsense", &invitation]), "-bind needs an IP address");

    let elsewhere = format!("-data-dir={}", host.home.path().join("elsewhere").display());
    assert_refused(host.set_up("init", &[&elsewhere]), "is that of the member in");
    assert_refused(founder.host.set_up("join", &[&elsewhere, &other.invite(&[])]), "is that of the member in");
    assert_eq!([founder.host.identity(), host.identity()], before);

    // A wiped server founds no second cluster.
    other.agent.crash();
    fs::remove_dir_all(other.host.home.data_dir()).unwrap();
    assert_eq!(other.host.launch().wait(), 1);
    other.host.home.logged("has no identity");
    let token_out = format!("-token-out={}", other.host.home.path().join("second.token").display());
    assert_refused(other.host.set_up("init", &[&token_out]), "so it was a member");
}

#[test]
fn an_expelled_server_holds_no_call_of_a_client_agent() {
    let first = Host::new("s1");
    first.home.write("etc/hold.hcl", r#"performance { rpc_hold_timeout = "1h" }"#);
    let founder = Founder::new(first, &[]);
    // It stays with the server that it has known first.
    let (_host, client) = founder.add("c1", &[]);
    let (second, s2) = founder.add("s2", &["-server"]);
    let _third = founder.add("s3", &["-server"]);
    founder.await_healthy_voters(&s2, 3);
    founder.await_current(&s2, "c1");

    let address = format!("-http-addr={}", second.http);
    std::thread::scope(|scope| {
        let expel = scope.spawn(|| curule(&["cluster", "expel", &address, "-token", &founder.token, "s1"]).unwrap());
        wait_until("the server is expelled", || {
            assert_eq!(client.dig("s2.node.consul", "A").ask().answer.len(), 1);
            expel.is_finished()
        });
    });

    wait_until("it refuses its own clients too", || {
        founder.get(&founder.agent, "/v1/catalog/nodes").text().contains("was expelled")
    });
}

#[test]
fn an_expelled_leader_gets_nothing_more_and_a_host_that_was_off_catches_up() {
    let founder = Founder::new(Host::new("s1"), &[]);
    assert_refused(founder.order(&["cluster", "expel", "s1"]), "no majority");
    let (sleeper, asleep) = founder.add("c1", &[]);
    asleep.crash();
    // A later leader that has never met it would give it a minute to appear.
    wait_until("it is known to be off", || founder.member(&founder.agent, "c1").unwrap()["Running"] == false);

    let (second, s2) = founder.add("s2", &["-server"]);
    let _third = founder.add("s3", &["-server"]);
    founder.await_healthy_voters(&s2, 3);
    let old_keys = second.gossip_keys();

    let address = format!("-http-addr={}", second.http);
    let said = curule(&["cluster", "expel", &address, "-token", &founder.token, "s1"]).unwrap();
    assert!(said.contains("ALL ACL TOKENS") && said.contains("gossip key is replaced"), "{said}");
    s2.put("/v1/kv/later", "1").header("X-Consul-Token", &founder.token).status(200);

    founder.host.home.logged("failed to fetch the certificate");
    assert_ne!(founder.get(&founder.agent, "/v1/kv/later?stale").code, 200);
    wait_until("it serves no old data", || founder.agent.dig("s2.node.consul", "A").ask().code == SERVFAIL);
    let old = founder.get(&founder.agent, "/v1/catalog/nodes?stale");
    assert!(old.code == 500 && old.text().contains("was expelled"), "{}", old.text());
    founder.await_healthy_voters(&s2, 2);
    assert_eq!(founder.host.gossip_keys(), old_keys);
    assert_ne!(second.gossip_keys(), old_keys);

    // It knows only the expelled server, so it needs an invitation for the addresses of the others.
    let peers = founder.get(&s2, "/v1/status/peers").json();
    sleeper.set_up("join", &[&curule(&["cluster", "invite", &address, "-token", &founder.token]).unwrap()]).unwrap();
    let client = sleeper.start();
    founder.await_current(&s2, "c1");
    // Gossip may find it first. It trusts the grown cluster only once its own retry_join has succeeded.
    wait_until("it uses the other servers", || founder.get(&client, "/v1/status/peers").code == 200);
    assert_eq!(founder.get(&client, "/v1/status/peers").json(), peers);

    // A recovery by mistake does not make it a cluster of its own.
    founder.agent.crash();
    founder.host.prepare_recovery();
    let alone = founder.host.start();
    founder.host.home.logged("found peers.json");
    alone.put("/v1/kv/lost", "1").header("X-Consul-Token", &founder.token).status(500).contains("was expelled");
}

#[test]
fn a_host_that_has_lost_its_data_replaces_its_old_key() {
    let founder = Founder::new(Host::new("s1"), &[]);
    Host::new("c1").set_up("join", &[&founder.invite(&[])]).unwrap();

    let address = format!("-http-addr={}", founder.host.http);
    let is_warned = |node| {
        let words = ["cluster", "invite", &address, "-token", &founder.token, "-replace", "-node", node];
        let output = Command::new(env!("CARGO_BIN_EXE_curule")).args(words).output().unwrap();
        String::from_utf8_lossy(&output.stderr).contains("No member is called")
    };
    assert_eq!(["C1", "c2"].map(is_warned), [false, true]);

    Host::new("c1").set_up("join", &[&founder.invite(&["-node=c1", "-replace"])]).unwrap();
    let status = founder.order(&["cluster", "status"]).unwrap();
    assert!(status.contains("replaced") && !status.contains("expelled"), "{status}");
}

#[test]
fn a_successor_takes_over_at_once_and_the_replaced_host_serves_nothing() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (old_host, old) = founder.add("c1", &["-service=web"]);
    assert_eq!(old.dig("consul.service.consul", "A").ask().answer.len(), 1);
    await_saved(&old_host.home, 1);

    old.crash();
    let invitation = founder.invite(&["-node=c1", "-replace", "-service=web"]);
    let new_host = Host::new("c1");
    wait_until("gossip has noticed", || new_host.set_up("join", &[&invitation]).is_ok());
    let new = new_host.start();
    founder.await_current(&founder.agent, "c1");
    assert_eq!(register(&new, "web"), 200);
    assert!(!founder.host.home.log().contains("Conflicting address"), "gossip has refused it at first");

    let old = old_host.start();
    wait_until("it serves no old data", || old.dig("consul.service.consul", "A").ask().code == SERVFAIL);
    let gossip = format!("127.0.0.1:{}", old_host.gossip_port);
    wait_until("it has stopped gossiping", || TcpStream::connect(&gossip).is_err());
    wait_until("the service is found", || new.dig("web.service.consul", "A").ask().answer.len() == 1);
}

#[test]
fn gossip_admits_the_successor_of_a_host_that_it_would_never_give_up() {
    let with_slow_gossip = |name| {
        let host = Host::new(name);
        host.home.write("etc/slow.hcl", "gossip_lan { suspicion_mult = 10000 }");
        host
    };
    let founder = Founder::new(with_slow_gossip("s1"), &[]);
    let old_host = with_slow_gossip("c1");
    old_host.set_up("join", &[&founder.invite(&[])]).unwrap();
    let _old = old_host.start();
    founder.await_current(&founder.agent, "c1");

    founder.order(&["cluster", "expel", "c1"]).unwrap();
    let _successor = founder.add("c1", &[]);
}

#[test]
fn the_default_token_works_in_an_outage_before_any_program_has_used_it() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let host = Host::new("c1");
    host.home.write("etc/debug.hcl", r#"log_level = "debug""#);
    host.set_up("join", &[&founder.invite(&["-service=web"])]).unwrap();
    let client = host.start();

    // Any request that could show the cached token would fetch it.
    host.home.logged("the default token is cached");

    founder.agent.crash();
    assert_eq!(register(&client, "web"), 200);
}

#[test]
fn an_invitation_that_cannot_be_written_is_an_error() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let words = ["cluster", "invite", &format!("-http-addr={}", founder.host.http), "-token", &founder.token];
    let full = fs::File::options().write(true).open("/dev/full").unwrap();

    let output = Command::new(env!("CARGO_BIN_EXE_curule")).args(words).stdout(full).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no space left"), "{output:?}");
}

#[test]
fn an_invitation_works_right_after_a_rotation() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let post = |path| founder.agent.post(path, "{}").header("X-Consul-Token", &founder.token).status(200).json();

    for host in ["c1", "c2", "c3", "c4", "c5"].map(Host::new) {
        post("/v1/operator/cluster/rotate");
        host.set_up("join", &[post("/v1/operator/cluster/invite")["Invitation"].as_str().unwrap()]).unwrap();
    }
}

#[test]
fn a_host_that_has_missed_rotations_returns_by_itself() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (host, agent) = founder.add("c1", &["-service=web"]);
    agent.crash();

    for _ in 0..2 {
        assert!(founder.order(&["cluster", "rotate"]).unwrap().contains("are off: c1"));
    }
    let agent = host.start();
    founder.await_current(&founder.agent, "c1");
    await_server(&agent);
    assert_eq!(register(&agent, "web"), 200);
}

#[test]
fn the_command_that_a_restore_prints_brings_client_agents_back() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (_host, client) = founder.add("c1", &[]);
    wait_until("the node is synced", || founder.get(&client, "/v1/catalog/node/c1").text().contains("gossip-port"));
    let backup = founder.host.home.path().join("backup.snap").display().to_string();
    founder.order(&["snapshot", "save", &backup]).unwrap();

    let restored = Founder::new(Host::new("s9"), &["-restore", &backup]);
    let printed = restored.host.set_up("init", &["-restore", &backup]).unwrap();
    let token_file = restored.host.home.path().join("admin.token").display().to_string();
    let line = printed.lines().last().unwrap().replace("FILE", &token_file);
    let address = format!("-http-addr={}", restored.host.http);
    let mut words: Vec<&str> = line.split_whitespace().skip(1).collect();
    words.insert(1, &address);

    founder.agent.crash();
    curule(&words).unwrap();
    restored.await_current(&restored.agent, "c1");
}

#[test]
fn two_joins_at_once_leave_one_identity() {
    let founder = Founder::new(Host::new("s1"), &[]);

    for name in ["c1", "c2", "c3", "c4", "c5", "c6"] {
        let host = Host::new(name);
        let invitation = founder.invite(&[]);
        let join = || host.set_up("join", &[&invitation]);

        let results = std::thread::scope(|scope| [scope.spawn(join), scope.spawn(join)].map(|it| it.join().unwrap()));
        assert!(results.iter().any(Result::is_ok), "{results:?}");
        join().unwrap();

        let _agent = host.start();
        founder.await_current(&founder.agent, name);
    }
}

#[test]
fn a_running_agent_follows_a_backup_with_an_older_root_after_join() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (host, client) = founder.add("c1", &["-service=web"]);
    let backup = founder.host.home.path().join("backup.snap").display().to_string();
    founder.order(&["snapshot", "save", &backup]).unwrap();
    founder.order(&["cluster", "rotate"]).unwrap();
    founder.agent.crash();

    let machine = Host::new("s9");
    machine.set_up("init", &["-restore", &backup]).unwrap();
    let restored = Founder { agent: machine.start(), host: machine, token: founder.token };
    wait_until("it takes writes", || restored.order(&["kv", "put", "a", "1"]).is_ok());

    // The two clusters may have reached the same generation.
    let file = host.home.data_dir().join("identity/grant.json");
    let mut stored: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    let restored_file = fs::read(restored.host.home.data_dir().join("identity/grant.json")).unwrap();
    stored["Grant"]["Generation"] =
        serde_json::from_slice::<Value>(&restored_file).unwrap()["Grant"]["Generation"].take();
    fs::write(&file, stored.to_string()).unwrap();

    host.set_up("join", &[&restored.invite(&[])]).unwrap();
    wait_until("the agent uses the new server", || restored.get(&client, "/v1/kv/a").code == 200);
}

#[test]
fn a_backup_that_is_restored_at_a_servers_address_expels_no_running_server() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (_kept_host, kept) = founder.add("s2", &["-server"]);
    let (lost_host, lost) = founder.add("s3", &["-server"]);
    founder.await_healthy_voters(&founder.agent, 3);
    let backup = founder.host.home.path().join("backup.snap").display().to_string();
    founder.order(&["snapshot", "save", &backup]).unwrap();

    lost.crash();
    wait_until("gossip has given it up", || founder.get(&kept, "/v1/agent/members").text().contains(r#""Status":4"#));
    let machine = Host::new("s9");
    machine.home.write("etc/same.hcl", &format!("ports {{ server = {} }}", lost_host.rpc_port));
    machine.set_up("init", &["-restore", &backup]).unwrap();
    let restored = Founder { agent: machine.start(), host: machine, token: founder.token.clone() };
    wait_until("it takes writes", || restored.order(&["kv", "put", "a", "1"]).is_ok());

    // The others ask an absent server every 5 s.
    let takes_writes = || founder.order(&["kv", "put", "a", "1"]).is_ok();
    assert_throughout(Duration::from_secs(7), "the others take writes", takes_writes);
}

#[test]
fn a_backup_restores_onto_a_new_machine_and_client_agents_follow() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (_host, client) = founder.add("c1", &["-service=web"]);
    let (_dead_host, dead) = founder.add("c3", &[]);
    let mut gossip = [(&client, "c1"), (&dead, "c3")].map(|(agent, name)| {
        let node = format!("/v1/catalog/node/{name}");
        wait_until("the node is synced", || founder.get(agent, &node).text().contains("gossip-port"));

        let port = founder.get(agent, "/v1/agent/self").json()["Member"]["Port"].take();
        format!("127.0.0.1:{port}").parse::<SocketAddr>().unwrap()
    });
    gossip.sort();
    founder.order(&["kv", "put", "a", "kept"]).unwrap();
    let backup = founder.host.home.path().join("backup.snap").display().to_string();
    founder.order(&["snapshot", "save", &backup]).unwrap();

    // A restore into the running cluster keeps the member that has joined since.
    let (_later_host, later) = founder.add("c2", &["-service=db"]);
    founder.order(&["snapshot", "restore", &backup]).unwrap();
    assert_eq!(register(&later, "db"), 200);
    let newer = format!("{backup}.newer");
    founder.order(&["snapshot", "save", &newer]).unwrap();

    dead.crash();
    wait_until("c1 knows that c3 is dead", || {
        let members = founder.get(&client, "/v1/agent/members").json();
        members.as_array().unwrap().iter().any(|member| member["Name"] == "c3" && member["Status"] == 4)
    });
    founder.agent.crash();
    let machine = Host { http: founder.host.http, ..Host::new("s9") };
    fs::copy(founder.host.etc().join("own.hcl"), machine.etc().join("own.hcl")).unwrap();
    let restored = Founder::new(machine, &["-restore", &backup]);

    let repeated = restored.host.set_up("init", &["-restore", &backup]).unwrap();
    assert!(repeated.contains("Nothing was restored now"), "{repeated}");
    let (_, called) = repeated.rsplit_once("=FILE ").unwrap();
    assert_eq!(called, gossip.map(|address| address.to_string()).join(" "));
    assert_refused(restored.host.set_up("init", &["-restore", &backup, "-datacenter=dc2"]), "cannot rename");
    assert_refused(restored.host.set_up("init", &["-restore", &newer]), "needs an empty data directory");

    let dead = restored.member(&restored.agent, "c3").unwrap();
    assert_eq!(dead["Running"], false, "the backup's catalog has it as running");

    restored.await_current(&restored.agent, "c1");
    wait_until("the old token reads the old key", || {
        client.get("/v1/kv/a?raw").header("X-Consul-Token", &founder.token).send().text() == "kept"
    });
    assert_eq!(restored.member(&restored.agent, "c2"), None);
}

#[test]
fn an_image_joins_with_the_invitation_of_its_group_and_again_after_it_was_forgotten() {
    let founder = Founder::new(Host::new("s1"), &["-datacenter=east"]);
    let policy = founder.create_policy("gone");
    let invitation = founder.invite(&[
        "-group=web",
        "-node-prefix=web-",
        "-service=web",
        "-policy=gone",
        "-uses=0",
        "-forget-after=8s",
    ]);
    founder.agent.delete(policy).header("X-Consul-Token", &founder.token).status(200);

    let host = Host::new("web-1");
    let file = host.home.write("invitation", &invitation);
    let image = json!({"node_name": host.name, "bind_addr": "127.0.0.1", "data_dir": host.home.data_dir(), "cluster": {"invitation_file": file}});
    host.home.write("etc/image.json", &image.to_string());

    let agent = host.start();
    founder.await_current(&founder.agent, "web-1");
    assert_eq!(register(&agent, "web"), 200);
    for line in ["Datacenter: 'east'", "ACL Enabled: true", "ACL Default Policy: deny", "names a deleted policy"] {
        host.home.logged(line);
    }

    agent.signal(Signal::SIGSTOP);
    wait_until("it is forgotten", || founder.member(&founder.agent, "web-1").is_none());
    agent.signal(Signal::SIGCONT);
    founder.await_current(&founder.agent, "web-1");
    wait_until("its service is back", || founder.agent.get("/v1/catalog/service/web").json() != json!([]));

    founder.order(&["cluster", "expel", "-group=web"]).unwrap();
    assert_refused(Host::new("web-2").set_up("join", &[&invitation]), "revoked");
    wait_until("it takes no registration", || register(&agent, "web") == 500);
    agent.put("/v1/agent/check/pass/service:web", "").status(500).contains("was expelled");
    let report = founder.get(&agent, "/v1/operator/doctor");
    assert!(report.code == 200 && report.json()["Findings"][0]["Code"] == "expelled", "{}", report.text());

    founder.order(&["cluster", "expel", "-group=web"]).unwrap();
    assert_eq!(founder.host.home.log().matches("expelled: nodes=").count(), 1, "repeating it changes nothing");
}

#[test]
fn a_forgotten_host_leaves_gossip_and_returns_with_the_invitation_that_was_pasted() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (host, agent) = founder.add("web-1", &["-group=web", "-uses=0", "-service=web", "-forget-after=8s"]);

    agent.crash();
    wait_until("it is forgotten", || founder.member(&founder.agent, "web-1").is_none());
    wait_until("gossip has dropped it", || !founder.get(&founder.agent, "/v1/agent/members").text().contains("web-1"));

    let agent = host.start();
    founder.await_current(&founder.agent, "web-1");
    wait_until("its programs have their permissions", || register(&agent, "web") == 200);
}

#[test]
fn a_damaged_copy_of_the_invitation_is_reported_and_join_writes_it_again() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let invitation = founder.invite(&["-group=web", "-uses=0", "-forget-after=1h"]);
    let host = Host::new("web-1");
    host.set_up("join", &[&invitation]).unwrap();

    let file = host.home.data_dir().join("identity/invitation");
    let intact = fs::read(&file).unwrap();
    fs::write(&file, &intact[..20]).unwrap();
    let _agent = host.start();
    host.home.logged("it cannot join again by itself");

    host.set_up("join", &[&invitation]).unwrap();
    assert_eq!(fs::read(&file).unwrap(), intact);
}

#[test]
fn a_cluster_that_was_set_up_by_hand_bars_the_node_id() {
    let members = Fixture::servers(3).start_for_faults();
    let address = format!("-http-addr={}", members[0].1.http);
    assert_refused(curule(&["cluster", "invite", &address]), "set up by hand");

    wait_until("it is expelled", || curule(&["cluster", "expel", &address, "s3"]).is_ok());
    members[0].1.put("/v1/kv/later", "1").status(200);

    // Autopilot would add a running server again after three seconds.
    for _ in 0..50 {
        assert_eq!(members[0].1.get("/v1/status/peers").json().as_array().unwrap().len(), 2);
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_ne!(members[2].1.get("/v1/kv/later?stale").send().code, 200);
}

#[test]
fn settings_that_would_weaken_or_split_the_cluster_stop_the_agent() {
    for (setting, reason) in [
        ("server = true  bootstrap_expect = 3", "remove bootstrap"),
        ("tls { internal_rpc { verify_incoming = false } }", "remove tls.internal_rpc"),
        ("server = true  retry_join_wan = [\"127.0.0.1\"]", "not supported yet"),
    ] {
        let home = Home::bare().config("cluster { managed = true }").config(setting);
        let data = format!("-data-dir={}", home.data_dir().display());
        let said = home.flag(data).refused();
        assert!(said.contains(reason), "{said}");
    }
}
