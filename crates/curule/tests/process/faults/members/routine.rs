//! The weeks after `cluster init`: a host's own rights, permissions, retirements, HTTPS and scripts.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::process::Command;

use conformance::{Value, free_port, json};
use nix::sys::signal::Signal;

use super::{Founder, Host, assert_refused, await_server, curule, register};
use crate::harness::wait_until;

/// The exit code, and both outputs.
fn exit_of(command: &mut Command) -> (i32, String) {
    let output = command.output().expect("it runs");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("it exits"), said)
}

fn program() -> Command {
    Command::new(env!("CARGO_BIN_EXE_curule"))
}

impl Host {
    /// Runs a command without a token. This process owns the data directory.
    fn as_owner(&self, words: &[&str]) -> (i32, String) {
        exit_of(program().args(words).env("CONSUL_HTTP_ADDR", self.http.to_string()))
    }

    fn try_join(&self, more: &[&str]) -> (i32, String) {
        let mut join = program();
        join.args(["cluster", "join", "-bind=127.0.0.1", "-node", self.name, "-data-dir"]).arg(self.home.data_dir());
        exit_of(join.arg("-config-dir").arg(self.etc()).args(more))
    }
}

impl Founder {
    fn status_of_check(&self, node: &str, id: &str) -> Option<String> {
        let checks = self.get(&self.agent, &format!("/v1/health/node/{node}")).json();
        let check = checks.as_array()?.iter().find(|check| check["CheckID"] == id)?;
        check["Status"].as_str().map(str::to_owned)
    }

    fn doctor(&self) -> String {
        self.get(&self.agent, "/v1/operator/doctor").text()
    }
}

#[test]
fn a_host_has_rights_on_itself_and_its_programs_see_no_secret() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let host = Host::new("c1");
    let open = json!({"id": "job", "name": "job", "ttl": "1h"});
    let guarded = json!({"id": "guarded", "name": "guarded", "ttl": "1h", "token": founder.token});
    host.home.write("etc/checks.json", &json!({"checks": [open, guarded]}).to_string());
    host.set_up("join", &[&founder.invite(&["-service=web"])]).unwrap();
    let client = host.start();
    await_server(&client);

    let own = client.get("/v1/agent/self").status(200).json();
    assert_eq!([&own["Config"]["NodeName"], &own["Config"]["Datacenter"]], ["c1", "dc1"]);
    assert!(own.get("DebugConfig").is_none() && own.get("Stats").is_none(), "{own}");
    assert_eq!(client.get("/v1/acl/token/self").status(200).json()["SecretID"], "<hidden>");
    assert!(host.as_owner(&["info"]).1.contains("agent:read"));

    client.put("/v1/agent/check/pass/job", "").status(200);
    client.put("/v1/agent/check/pass/guarded", "").status(403);
    wait_until("the node's check is synced", || founder.status_of_check("c1", "job").as_deref() == Some("passing"));

    for path in ["reload", "leave", "maintenance?enable=true"] {
        client.put(format!("/v1/agent/{path}"), "").status(403);
    }
    client.get("/v1/operator/doctor").status(403);

    let pass: Value = serde_json::from_slice(&fs::read(host.home.data_dir().join("owner.json")).unwrap()).unwrap();
    let token = pass["OwnerToken"].as_str().unwrap();
    client.get("/v1/operator/cluster").header("X-Consul-Token", token).status(403);
    founder.agent.put("/v1/agent/reload", "").header("X-Consul-Token", token).status(403);

    assert_eq!(host.as_owner(&["maint", "-enable"]).0, 0);
    wait_until("the maintenance is synced", || founder.status_of_check("c1", "_node_maintenance").is_some());
    assert_eq!(host.as_owner(&["maint", "-disable"]).0, 0);
    wait_until("it has ended", || founder.status_of_check("c1", "_node_maintenance").is_none());

    let log = host.home.log();
    let refusals = log.lines().filter(|line| line.contains("Request error") && line.contains("/maintenance"));
    assert_eq!(refusals.count(), 1, "only the program's request is an error: {log}");

    for host in [&host, &founder.host] {
        let report: Value = serde_json::from_str(&host.as_owner(&["doctor", "-format=json"]).1).unwrap();
        assert!(report["Status"].is_string() && !report.to_string().contains("operator:read"), "{report}");
    }
    assert_eq!(host.as_owner(&["reload", "-token=wrong"]).0, 1);

    founder.agent.crash();
    assert_eq!(host.as_owner(&["reload"]).0, 0);
    assert_eq!(host.as_owner(&["maint", "-enable", "-reason=new disk"]).0, 0);

    client.crash();
    let mut client = host.start();
    assert!(host.as_owner(&["maint"]).1.contains("new disk"));
    assert_eq!(host.as_owner(&["leave"]).0, 0);
    assert_eq!(client.wait(), 0);
}

