//! The agent under test: one that is already running, or one of ours started for this test process.

use crate::leash::Leash;
use crate::{Call, Question, Value, eventually, free_port, json};
use std::collections::BTreeMap;
use std::fs::File;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::fd::AsRawFd as _;
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, OnceLock};

/// A running agent.
pub struct Agent {
    /// Where its HTTP API listens.
    pub http: SocketAddr,
    /// Where its DNS listens, if known.
    pub dns: Option<SocketAddr>,
    /// The process and its log, if it was started here.
    started: Option<(Leash, File)>,
}

/// The agent that the tests of the caller's file share. Some files change settings that affect all others.
#[track_caller]
pub fn agent() -> &'static Agent {
    static BY_FILE: Mutex<BTreeMap<&str, &OnceLock<Agent>>> = Mutex::new(BTreeMap::new());
    let file = Location::caller().file();
    let agent = *BY_FILE.lock().expect("no holder panics").entry(file).or_insert_with(|| Box::leak(Box::default()));
    agent.get_or_init(|| match std::env::var("CONFORMANCE_HTTP") {
        Ok(http) => Agent::at(resolve(&http), std::env::var("CONFORMANCE_DNS").ok().map(|dns| resolve(&dns))),
        Err(_) => start_agent(&[]),
    })
}

/// Starts a Curule agent with `-dev` and these flags. It stops when the returned value is dropped.
pub fn start_agent(flags: &[&str]) -> Agent {
    start(&[&["-dev"], flags].concat())
}

/// Starts a Curule agent with these flags on free ports. It stops when the returned value is dropped.
pub fn start(flags: &[&str]) -> Agent {
    // The log has no name, because a shared agent is never dropped.
    let log = tempfile::tempfile().expect("there is room for a file");
    let path = PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), log.as_raw_fd()));

    let (leash, agent) = Leash::start(|| launch(&path, flags), Agent::is_ready);
    Agent { started: Some((leash, log)), ..agent }
}

fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("CURULE_BIN") {
        return path.into();
    }
    let exe = std::env::current_exe().expect("a running test knows its executable");
    // Programs are in target/<profile>, tests in target/<profile>/build/<crate>/<hash>/out.
    let beside = exe.ancestors().skip(1).take(5).map(|dir| dir.join("curule")).find(|path| path.is_file());
    beside.expect("curule is not built: run `cargo build -p curule`, or set CURULE_BIN or CONFORMANCE_HTTP")
}

fn launch(log: &Path, flags: &[&str]) -> (Leash, Agent) {
    let names = ["-http-port", "-dns-port", "-server-port", "-serf-lan-port", "-serf-wan-port"];
    let ports = names.map(|_| free_port());

    let mut command = Command::new(binary());
    command.args(["agent", "-grpc-port=-1", "-grpc-tls-port=-1"]);
    command.args(names.iter().zip(ports).map(|(name, port)| format!("{name}={port}"))).args(flags);

    let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
    (Leash::spawn(log, &[], &command), Agent::at(at(ports[0]), Some(at(ports[1]))))
}

fn resolve(address: &str) -> SocketAddr {
    address
        .to_socket_addrs()
        .ok()
        .and_then(|mut found| found.next())
        .unwrap_or_else(|| panic!("{address:?} is not host:port"))
}

impl Agent {
    /// An agent that is already running. Dropping this value does not stop it.
    #[must_use]
    pub fn at(http: SocketAddr, dns: Option<SocketAddr>) -> Self {
        Self { http, dns, started: None }
    }

    /// Whether it has a leader and its own node has reached the catalog with its health check.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        // A refused connection means "not ready yet". Any other failure fails the test.
        TcpStream::connect(self.http).is_ok() && {
            let leader = self.get("/v1/status/leader").send();
            leader.code == 200 && leader.text().trim() != "\"\"" && {
                let health = self.get("/v1/health/state/passing").send();
                // If ACLs deny by default, a request without a token may not see the check.
                let is_told = health.find("X-Consul-Default-Acl-Policy") != Some("deny");
                health.code == 200 && (!is_told || health.text().contains("serfHealth"))
            }
        }
    }

    /// A request with any method and path.
    pub fn call(&self, method: &str, path: &str) -> Call {
        // Nothing else would look at the log of a shared agent.
        if let Some((leash, _)) = self.started.as_ref().filter(|_| !std::thread::panicking()) {
            leash.assert_no_panic();
        }
        Call::new(self.http, method, path)
    }

    /// A GET.
    pub fn get(&self, path: impl AsRef<str>) -> Call {
        self.call("GET", path.as_ref())
    }

    /// A HEAD.
    pub fn head(&self, path: impl AsRef<str>) -> Call {
        self.call("HEAD", path.as_ref())
    }

    /// A PUT with a body; pass `""` for none.
    pub fn put(&self, path: impl AsRef<str>, body: impl AsRef<[u8]>) -> Call {
        self.call("PUT", path.as_ref()).body(body)
    }

    /// A PUT of a JSON value.
    pub fn put_json(&self, path: impl AsRef<str>, body: &Value) -> Call {
        self.put(path, body.to_string())
    }

    /// A POST with a body; pass `""` for none.
    pub fn post(&self, path: impl AsRef<str>, body: impl AsRef<[u8]>) -> Call {
        self.call("POST", path.as_ref()).body(body)
    }

    /// A DELETE.
    pub fn delete(&self, path: impl AsRef<str>) -> Call {
        self.call("DELETE", path.as_ref())
    }

    /// A DNS query to the agent. If CONFORMANCE_HTTP is set, CONFORMANCE_DNS must be set too.
    pub fn dig(&self, name: impl AsRef<str>, kind: &str) -> Question {
        let dns = self.dns.expect("CONFORMANCE_DNS goes with CONFORMANCE_HTTP");
        Question::new(dns, name.as_ref(), kind)
    }

    /// The agent's node name.
    pub fn node(&self) -> &'static str {
        static NODE: OnceLock<String> = OnceLock::new();
        NODE.get_or_init(|| {
            let this = self.get("/v1/agent/self").json();
            this["Config"]["NodeName"].as_str().expect("an agent has a name").to_owned()
        })
    }

    /// Sets a node's network coordinate to this many seconds along one axis, and waits until it is applied.
    pub fn place(&self, node: &str, seconds: f64) {
        let vec = [seconds, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0];
        let body = json!({"Node": node, "Segment": "", "Coord":
            {"Vec": vec, "Error": 1.5, "Adjustment": 0.0, "Height": 1.0e-5}});
        self.put_json("/v1/coordinate/update", &body).expect(200, "");
        eventually("the coordinate is applied", || {
            (self.get(format!("/v1/coordinate/node/{node}")).send().code == 200).then_some(())
        });
    }
}
