//! Three servers and some client agents, with ACLs that deny by default, verified TLS and encrypted gossip.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{Servers, here};
use crate::launcher::Process;
use crate::load::{Connection, request_as};
use crate::usage;

pub(super) const MANAGER: &str = "11111111-aaaa-4bbb-8ccc-222222222222";
/// The default token of the agents, which applications and DNS use.
const APPLICATION: &str = "33333333-aaaa-4bbb-8ccc-444444444444";
const RULES: &str = r#"
    key_prefix "" { policy = "write" }
    node_prefix "" { policy = "read" }
    service_prefix "" { policy = "read" }
    service "secret" { policy = "deny" }"#;
const SERVERS: usize = 3;
/// Consul accepts 64 operations in a transaction, and its later versions 128.
const OPERATIONS: usize = 64;
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The processes are killed on drop.
pub(super) struct Deployment(Servers);

/// What only the client agents get.
pub(super) struct Clients {
    pub count: usize,
    /// The words before the agent's command. The process that they start must become the agent.
    pub wrapper: &'static str,
    pub settings: Value,
}

fn host(at: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 5, at as u8 + 1)
}

fn configuration(at: usize) -> Value {
    let role = if at < SERVERS { "server" } else { "client" };
    json!({
        "node_name": format!("{role}{at}"), "bind_addr": host(at), "client_addr": host(at), "data_dir": format!("data{at}"),
        "server": at < SERVERS, "bootstrap_expect": if at < SERVERS { SERVERS } else { 0 },
        "retry_join": [host(0)], "retry_interval": "1s", "log_level": "error", "disable_update_check": true,
        "encrypt": "a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=",
        "performance": {"raft_multiplier": 2}, "ports": {"grpc_tls": -1}, "limits": {"http_max_conns_per_client": 8000},
        "acl": {
            "enabled": true, "default_policy": "deny",
            "tokens": {"initial_management": MANAGER, "agent": MANAGER, "default": APPLICATION},
        },
        "tls": {"internal_rpc": {
            "ca_file": "consul-agent-ca.pem",
            "cert_file": format!("dc1-{role}-consul-0.pem"), "key_file": format!("dc1-{role}-consul-0-key.pem"),
            "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true,
        }},
    })
}

impl Deployment {
    pub(super) async fn start(binary: &Path, clients: usize) -> Result<Self> {
        Self::start_with(binary, clients, &json!({})).await
    }

    /// All agents also get these settings.
    pub(super) async fn start_with(binary: &Path, clients: usize, settings: &Value) -> Result<Self> {
        Self::launch(binary, &Clients { count: clients, wrapper: "", settings: json!({}) }, settings).await
    }

