//! The service mesh with real Envoy proxies. Each host is a network namespace with an agent and its proxies.
//!
//! `cargo xtask test` installs Envoy. `CURULE_ENVOY` names another binary.

mod access;
mod agentless;
mod api_gateway;
mod app;
mod command;
mod continuity;
mod convergence;
mod extensions;
mod federation;
mod gateways;
mod grpc;
mod idle;
mod jwt;
mod options;
mod peering;
mod refusals;
mod routing;
mod transparent;
mod troubleshoot;

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use conformance::{Agent, Missing, skipped};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use self::app::App;
use crate::harness::{Home, Process, wait_until};
use crate::netns::{Net, Node, in_own_network};

const ROOT: &str = "11111111-2222-3333-4444-555555555555";

fn envoy_binary() -> PathBuf {
    let installed = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.venv/envoy/bin/envoy");
    std::env::var_os("CURULE_ENVOY").map_or_else(installed, PathBuf::from)
}

/// Runs the calling test in a network of its own. The end of that network ends the proxies.
fn with_envoy(body: impl FnOnce(&Net)) {
    if envoy_binary().exists() { in_own_network(body) } else { skipped(Missing::Tool("Envoy")) }
}

/// Access control that denies by default, and with it the connections that no intention allows.
fn acls() -> String {
    format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }} }}"#
    )
}

#[track_caller]
fn put(agent: &Agent, path: &str, body: &Value) -> conformance::Answer {
    agent.put_json(path, body).header("X-Consul-Token", ROOT).status(200)
}

/// Creates a token with the identity of a service. Returns its secret.
fn token_for(agent: &Agent, service: &str) -> String {
    let token = put(agent, "/v1/acl/token", &json!({"ServiceIdentities": [{"ServiceName": service}]})).json();
    let secret = token["SecretID"].as_str().expect("a new token has a secret");
    wait_until("the token has reached this datacenter", || {
        agent.get("/v1/agent/services").header("X-Consul-Token", secret).send().code == 200
    });
    secret.to_owned()
}

fn connect_envoy(agent: &Agent) -> [String; 4] {
    [env!("CARGO_BIN_EXE_curule").into(), "connect".into(), "envoy".into(), format!("-http-addr={}", agent.http)]
}

struct Host {
    agent: Process,
    home: Home,
    node: Node,
}

impl Host {
    fn server(net: &Net) -> Host {
        Host::start(net.node(1), Home::durable())
    }

    fn client(net: &Net, number: u8) -> Host {
        let home = Home::bare().flag(format!("-node=n{number}")).flag("-retry-join=10.7.0.1");
        let data = format!("-data-dir={}", home.data_dir().display());
        Host::start(net.node(number), home.flag(data))
    }

    fn start(node: Node, home: Home) -> Host {
        let host = Host::launch(node, home);
        host.await_leader();
        host
    }

