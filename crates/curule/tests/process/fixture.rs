//! Starts a cluster, and returns when it has settled.
//!
//! Timers are calm, so a busy machine causes no election and no false failure. A test that waits for one asks for [`FAST`].

use std::convert::identity;

use conformance::{Agent, Value};
use state::Level;

use crate::clusters::cluster_acl::{ACL, ROOT};
use crate::clusters::tls::{Authority, STRICT};
use crate::harness::{Home, Process, WAIT_TIMEOUT, wait_until, wait_within};

/// The default timeouts. Only news travels faster.
pub(crate) const CALM: &str = r#"
gossip_lan { gossip_interval = "50ms" }
gossip_wan { gossip_interval = "100ms" }
autopilot { server_stabilization_time = "1s" }
"#;

/// A silent leader or member is given up after about two seconds.
pub(crate) const FAST: &str = r#"
performance { raft_multiplier = 2 }
gossip_lan { probe_interval = "400ms", probe_timeout = "200ms", gossip_interval = "50ms" }
gossip_wan { probe_interval = "400ms", probe_timeout = "200ms", gossip_interval = "100ms" }
"#;

/// The recovery token of agents with ACLs, which works without a leader. Without ACLs, it is ignored.
pub(crate) const RECOVERY: &str = "99999999-2222-3333-4444-555555555555";

pub(crate) type Member = (Home, Process);

/// The options of a cluster. Its agents are named `s1`, `s2`, … and `c1`, `c2`, ….
#[derive(Default)]
pub(crate) struct Fixture<'a> {
    servers: usize,
    clients: usize,
    configs: Vec<&'a str>,
    authority: Option<&'a Authority>,
    level: Option<Level>,
    adapt_server: Option<&'a dyn Fn(Home) -> Home>,
}

/// A cluster whose servers get no faults. If it has an election, the test fails when this is dropped.
pub(crate) struct Cluster {
    pub servers: Vec<Member>,
    pub clients: Vec<Member>,
    term: Value,
}

impl<'a> Fixture<'a> {
    pub(crate) fn servers(servers: usize) -> Self {
        Fixture { servers, ..Fixture::default() }
    }

    pub(crate) fn clients(self, clients: usize) -> Self {
        Fixture { clients, ..self }
    }

    /// Adds a configuration file to all agents.
    pub(crate) fn config(mut self, hcl: &'a str) -> Self {
        self.configs.push(hcl);
        self
    }

    pub(crate) fn acls(self) -> Self {
        self.config(ACL)
    }

    pub(crate) fn tls(self, authority: &'a Authority) -> Self {
        Fixture { authority: Some(authority), ..self }
    }

    pub(crate) fn level(self, level: Level) -> Self {
        Fixture { level: Some(level), ..self }
    }

    /// For settings that differ between the servers, such as ports.
    pub(crate) fn each_server(self, adapt: &'a dyn Fn(Home) -> Home) -> Self {
        Fixture { adapt_server: Some(adapt), ..self }
    }

    pub(crate) fn start(self) -> Cluster {
        let mut servers = self.start_all();
        let clients = servers.split_off(self.servers);

        Cluster { term: raft(&servers[0].1, "term"), servers, clients }
    }

    /// With [`FAST`] timers, for a test that stops servers or moves the leader. The servers come first.
    pub(crate) fn start_for_faults(mut self) -> Vec<Member> {
        self.configs.insert(0, FAST);
        self.start_all()
    }

    /// Keeps the timers as they are, and allows elections. The servers come first.
    pub(crate) fn start_all(&self) -> Vec<Member> {
        let expect = format!("-bootstrap-expect={}", self.servers);
        let mut members: Vec<Member> = Vec::new();

        for number in 1..=self.servers {
            let home = server_home(&format!("s{number}"), "", &[&expect]);
            let home = joining(home, members.first().map(|(_, first)| first));
            let home = self.adapt_server.unwrap_or(&identity)(home);
            members.push(started(self.configure(home, "server")));
        }
        for number in 1..=self.clients {
            let home = client_home(&format!("c{number}"), "", &members[..self.servers]);
            members.push(started(self.configure(home, "client")));
        }

        settle_at(self.level.unwrap_or(Level::LATEST), members.iter().map(|(_, agent)| agent));
        members
    }

    fn configure(&self, home: Home, role: &str) -> Home {
        let tls = self.authority.map(|authority| authority.config(role, STRICT));
        let level = self.level.map(|level| format!("max_feature_level = {level}"));

        self.configs.iter().copied().chain(tls.as_deref()).chain(level.as_deref()).fold(home, Home::config)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (_, server) in self.servers.iter().filter(|_| !std::thread::panicking()) {
            assert_eq!(raft(server, "term"), self.term, "a cluster without faults has had an election");
        }
    }
}

/// Waits until these agents are one cluster, and its leader has written all that a new cluster needs.
pub(crate) fn settle<'p>(agents: impl Iterator<Item = &'p Process>) {
    settle_at(Level::LATEST, agents);
}