    pub(super) async fn launch(binary: &Path, clients: &Clients, settings: &Value) -> Result<Self> {
        let mut agents = Servers { children: Vec::new(), addresses: Vec::new(), dir: here()? };
        let dir = agents.dir().to_owned();
        let command = |wrapper: &str| {
            let mut words = wrapper.split_whitespace().map(Path::new).chain([binary]);
            let mut command = Command::new(words.next().unwrap_or(binary));
            command.args(words).current_dir(&dir).stdout(Stdio::null());
            command
        };
        for words in ["tls ca create", "tls cert create -server", "tls cert create -client"] {
            ensure!(command("").args(words.split(' ')).status()?.success(), "`{words}` has failed");
        }
        std::fs::write(dir.join("more.json"), settings.to_string())?;
        std::fs::write(dir.join("clients.json"), clients.settings.to_string())?;
        for at in 0..SERVERS + clients.count {
            std::fs::write(dir.join(format!("{at}.json")), configuration(at).to_string())?;
            let mut agent = command(if at < SERVERS { "" } else { clients.wrapper });
            agent.args(["agent", &format!("-config-file={at}.json"), "-config-file=more.json"]);
            agent.args((at >= SERVERS).then_some("-config-file=clients.json"));
            agents.children.push(Process::launch(&mut agent)?);
            agents.addresses.push(SocketAddr::from((host(at), 8500)));
        }
        let (deployment, began) = (Deployment(agents), Instant::now());
        while !deployment.is_complete().await.unwrap_or(false) {
            ensure!(began.elapsed() < READY_TIMEOUT, "the cluster did not get ready");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let mut admin = deployment.admin().await?;
        admin.put("/v1/acl/policy", &json!({"Name": "application", "Rules": RULES})).await?;
        admin.put("/v1/acl/token", &json!({"SecretID": APPLICATION, "Policies": [{"Name": "application"}]})).await?;
        Ok(deployment)
    }

    async fn is_complete(&self) -> Result<bool> {
        let nodes = Admin::at(self.0.addresses[self.0.addresses.len().min(SERVERS + 1) - 1])
            .await?
            .get("/v1/catalog/nodes")
            .await?;
        Ok(nodes.as_array().map(Vec::len) == Some(self.0.children.len()))
    }

    /// Talks to a server, so that the client agents do only the work that is measured.
    pub(super) async fn admin(&self) -> Result<Admin> {
        Admin::at(self.0.addresses[0]).await
    }

    pub(super) fn http(&self, client: usize) -> SocketAddr {
        self.0.addresses[SERVERS + client]
    }

    /// The servers take turns.
    pub(super) fn grpc(&self, turn: usize) -> SocketAddr {
        SocketAddr::new(self.0.addresses[turn % SERVERS].ip(), 8502)
    }

    pub(super) fn dns(&self, client: usize) -> SocketAddr {
        SocketAddr::new(self.http(client).ip(), 8600)
    }

    /// The CPU time of all agents together.
    pub(super) fn cpu_time(&self) -> Result<Duration> {
        self.0.children.iter().map(|child| usage::cpu_time(child.id())).sum()
    }

    pub(super) fn server_cpu_time(&self) -> Result<Duration> {
        self.0.children[..SERVERS].iter().map(|child| usage::cpu_time(child.id())).sum()
    }

    /// What the first client agent has received on its open connections to the servers' RPC ports.
    pub(super) fn client_received_bytes(&self) -> Result<f64> {
        let filter = format!("src {} and dport = :8300", self.http(0).ip());
        let listed = Command::new("ss").args(["-Htin", &filter]).output().context("`ss` could not be started")?;
        let text = String::from_utf8(listed.stdout)?;

        let counts = text.split_whitespace().filter_map(|word| word.strip_prefix("bytes_received:")?.parse().ok());
        counts.reduce(|sum: f64, count| sum + count).context("`ss` lists no connection to a server")
    }

    /// The CPU time of the first client agent.
    pub(super) fn client_cpu_time(&self) -> Result<Duration> {
        usage::cpu_time(self.0.children[SERVERS].id())
    }

    /// The resident memory of the first client agent, in MB.
    pub(super) fn client_memory(&self) -> Result<f64> {
        Ok(usage::resident_bytes(self.0.children[SERVERS].id())? as f64 / 1e6)
    }

    /// The resident memory of all agents together, in bytes.
    pub(super) fn memory(&self) -> Result<f64> {
        self.0.children.iter().map(|child| Ok(usage::resident_bytes(child.id())? as f64)).sum()
    }

    /// Kills the leader, and returns a connection to another server.
    pub(super) async fn kill_leader(&mut self) -> Result<Admin> {
        let leader = self.admin().await?.get("/v1/status/leader").await?;
        let at = (0..SERVERS).find(|at| leader == format!("{}:8300", host(*at))).context("there is no leader")?;
        self.0.children[at].kill()?;
        Admin::at(self.0.addresses[(at + 1) % SERVERS]).await
    }

    /// The resident memory of the largest server, in MB.
    pub(super) fn server_memory(&self) -> Result<f64> {
        let sizes = self.0.children[..SERVERS].iter().map(|child| usage::resident_bytes(child.id()));
        Ok(sizes.collect::<Result<Vec<_>>>()?.into_iter().max().unwrap_or_default() as f64 / 1e6)
    }
}

/// A connection with the management token.
pub(super) struct Admin(Connection);

impl Admin {
    pub(super) async fn at(address: SocketAddr) -> Result<Self> {
        Ok(Admin(Connection::open(address).await?))
    }

    async fn ask(&mut self, method: &str, target: &str, body: &[u8]) -> Result<Value> {
        let (status, ..) = self.0.ask(&request_as(method, target, MANAGER, body)).await?;
        ensure!(status == 200, "{target}: {status} {}", self.0.body());
        Ok(serde_json::from_str(&self.0.body()).unwrap_or_default())
    }

    pub(super) async fn get(&mut self, target: &str) -> Result<Value> {
        self.ask("GET", target, b"").await
    }

    pub(super) async fn put(&mut self, target: &str, body: &Value) -> Result<Value> {
        self.ask("PUT", target, body.to_string().as_bytes()).await
    }

    /// Runs the operations in as many transactions as they need.
    pub(super) async fn apply(&mut self, operations: impl IntoIterator<Item = Value>) -> Result<()> {
        for part in operations.into_iter().collect::<Vec<_>>().chunks(OPERATIONS) {
            self.put("/v1/txn", &part.into()).await?;
        }
        Ok(())
    }
}

/// The operation that registers a node.
pub(super) fn node(number: usize) -> Value {
    let address = Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 1).to_bits() + number as u32);
    json!({"Node": {"Verb": "set", "Node": {"Node": format!("n{number}"), "Address": address}}})
}

/// The operations that register an instance and its check.
pub(super) fn instance(name: &str, number: usize, node: usize, version: usize) -> [Value; 2] {
    let (node, id) = (format!("n{node}"), format!("s{number}"));
    let service =
        json!({"ID": id, "Service": name, "Port": 8000 + version % 1000, "Tags": ["a", format!("t{}", number % 7)]});
    let check =
        json!({"Node": node, "CheckID": format!("c{number}"), "Name": "alive", "Status": "passing", "ServiceID": id});
    [
        json!({"Service": {"Verb": "set", "Node": node, "Service": service}}),
        json!({"Check": {"Verb": "set", "Check": check}}),
    ]
}
