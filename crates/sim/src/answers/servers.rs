//! The hosts of one service, and the servers with their catalog.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use answers::outage::Presence;
use state::catalog::{CheckServiceNode, DeregisterRequest, NodeService, RegisterRequest, SERF_HEALTH};
use state::health::{CRITICAL, HealthCheck, HealthServiceNodes, PASSING};
use state::{Command, Index, Query as _, QueryMeta, ReadSet, State};

use super::clients::{Lookup, Token};

pub(super) type Rows = Vec<CheckServiceNode>;

#[derive(Clone, PartialEq)]
pub(super) struct Host {
    pub name: String,
    pub address: Ipv4Addr,
    /// As the agent sees it. The instance of a host that is away goes on serving.
    pub presence: Presence,
    pub service: NodeService,
    pub is_passing: bool,
}

impl Host {
    pub(super) fn new(number: u8) -> Host {
        let tags = vec![(number % 2).to_string()];
        Host {
            name: format!("h{number}"),
            address: Ipv4Addr::new(10, number, 0, 1),
            presence: Presence::Alive,
            service: NodeService { id: "web".into(), service: "web".into(), port: 80, tags, ..NodeService::default() },
            is_passing: true,
        }
    }

    pub(super) fn serves(&self, row: &CheckServiceNode) -> bool {
        self.is_passing && row.host_and_port(false) == (&*self.address.to_string(), self.service.port)
    }

    fn registration(&self, cluster: u32) -> RegisterRequest {
        let check = |id: &str, service_id: &str, is_passing| HealthCheck {
            node: self.name.clone(),
            check_id: id.to_owned(),
            service_id: service_id.to_owned(),
            status: if is_passing { PASSING } else { CRITICAL }.to_owned(),
            notes: cluster.to_string(),
            ..HealthCheck::default()
        };

        RegisterRequest {
            node: self.name.clone(),
            address: self.address.to_string(),
            service: Some(Arc::new(self.service.clone())),
            checks: vec![check(SERF_HEALTH, "", true), check(&self.service.id, &self.service.id, self.is_passing)],
            ..RegisterRequest::default()
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Healthy,
    /// Stale reads get the state of that time.
    Lagging(Duration),
    Leaderless(Duration),
    Dead,
    Frozen,
}

pub(super) struct Servers {
    pub condition: Condition,
    /// It rises when they are rebuilt. The checks have it in their notes.
    pub cluster: u32,
    /// The leader's state from each time on.
    states: BTreeMap<Duration, State>,
    registered: Vec<Host>,
}

impl Servers {
    pub(super) fn new(cluster: u32) -> Servers {
        let states = [(Duration::ZERO, State::default())].into();
        Servers { condition: Condition::Healthy, cluster, states, registered: Vec::new() }
    }

    pub(super) fn have_leader(&self) -> bool {
        matches!(self.condition, Condition::Healthy | Condition::Lagging(_))
    }

    /// Brings the catalog up to date.
    pub(super) fn sync(&mut self, hosts: &[Host], now: Duration) {
        let mut state = self.state_at(now).clone();
        let mut apply = |command| drop(state.apply(Index(state.applied().0 + 1), command));

        hosts.iter().for_each(|host| apply(Command::Register(host.registration(self.cluster))));
        for (old, _) in self.registered.iter().zip(hosts).filter(|(old, new)| old.service.id != new.service.id) {
            let service_id = old.service.id.clone();
            apply(Command::Deregister(DeregisterRequest { node: old.name.clone(), service_id, ..Default::default() }));
        }

        self.registered = hosts.to_vec();
        self.states.insert(now, state);
    }

    fn state_at(&self, time: Duration) -> &State {
        self.states.range(..=time).next_back().expect("the first state has no beginning").1
    }

    /// The leader's answer at that time.
    pub(super) fn answer(&self, lookup: Lookup, time: Duration) -> (Rows, QueryMeta) {
        let found = HealthServiceNodes(lookup.query()).run(self.state_at(time), &mut ReadSet::default());
        let state::Found { answer: mut rows, index, .. } = found.expect("the query is sound");

        let all = rows.len();
        rows.retain(|row| lookup.token != Token::Partial || row.node.node != "h0");
        let filtered = rows.len() < all;
        (rows, QueryMeta { index: index.max(Index(1)), filtered, ..QueryMeta::default() })
    }

    /// Whether these rows were the leader's answer at some time since then.
    pub(super) fn were_true(&self, lookup: Lookup, rows: &Rows, since: Duration) -> bool {
        let mut times = self.states.range(since..).map(|(time, _)| *time).chain([since]);
        times.any(|time| summary(&self.answer(lookup, time).0) == summary(rows))
    }
}

/// Names an instance and its endpoint.
pub(super) fn instance(row: &CheckServiceNode) -> String {
    format!("{}@{}", row.service.id, row.socket_address(false))
}

/// The instances, and whether each passes.
pub(super) fn summary(rows: &Rows) -> Vec<(String, bool)> {
    rows.iter().map(|row| (instance(row), row.checks.iter().all(|check| check.status == PASSING))).collect()
}