fn settle_at<'p>(level: Level, agents: impl Iterator<Item = &'p Process>) {
    let agents: Vec<&Process> = agents.collect();
    let servers: Vec<&Process> =
        agents.iter().copied().filter(|agent| this(agent)["Config"]["Server"] == true).collect();
    let count = |rows: &Value, counts: &dyn Fn(&Value) -> bool| {
        rows.as_array().into_iter().flatten().filter(|row| counts(row)).count()
    };

    for agent in &agents {
        let until = |what: &str, path: &str, holds: &dyn Fn(&Value) -> bool| {
            // An agent whose token did not exist yet syncs again after 15 seconds.
            wait_within(2 * WAIT_TIMEOUT, what, || {
                let answer = agent.get(path).header("X-Consul-Token", ROOT).send();
                answer.code == 200 && holds(&answer.json())
            });
        };
        until("all are alive", "/v1/agent/members", &|all| count(all, &|one| one["Status"] == 1) == agents.len());
        until("all servers vote", "/v1/operator/raft/configuration?stale", &|all| {
            count(&all["Servers"], &|one| one["Voter"] == true) == servers.len()
        });
        until("all nodes pass", "/v1/health/state/passing?stale", &|all| {
            count(all, &|one| one["CheckID"] == "serfHealth") == agents.len()
        });
        until("all nodes are synced", "/v1/catalog/nodes?stale", &|all| {
            count(all, &|one| one["TaggedAddresses"]["lan"].is_string()) == agents.len()
        });
        until("the level is reached", "/v1/operator/autopilot/state", &|state| state["FeatureLevel"] == level.0);
        until("the CA has a root", "/v1/connect/ca/roots", &|roots| roots["Roots"][0].is_object());
    }

    wait_until("all servers have applied the whole log", || {
        let last = raft(servers[0], "last_log_index");
        servers.iter().all(|server| raft(server, "applied_index") == last)
    });
}

fn raft(server: &Agent, statistic: &str) -> Value {
    let value = this(server)["Stats"]["raft"][statistic].take();
    assert!(value.is_string(), "a server has no {statistic}");
    value
}

pub(crate) fn this(agent: &Agent) -> Value {
    agent.get("/v1/agent/self").header("X-Consul-Token", RECOVERY).json()
}

/// The value of a Prometheus series without labels. A gauge is set only every ten seconds.
pub(crate) fn metric(agent: &Agent, name: &str) -> Option<f64> {
    let metrics =
        agent.get("/v1/agent/metrics?format=prometheus").header("X-Consul-Token", RECOVERY).status(200).text();
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

pub(crate) fn lan(agent: &Agent) -> String {
    let member = &this(agent)["Member"];
    format!("{}:{}", member["Addr"].as_str().expect("an address"), member["Port"])
}

fn home(node: &str, config: &str) -> Home {
    let home = Home::bare().config(CALM).config(config).flag(format!("-node={node}"));
    let data = home.data_dir();
    home.flag(format!("-data-dir={}", data.display())).flag("-retry-interval=1s")
}

fn joining<'p>(home: Home, others: impl IntoIterator<Item = &'p Process>) -> Home {
    others.into_iter().fold(home, |home, other| home.flag(format!("-retry-join={}", lan(other))))
}

fn started(home: Home) -> Member {
    let process = home.start_alone();
    (home, process)
}

pub(crate) fn server_home(node: &str, config: &str, flags: &[&str]) -> Home {
    flags.iter().copied().fold(home(node, config).flag("-server"), Home::flag)
}

/// One more server. It may not have joined yet.
pub(crate) fn server(node: &str, config: &str, flags: &[&str], others: &[&Process]) -> Member {
    started(joining(server_home(node, config, flags), others.iter().copied()))
}

pub(crate) fn client_home(node: &str, config: &str, servers: &[Member]) -> Home {
    joining(home(node, config), servers.iter().map(|(_, server)| server))
}

/// One more client agent. It may not have joined yet.
pub(crate) fn client(node: &str, config: &str, servers: &[Member]) -> Member {
    started(client_home(node, config, servers))
}

fn leader_of(agent: &Agent) -> Option<String> {
    let leader = agent.get("/v1/status/leader").json();
    leader.as_str().filter(|leader| !leader.is_empty()).map(str::to_owned)
}

pub(crate) fn all_know_the_leader(servers: &[Member]) {
    wait_until("all know the same leader", || {
        let leaders: Vec<_> = servers.iter().map(|(_, process)| leader_of(process)).collect();
        leaders[0].is_some() && leaders.iter().all(|leader| *leader == leaders[0])
    });
}

/// The index of the leader.
pub(crate) fn leading(servers: &[Member]) -> usize {
    let mut found = 0;
    wait_until("there is a leader", || {
        let place = servers.iter().position(|(_, process)| this(process)["Stats"]["consul"]["leader"] == "true");
        found = place.unwrap_or_default();
        place.is_some()
    });
    found
}