    fn launch(node: Node, home: Home) -> Host {
        let home =
            node.houses(home).flag("-grpc-port=8502").config(r#"addresses { grpc = "127.0.0.1" }"#).config(&acls());
        Host { agent: home.start_alone(), home, node }
    }

    fn await_leader(&self) {
        wait_until("the agent reaches a leader", || {
            self.agent.get("/v1/acl/tokens").header("X-Consul-Token", ROOT).send().code == 200
        });
    }

    /// A port of this host, as the test reaches it.
    fn at(&self, port: u16) -> SocketAddr {
        (self.node.control(), port).into()
    }

    fn listen_locally(&self, port: u16) -> TcpListener {
        self.node.inside(|| TcpListener::bind(("127.0.0.1", port)).expect("the node has no other programs"))
    }

    #[track_caller]
    fn write(&self, entry: Value) {
        put(&self.agent, "/v1/config", &entry);
    }

    fn use_http(&self) {
        self.write(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}));
    }

    #[track_caller]
    fn intend(&self, source: &str, destination: &str, action: &str) {
        self.write(
            json!({"Kind": "service-intentions", "Name": destination, "Sources": [{"Name": source, "Action": action}]}),
        );
    }

    fn upstream(&self, name: &str, port: u16) -> Value {
        json!({"DestinationName": name, "LocalBindAddress": self.node.control(), "LocalBindPort": port})
    }

    /// Starts an application that answers with its ID, and registers it with a sidecar. `api-1` is an instance of `api`.
    fn register(&self, id: &str, proxy: Value) -> (App, String) {
        self.register_app(App::start(id), id, proxy)
    }

    fn register_app(&self, app: App, id: &str, mut proxy: Value) -> (App, String) {
        let name = id.split('-').next().unwrap_or(id);
        let token = token_for(&self.agent, name);
        proxy["LocalServiceAddress"] = json!(app.address.ip());
        let sidecar = json!({"Proxy": proxy, "Check": {"Name": "alias", "AliasService": id}});
        let service = json!({"ID": id, "Name": name, "Port": app.address.port(), "Tags": [id], "Connect": {"SidecarService": sidecar}});
        self.agent.put_json("/v1/agent/service/register", &service).header("X-Consul-Token", &token).status(200);
        (app, token)
    }

    /// Like [`Host::register`], and runs the sidecar.
    fn service(&self, id: &str, proxy: Value) -> Envoy {
        self.service_of(App::start(id), id, proxy)
    }

    fn service_of(&self, app: App, id: &str, proxy: Value) -> Envoy {
        let (_, token) = self.register_app(app, id, proxy);
        self.envoy(&["-sidecar-for", id, "-token", &token])
    }

    /// Runs `connect envoy`, and waits until Envoy is ready.
    fn envoy(&self, flags: &[&str]) -> Envoy {
        let address = self.at(conformance::free_port());
        let [enter, arguments @ ..] = self.node.entrance();
        let mut command = Command::new(enter);
        command.args(arguments).args(connect_envoy(&self.agent)).args(flags).arg(format!("-admin-bind={address}"));
        // With these drain settings, a change that drains a listener makes a test fail at once.
        command.arg("-envoy-binary").arg(envoy_binary());
        command.args("-- -l warn --file-flush-interval-msec 100 --concurrency 1 --disable-hot-restart --drain-time-s 1 --drain-strategy immediate".split(' '));
        let mut child = command.stdin(Stdio::null()).spawn().expect("the command is built");
        let process = Pid::from_raw(child.id().try_into().expect("a process ID fits"));
        let exit = std::thread::spawn(move || child.wait());
        let admin = Agent::at(address, None);
        wait_until("Envoy is ready", || {
            assert!(!exit.is_finished(), "Envoy has exited");
            std::net::TcpStream::connect(address).is_ok() && admin.get("/ready").send().code == 200
        });
        Envoy { admin, process, may_reject: false }
    }

    fn maintain(&self, id: &str, is_enabled: bool) {
        put(&self.agent, &format!("/v1/agent/service/maintenance/{id}?enable={is_enabled}"), &Value::Null);
    }
}

struct Envoy {
    admin: Agent,
    process: Pid,
    may_reject: bool,
}

impl Envoy {
    fn signal(&self, signal: Signal) {
        kill(self.process, signal).expect("Envoy runs");
    }

    fn quit(mut self) {
        self.assert_nothing_rejected();
        self.signal(Signal::SIGKILL);
        self.may_reject = true;
    }

    /// For a test that makes Envoy reject a resource on purpose.
    fn await_rejection(&mut self) {
        wait_until("Envoy rejects an update", || self.stat("update_rejected") > 0);
        self.may_reject = true;
    }

    fn assert_nothing_rejected(&self) {
        assert_eq!(self.stat("update_rejected"), 0, "Envoy has rejected an update");
    }

    /// The sum of the counters and gauges whose names contain this text.
    fn stat(&self, name: &str) -> u64 {
        let text = self.admin.get(format!("/stats?filter={name}")).status(200).text();
        text.lines().filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    }

    /// The PEM of a secret in use: `tls_certificate/certificate_chain` or `validation_context/trusted_ca`.
    fn secret(&self, field: &str) -> String {
        let dump = self.admin.get("/config_dump?resource=dynamic_active_secrets").json();
        let secrets = dump["configs"].as_array().into_iter().flatten();
        secrets.filter_map(|secret| secret.pointer(&format!("/secret/{field}/inline_string"))?.as_str()).collect()
    }

    /// The output of a `troubleshoot` command for this proxy.
    fn troubleshoot(&self, command: &str) -> String {
        let program = env!("CARGO_BIN_EXE_curule");
        crate::netns::run(&format!("{program} troubleshoot {command} -envoy-admin-endpoint={}", self.admin.http))
    }

    fn leaf(&self) -> String {
        self.secret("tls_certificate/certificate_chain")
    }
}

impl Drop for Envoy {
    fn drop(&mut self) {
        if !std::thread::panicking() && !self.may_reject {
            self.assert_nothing_rejected();
        }
    }
}