#[test]
fn permissions_change_without_a_restart_and_none_in_use_goes_silently() {
    let founder = Founder::new(Host::new("s1"), &[]);
    founder.create_policy("keys");
    let host = Host::new("c1");
    host.home.write("etc/cache.hcl", r#"acl { token_ttl = "1h", policy_ttl = "1h", role_ttl = "1h" }"#);
    host.set_up("join", &[&founder.invite(&["-service=web"])]).unwrap();
    let client = host.start();
    founder.await_current(&founder.agent, "c1");
    await_server(&client);
    assert_eq!([register(&client, "web"), register(&client, "api")], [200, 403]);

    let change = |flags: &[&str]| founder.order(&[&["cluster", "permissions"], flags, &["c1"]].concat());
    let shown: Value =
        serde_json::from_str(&change(&["-add-service=api", "-add-policy=keys", "-format=json"]).unwrap()).unwrap();
    assert_eq!([&shown[0]["Services"], &shown[0]["Policies"]], [&json!(["web", "api"]), &json!(["keys"])]);
    assert_eq!([register(&client, "web"), register(&client, "api")], [200, 200]);
    client.put("/v1/kv/a", "1").status(200);

    assert_refused(change(&["-remove-service=web"]), r#"c1 runs the service "web""#);
    let invite = ["cluster", "invite", "-token", &founder.token, "-node=c1", "-replace", "-service=api"];
    assert!(founder.host.as_owner(&invite).1.contains(r#"loses the service "web", the policy "keys""#));

    change(&["-remove-service=web", "-force"]).unwrap();
    assert_eq!(register(&client, "web"), 403);
    assert_eq!(host.as_owner(&["services", "deregister", "-id=web"]).0, 0);

    let said = host.set_up("join", &[&founder.invite(&["-node=c1", "-replace"])]).unwrap();
    assert!(said.contains(r#"has lost the service "api""#), "{said}");
}

#[test]
fn deleting_a_policy_names_the_members_that_lose_it() {
    let founder = Founder::new(Host::new("s1"), &[]);
    ["keys", "unused"].into_iter().for_each(|name| drop(founder.create_policy(name)));
    let (_host, _client) = founder.add("c1", &["-policy=keys"]);
    let delete = |name| founder.host.as_owner(&["acl", "policy", "delete", "-token", &founder.token, "-name", name]).1;

    assert!(!delete("unused").contains("lost"));
    assert!(delete("keys").contains(r#"These have lost the policy: "c1"."#));
}

#[test]
fn permissions_say_where_the_operators_default_token_overrides_them() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (_host, client) = founder.add("c1", &[]);
    let add = ["cluster", "permissions", "-token", &founder.token, "-add-service=api", "c1"];
    let warns = || founder.host.as_owner(&add).1.contains("no effect on c1");
    assert!(!warns());

    let own = json!({"Token": "anonymous"});
    client.put_json("/v1/agent/token/default", &own).header("X-Consul-Token", &founder.token).status(200);
    wait_until("the command warns", warns);
}

#[test]
fn a_group_loses_no_permission_silently() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (host, client) = founder.add("c1", &["-group=web", "-service=web"]);
    assert_eq!(register(&client, "web"), 200);

    let invite = ["cluster", "invite", "-token", &founder.token, "-group=web"];
    assert!(founder.host.as_owner(&invite).1.contains(r#"lack the service "web""#));

    let add = ["cluster", "permissions", "-token", &founder.token, "-add-service=api", "c1"];
    assert!(founder.host.as_owner(&add).1.contains("gets only its group's permissions"));

    client.end(Signal::SIGTERM);
    wait_until("it has left the catalog", || founder.status_of_check(host.name, "serfHealth").is_none());
    let removal = founder.order(&["cluster", "permissions", "-group=web", "-remove-service=web"]);
    assert_refused(removal, r#"c1 is off and ran the service "web""#);

    Host::new("c1").set_up("join", &["-wait=1m", &founder.invite(&["-group=web", "-service=web"])]).unwrap();
    founder.host.home.logged("the host lacks permissions that its name had");
}

#[test]
fn a_member_returns_after_another_host_has_used_its_name() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let invitation = founder.invite(&["-group=web", "-uses=0", "-forget-after=24h", "-service=web"]);
    let [first, second] = ["web-1"; 2].map(Host::new);

    for (host, is_new) in [(&first, true), (&second, true), (&first, false)] {
        if is_new {
            host.set_up("join", &["-wait=1m", &invitation]).unwrap();
        }
        let agent = host.start();
        wait_until("it may register", || register(&agent, "web") == 200);
        wait_until("gossip has it", || founder.status_of_check("web-1", "serfHealth").as_deref() == Some("passing"));
        agent.end(Signal::SIGTERM);
    }
}

#[test]
fn a_host_whose_agent_could_not_start_is_not_set_up() {
    for (config, cause) in [
        (r#"client_addr = "192.0.2.1""#, "client_addr"),
        (r#"watches = [{ type = "key", args = ["true"] }]"#, "single key"),
        (r#"check { name = "a", args = ["true"], interval = "1s" }"#, "enable_local_script_checks"),
        (r#"check { name = "a", tcp = "localhost:1" }"#, "Interval"),
        (r#"check { name = "a", ttl = "1s", service_id = "typo" }"#, "typo"),
        (r#"pid_file = "/missing/consul.pid""#, "/missing"),
        (r#"client_addr = "0.0.0.0" ports { dns = 8301, serf_lan = 8301 }"#, "port 8301"),
    ] {
        let host = Host::new("s1");
        host.home.write("etc/wrong.hcl", config);

        let token = format!("-token-out={}", host.home.path().join("token").display());
        assert_refused(host.set_up("init", &[&token]), cause);
    }
}

#[test]
fn the_file_that_overrides_a_flag_is_named() {
    for (config, key) in [(r#"{"Data_Dir": "/elsewhere"}"#, "data_dir"), (r#"{"server": false}"#, "server")] {
        let host = Host::new("s1");
        host.home.write("etc/consul.json", config);
        let last = host.home.write("etc/local.json", config);
        host.home.write("etc/meta.hcl", &format!("node_meta {{ {key} = \"a\" }}"));

        let token = format!("-token-out={}", host.home.path().join("token").display());
        assert_refused(host.set_up("init", &[&token]), &format!("{} sets {key} otherwise", last.display()));
    }
}

#[test]
fn a_copy_that_repeats_the_join_needs_an_invitation_that_admits_it() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let used = founder.invite(&["-group=web", "-uses=1"]);
    let [original, copy] = ["web-1", "web-2"].map(Host::new);
    original.set_up("join", &[&used]).unwrap();
    assert!(original.home.data_dir().join("identity/machine.json").exists());

    let dir = copy.home.data_dir();
    copy.copy_from(&original, "127.0.0.9");
    let Ok(_original) = TcpListener::bind(("127.0.0.9", copy.gossip_port)) else {
        return conformance::skipped(conformance::Missing::Other("it needs the address 127.0.0.9"));
    };
    assert_refused(copy.set_up("join", &[&used]), "an agent still runs");

    copy.set_up("join", &[&founder.invite(&["-group=web"])]).unwrap();
    assert!(["web-1", "web-2"].iter().all(|name| founder.member(&founder.agent, name).is_some()));
    let machine = fs::read_to_string(dir.join("identity/machine.json")).unwrap();
    assert!(!machine.contains("another"), "its agent would take it for a copy again");
}

impl Host {
    /// Takes the data directory of another host, as if that had another host name and this address.
    fn copy_from(&self, original: &Host, address: &str) {
        let dir = self.home.data_dir();
        assert_eq!(exit_of(Command::new("cp").arg("-aT").arg(original.home.data_dir()).arg(&dir)).0, 0);

        let machine = json!({"HostName": "another", "Address": address});
        fs::write(dir.join("identity/machine.json"), machine.to_string()).expect("the directory is ours");
    }
}

#[test]
fn a_copy_with_the_name_of_its_stopped_original_does_not_replace_it() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let invitation = founder.invite(&["-group=web", "-uses=0"]);
    let [original, copy] = ["web-1"; 2].map(Host::new);
    original.set_up("join", &[&invitation]).unwrap();
    copy.copy_from(&original, "127.0.0.9");

    let (code, said) = copy.try_join(&[&invitation]);
    assert!(code == 0 && said.contains("keeps the identity of another"), "{said}");
    assert!(original.try_join(&[&invitation]).1.contains("nothing has changed"));
}

#[test]
fn a_copy_joins_as_itself_after_its_agent_has_run() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let invitation = founder.invite(&["-group=web", "-uses=0"]);
    let [original, copy] = ["web-1", "web-2"].map(Host::new);
    original.set_up("join", &[&invitation]).unwrap();

    let machine = r#"{"HostName": "another", "Address": "127.0.0.9"}"#;
    original.home.write("data/identity/machine.json", machine);
    original.start().crash();
    assert_eq!(exit_of(Command::new("cp").arg("-aT").arg(original.home.data_dir()).arg(copy.home.data_dir())).0, 0);

    assert!(copy.set_up("join", &[&invitation]).unwrap().contains("joins as itself"));
}

#[test]
fn an_image_at_the_address_of_its_retired_builder_joins_as_itself() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let invitation = founder.invite(&["-group=web", "-uses=0"]);
    let [builder, renamed, image] = ["builder", "web-1", "web-2"].map(Host::new);
    builder.set_up("join", &[&invitation]).unwrap();
    for host in [&renamed, &image] {
        host.copy_from(&builder, "127.0.0.1");
    }
    assert_refused(renamed.set_up("join", &[&invitation]), "has joined the cluster with");

    founder.order(&["cluster", "retire", "builder"]).unwrap();
    assert!(image.set_up("join", &[&invitation]).unwrap().contains("joins as itself"));
}

#[test]
fn retiring_a_server_keeps_the_invitations_until_it_is_expelled_too() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let (second, s2) = founder.add("s2", &["-server"]);
    founder.await_healthy_voters(&founder.agent, 2);
    let invitation = founder.invite(&["-group=web", "-uses=0"]);

    let retire = |name| founder.host.as_owner(&["cluster", "retire", "-token", &founder.token, name]);
    let (code, said) = retire("s2");
    assert!(code == 0 && said.contains("its agent still runs"), "{said}");
    founder.await_healthy_voters(&founder.agent, 1);
    assert_eq!(retire("s1").0, 1, "trying again does not help the only server");
    assert!(founder.order(&["cluster", "status"]).unwrap().contains("retired"));
    wait_until("it serves nothing more", || founder.get(&s2, "/v1/catalog/nodes?stale").code == 500);
    Host::new("web-1").set_up("join", &[&invitation]).unwrap();

    let id = fs::read_to_string(second.home.data_dir().join("node-id")).unwrap();
    Host::new("s2").set_up("join", &["-wait=1m", &founder.invite(&["-server"])]).unwrap();
    assert_refused(founder.order(&["cluster", "expel", "s2"]), &format!("the retired one as {}", id.trim()));

    founder.order(&["cluster", "expel", id.trim()]).unwrap();
    assert_refused(Host::new("web-2").set_up("join", &[&invitation]), "revoked");
}

#[test]
fn doctor_names_a_refused_host_until_it_has_joined() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let host = Host::new("ip-10-0-0-20");
    assert_refused(
        host.set_up("join", &[&founder.invite(&["-group=web", "-uses=0", "-node-prefix=web-"])]),
        "begin with",
    );
    let report = founder.doctor();
    assert!(report.contains("joins_refused") && report.contains("ip-10-0-0-20"), "{report}");

    let invitation = founder.invite(&["-group=web", "-uses=0"]);
    host.set_up("join", &[&invitation]).unwrap();
    assert!(!founder.doctor().contains("joins_refused"));

    founder.order(&["cluster", "expel", "-group=web"]).unwrap();
    assert_refused(Host::new("web-2").set_up("join", &[&invitation]), "revoked");
    assert!(!founder.doctor().contains("joins_refused"), "the operator has ended the group");
}

#[test]
fn the_ca_file_for_https_outlives_renewals_and_rotations() {
    let first = Host::new("s1");
    first.home.write("etc/https.hcl", &format!("ports {{ https = {} }}", free_port()));
    let founder = Founder::new(first, &[]);
    let laptop = tempfile::tempdir().unwrap();

    let works_with = |script: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("{script}\n\"$0\" kv put a 1"), env!("CARGO_BIN_EXE_curule")]);
        exit_of(shell.env("HOME", laptop.path()).env("CONSUL_HTTP_TOKEN", &founder.token)).0 == 0
    };
    let script = || curule(&["cluster", "env", &format!("-http-addr={}", founder.host.http)]).unwrap();

    let old = script();
    assert!(!old.contains(&founder.token) && !old.contains("PRIVATE"), "{old}");
    wait_until("HTTPS works", || works_with(&old));
    assert!(!works_with(&format!("{old}\nunset CONSUL_CACERT")), "the certificate is verified");
    let untrusted = format!("{old}\nunset CONSUL_CACERT\n\"$0\" cluster status || test $? = 1\nexit");
    assert!(works_with(&untrusted), "trying again does not help");

    let for_host = |host| founder.host.as_owner(&["cluster", "env", "-host", host]).0;
    assert_eq!(["LocalHost", "127.0.0.1", "lb.example", "10.9.9.9"].map(for_host), [0, 0, 1, 1]);

    founder.order(&["cluster", "rotate"]).unwrap();
    let new = script();
    assert_ne!(new, old);
    wait_until("the certificate is from the new root", || works_with(&new));
    assert!(works_with(&old));
}

#[test]
fn the_ca_bundle_keeps_a_companys_authorities_but_no_earlier_root() {
    let first = Host::new("s1");
    first.home.write("etc/https.hcl", &format!("ports {{ https = {} }}", free_port()));
    let founder = Founder::new(first, &[]);
    let laptop = tempfile::tempdir().unwrap();
    fs::write(laptop.path().join("company.pem"), "the company's\n").unwrap();

    let bundles = ["", "-ca-out=ca.pem"].map(|flag| {
        let ask = format!("CONSUL_HTTP_SSL=false \"$0\" cluster env -http-addr={} {flag}", founder.host.http);
        let script = format!("eval \"$({ask})\"; eval \"$({ask})\"; cat \"$REQUESTS_CA_BUNDLE\"");
        let mut shell = Command::new("sh");
        shell.args(["-euc", &script, env!("CARGO_BIN_EXE_curule")]).current_dir(laptop.path());

        let (code, bundle) = exit_of(shell.env("HOME", laptop.path()).env("REQUESTS_CA_BUNDLE", "company.pem"));
        assert_eq!((code, bundle.matches("BEGIN").count(), bundle.matches("company").count()), (0, 1, 1), "{bundle}");
        exit_of(shell.env("REQUESTS_CA_BUNDLE", "missing.pem"))
    });
    assert!(bundles[0] == bundles[1], "both ways fall back to the system's authorities");
}

#[test]
fn exit_codes_tell_a_script_whether_to_try_again() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let other = Founder::new(Host::new("s1"), &[]);
    let invited: Value = serde_json::from_str(&founder.invite(&["-format=json"])).unwrap();
    let used = invited["Invitation"].as_str().unwrap();
    let open = founder.invite(&[]);
    let foreign = other.invite(&[&format!("-addr=127.0.0.1:{}", founder.host.rpc_port)]);

    let member = Host::new("c1");
    let waiting = Host::new("c2");
    assert_eq!(member.try_join(&[used]).0, 0);
    assert!(member.try_join(&[used]).1.contains("nothing has changed"));
    for refused in [used, &foreign] {
        assert_eq!(waiting.try_join(&["-wait=1h", refused]).0, 1);
    }
    assert!(waiting.try_join(&["-bind=192.0.2.1", &open]).1.contains("-advertise"));
    assert_eq!(founder.host.as_owner(&["cluster", "invite"]).0, 1);

    founder.agent.crash();
    assert_eq!(founder.host.as_owner(&["cluster", "status"]).0, 75);
    assert_eq!([member.try_join(&[used]).0, waiting.try_join(&[&open]).0], [0, 75]);

    std::thread::scope(|scope| {
        let join = scope.spawn(|| waiting.try_join(&["-wait=1m", &open]));
        let _server = founder.host.start();
        assert_eq!(join.join().unwrap().0, 0);
    });
}

#[test]
fn a_server_renews_and_watches_without_dialing_itself() {
    let host = Host::new("s1");
    let seen = host.home.path().join("seen");
    let watch = json!({"type": "service", "service": "consul", "args": ["sh", "-c", "cat >\"$0\"", seen]});
    host.home.write("etc/watch.json", &json!({"watches": [watch]}).to_string());

    // Nothing listens at the advertised address.
    let founder = Founder::new(host, &["-advertise=127.0.0.2"]);
    wait_until("the watch sees the server", || fs::read_to_string(&seen).is_ok_and(|text| text.contains("127.0.0.2")));
    assert!(founder.order(&["cluster", "rotate"]).unwrap().contains("The gossip key is replaced"));
}

#[test]
fn a_copy_of_a_member_joins_as_itself() {
    let founder = Founder::new(Host::new("s1"), &[]);
    let invitation = founder.invite(&["-group=web", "-uses=0", "-service=web"]);
    let [original, copy] = ["web-1", "web-2"].map(Host::new);
    for host in [&original, &copy] {
        let cluster = json!({"invitation_file": host.home.write("invitation", &invitation)});
        let image = json!({"node_name": host.name, "bind_addr": "127.0.0.1", "data_dir": host.home.data_dir(), "cluster": cluster});
        host.home.write("etc/image.json", &image.to_string());
    }
    let first = original.start();
    founder.await_current(&founder.agent, "web-1");
    await_server(&first);
    assert_eq!(register(&first, "web"), 200);
    first.crash();

    copy.copy_from(&original, "127.0.0.9");
    let _first = original.start();
    let second = copy.start();

    for name in ["web-1", "web-2"] {
        founder.await_current(&founder.agent, name);
    }
    assert_eq!(second.get("/v1/agent/services").status(200).json(), json!({}));
}

#[test]
fn a_new_data_directory_gets_the_owner_of_its_parent() {
    const USER: u32 = 64001;
    let host = Host::new("s1");
    let parent = host.home.path().join("service");
    fs::create_dir(&parent).unwrap();
    if chown(&parent, Some(USER), Some(USER)).is_err() {
        return conformance::skipped(conformance::Missing::Other("it needs root"));
    }

    let data = format!("-data-dir={}", parent.join("new/data").display());
    host.set_up("init", &[&data, &format!("-token-out={}", host.home.path().join("token").display())]).unwrap();
    for path in ["new", "new/data", "new/data/node-id", "new/data/identity/node.key"] {
        assert_eq!(fs::metadata(parent.join(path)).unwrap().uid(), USER, "{path}");
    }
}
