//! What this agent has learned about nodes during an outage, and how that changes their instances.
//!
//! Invariants: an agent that may be cut off takes no further node for failed. If it has lost most of its peers, it also
//! takes back the failures that it has seen since its start.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use go::Case as _;
use serde::{Deserialize, Serialize};
use state::catalog::{CheckServiceNode, SERF_HEALTH};
use state::health::{CRITICAL, HealthCheck, PASSING};

use super::report::{Health, Report, Said};

/// The check that shows a failure which only the instance's own agent has seen.
const REPORTED: &str = "_reported_by_agent";
/// The leader registers this service, so it is in no agent's report.
const SERVERS: &str = "consul";

/// What gossip says about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    Alive,
    Failed,
    Left,
}

/// A node as a member of the gossip pool.
#[derive(Debug, Clone, Copy)]
pub struct Member {
    pub presence: Presence,
    pub address: IpAddr,
    /// Whether it answers questions for its report.
    pub reports: bool,
}

/// What gossip says about this agent's own connection.
#[derive(Debug, Clone, Copy)]
pub struct Peers {
    /// All other members that are alive.
    pub alive: usize,
    /// Those of them that are client agents.
    pub clients: usize,
    /// This agent's probes fail, and so do its requests for help with them.
    pub is_unheard: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Sighting {
    presence: Option<Presence>,
    /// Its last address in gossip.
    address: String,
    report: Option<Report>,
    #[serde(skip)]
    has_failed_lately: bool,
    /// The version of the sightings when this one last changed.
    #[serde(skip)]
    version: u64,
    /// Until then, reads wait for the first news of this node.
    #[serde(skip)]
    awaited_until: Option<Duration>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sightings {
    /// By their names in lower case.
    nodes: BTreeMap<String, Sighting>,
    /// The most client agents that were alive during this outage.
    clients_max: usize,
    /// Counts the changes.
    #[serde(skip)]
    version: u64,
    #[serde(skip)]
    cleared_at: u64,
}

impl Sightings {
    pub(super) fn nodes(&self) -> impl ExactSizeIterator<Item = &str> {
        self.nodes.keys().map(String::as_str)
    }

    pub(crate) fn note_gossip(&mut self, peers: Peers, members: Vec<(String, Option<Member>)>) {
        self.clients_max = self.clients_max.max(peers.clients);
        let has_lost_most = peers.alive == 0 || 2 * peers.alive < self.clients_max;

        for (name, member) in members {
            let Some(sighting) = self.nodes.get_mut(&name) else { continue };
            let before = sighting.clone();

            // Gossip does not tell a restarted agent about failed members.
            sighting.presence = match member.map_or(Presence::Failed, |member| member.presence) {
                Presence::Failed if has_lost_most && sighting.has_failed_lately => None,
                Presence::Failed if has_lost_most || peers.is_unheard => sighting.presence,
                presence => Some(presence),
            };
            if sighting.presence != before.presence {
                sighting.has_failed_lately = sighting.presence == Some(Presence::Failed);
            }

            let alive = member.filter(|member| member.presence == Presence::Alive);
            alive.iter().for_each(|member| sighting.address = member.address.to_canonical().to_string());
            sighting.awaited_until.take_if(|_| !alive.is_some_and(|member| member.reports));

            if *sighting != before {
                self.version += 1;
                sighting.version = self.version;
            }
        }
    }

    pub(crate) fn note_reports(&mut self, reports: Vec<(String, Report)>) {
        for (node, report) in reports {
            let sighting = self.nodes.get_mut(&node.lower_case());
            let is_news =
                |known: &&mut Sighting| known.report.as_ref() != Some(&report) || known.awaited_until.is_some();
            if let Some(sighting) = sighting.filter(is_news) {
                self.version += 1;
                sighting.version = self.version;
                sighting.report = Some(report);
                sighting.awaited_until = None;
            }
        }
    }

    pub(super) fn has_all(&self, nodes: &[String]) -> bool {
        nodes.iter().all(|node| self.nodes.contains_key(node))
    }

    /// Adds the nodes that are new. Reads wait for their news until that time.
    pub(super) fn want(&mut self, nodes: &[String], until: Duration) {
        for node in nodes {
            self.nodes.entry(node.clone()).or_insert(Sighting { awaited_until: Some(until), ..Sighting::default() });
        }
    }

    /// Nothing has been observed since these sightings were saved. Reads wait for news until that time.
    pub(super) fn doubt(&mut self, until: Duration) {
        self.nodes.values_mut().for_each(|sighting| sighting.awaited_until = Some(until));
    }

    /// Until when a read with these nodes waits for their first news.
    pub(super) fn awaited_until(&self, nodes: &[String]) -> Option<Duration> {
        nodes.iter().filter_map(|node| self.nodes.get(node)?.awaited_until).max()
    }

    pub(super) fn has_failed_node(&self) -> bool {
        self.nodes.values().any(|sighting| matches!(sighting.presence, Some(Presence::Failed | Presence::Left)))
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Whether a correction that was made at this version still holds for these nodes.
    pub(super) fn is_unchanged(&self, nodes: &[String], since: u64) -> bool {
        let is_old = |node| self.nodes.get(node).is_none_or(|sighting: &Sighting| sighting.version <= since);
        since == self.version || self.cleared_at <= since && nodes.iter().all(is_old)
    }

    pub(crate) fn clear(&mut self) {
        if !self.nodes.is_empty() {
            let version = self.version + 1;
            *self = Sightings { version, cleared_at: version, ..Sightings::default() };
        }
    }

    /// The node of an instance, if it has an agent in this datacenter.
    pub(super) fn node_of(row: &CheckServiceNode, datacenter: &str) -> Option<String> {
        let is_near = row.node.peer_name.is_empty() && ["", datacenter].contains(&&*row.node.datacenter);
        (is_near && row.checks.iter().any(|check| check.check_id == SERF_HEALTH)).then(|| row.node.node.lower_case())
    }

    /// Whether the catalog has the node of this instance as failed, although gossip sees it alive.
    pub(super) fn revives(&self, node: &str, row: &CheckServiceNode) -> bool {
        self.nodes.get(node).is_some_and(|sighting| sighting.presence == Some(Presence::Alive))
            && row.checks.iter().any(|check| check.check_id == SERF_HEALTH && check.status == CRITICAL)
    }

    /// `None` if the instance is gone. Its fate is unknown if its agent is away, or has no result for it.
    pub(super) fn correct(
        &self,
        node: &str,
        mut row: CheckServiceNode,
        hides_unknown: bool,
    ) -> Option<CheckServiceNode> {
        let Some(sighting) = self.nodes.get(node) else { return Some(row) };
        if has_moved(&row, &sighting.address) {
            return None;
        }

        let report = sighting.report.as_ref().filter(|_| row.service.id != SERVERS);
        match report.map_or(Said::Nothing, |report| report.about(&row.service)) {
            Said::Nothing => {}
            Said::Health(Health::Unknown) | Said::Replaced(Health::Unknown) if !hides_unknown => {}
            Said::Deregistered | Said::Replaced(Health::Critical | Health::Unknown) => return None,
            Said::Health(health) => set_health(&mut row, health.min(Health::Critical)),
            // The other instance may have other tags, so it revives nothing.
            Said::Replaced(health) => {
                let own = row.checks.iter().filter(|check| check.check_id != SERF_HEALTH);
                let known = Health::of(own.map(|check| check.status.as_str()));
                set_health(&mut row, health.max(known));
            }
        }

        let gossip = row.checks.iter_mut().find(|check| check.check_id == SERF_HEALTH)?;
        match sighting.presence {
            Some(Presence::Alive) => set_status(gossip, PASSING, "Gossip sees the node alive"),
            Some(Presence::Failed) if hides_unknown => {
                set_status(gossip, CRITICAL, "Gossip has declared the node failed")
            }
            Some(Presence::Left) if hides_unknown => return None,
            _ => {}
        }
        Some(row)
    }
}

/// Whether an instance is at an address that its node has given up.
fn has_moved(row: &CheckServiceNode, address: &str) -> bool {
    let parse = |text: &str| text.parse::<IpAddr>().ok();
    let is_at_node = row.host_and_port(false).0 == row.node.address;
    is_at_node && parse(&row.node.address).zip(parse(address)).is_some_and(|(old, new)| old != new)
}

/// A report does not say which check has changed.
fn set_health(row: &mut CheckServiceNode, reported: Health) {
    let mut known = Health::Passing;
    for check in row.checks.iter_mut().filter(|check| check.check_id != SERF_HEALTH) {
        let health = Health::of([&*check.status]);
        known = known.max(health);
        if health > reported {
            set_status(check, reported.status(), "The instance's agent reports that it has recovered");
        }
    }
    if reported > known {
        add_check(row, reported, "The instance's agent reports this status, which the servers do not have yet");
    }
}

pub(super) fn mark_as_last_resort(row: &mut CheckServiceNode) {
    let output = "The instance has failed or is gone. It is listed because no server answers, and no other is known";
    add_check(row, Health::Warning, output);
}

fn add_check(row: &mut CheckServiceNode, health: Health, output: &str) {
    row.checks.push(Arc::new(HealthCheck {
        node: row.node.node.clone(),
        check_id: REPORTED.to_owned(),
        name: "Reported by the agent".to_owned(),
        status: health.status().to_owned(),
        output: output.to_owned(),
        service_id: row.service.id.clone(),
        service_name: row.service.service.clone(),
        service_tags: row.service.tags.clone(),
        ..HealthCheck::default()
    }));
}

fn set_status(check: &mut Arc<HealthCheck>, status: &str, output: &str) {
    if check.status != status {
        *check = Arc::new(HealthCheck { status: status.to_owned(), output: output.to_owned(), ..(**check).clone() });
    }
}

#[cfg(test)]
mod tests {
    use state::catalog::{Node, NodeService};

    use super::*;

    const CONNECTED: Peers = Peers { alive: 10, clients: 10, is_unheard: false };

    fn row(gossip: &str, own: &str) -> CheckServiceNode {
        let check = |id: &str, status: &str| {
            Arc::new(HealthCheck { check_id: id.into(), status: status.into(), ..HealthCheck::default() })
        };
        CheckServiceNode {
            node: Arc::new(Node { node: "A".into(), ..Node::default() }),
            service: Arc::new(NodeService { id: "web".into(), ..NodeService::default() }),
            checks: vec![check(SERF_HEALTH, gossip), check("own", own)],
        }
    }

    fn watching() -> Sightings {
        let mut sightings = Sightings::default();
        sightings.want(&["a".to_owned()], Duration::ZERO);
        sightings
    }

    fn gossip(sightings: &mut Sightings, peers: Peers, presence: Option<Presence>) {
        let member = presence.map(|presence| Member { presence, address: [10, 0, 0, 1].into(), reports: true });
        sightings.note_gossip(peers, vec![("a".into(), member)]);
    }

    /// `None` if the instance is gone.
    fn health(sightings: &Sightings, row: CheckServiceNode) -> Option<Health> {
        Some(Health::of(sightings.correct("a", row, true)?.checks.iter().map(|check| &*check.status)))
    }

    fn report(sightings: &mut Sightings, health: Option<Health>) {
        let service = row(PASSING, PASSING).service;
        sightings
            .note_reports(vec![("A".into(), Report::new(Health::Passing, health.map(|health| (&*service, health))))]);
    }

    #[test]
    fn reports_hide_instances_and_show_them_again() {
        let mut sightings = watching();
        for known in [PASSING, "warning", CRITICAL] {
            for reported in [Some(Health::Passing), Some(Health::Warning), Some(Health::Critical), None] {
                report(&mut sightings, reported);
                assert_eq!(health(&sightings, row(PASSING, known)), reported);
            }
        }
    }

    #[test]
    fn gossip_hides_nodes_and_shows_them_again() {
        let mut sightings = watching();
        report(&mut sightings, Some(Health::Passing));
        for (presence, known, expected) in [
            (Some(Presence::Failed), PASSING, Some(Health::Critical)),
            (Some(Presence::Alive), CRITICAL, Some(Health::Passing)),
            (None, PASSING, Some(Health::Critical)),
            (Some(Presence::Left), PASSING, None),
        ] {
            gossip(&mut sightings, CONNECTED, presence);
            assert_eq!(health(&sightings, row(known, PASSING)), expected, "{presence:?}");
        }
    }

    #[test]
    fn an_agent_that_is_cut_off_keeps_its_answers() {
        let mut sightings = watching();
        gossip(&mut sightings, CONNECTED, Some(Presence::Alive));
        for (alive, is_unheard, expected) in [
            (9, true, Health::Passing),
            (5, false, Health::Critical),
            (4, false, Health::Passing),
            (0, true, Health::Passing),
        ] {
            gossip(&mut sightings, Peers { alive, clients: alive, is_unheard }, Some(Presence::Failed));
            assert_eq!(health(&sightings, row(PASSING, PASSING)), Some(expected), "{alive} are alive");
        }
    }

    #[test]
    fn a_restarted_agent_knows_of_a_failure_before_it_has_joined() {
        let mut sightings = watching();
        gossip(&mut sightings, CONNECTED, Some(Presence::Failed));
        let mut loaded: Sightings = wire::msgpack::from_slice(&wire::msgpack::to_vec(&sightings).unwrap()).unwrap();
        gossip(&mut loaded, Peers { alive: 0, clients: 0, is_unheard: false }, None);
        assert_eq!(health(&loaded, row(PASSING, PASSING)), Some(Health::Critical));
    }

    #[test]
    fn reads_wait_until_saved_sightings_are_confirmed() {
        let nodes = ["a".to_owned()];
        let mut sightings = watching();
        report(&mut sightings, Some(Health::Passing));

        sightings.doubt(Duration::MAX);
        gossip(&mut sightings, CONNECTED, Some(Presence::Alive));
        assert_eq!(sightings.awaited_until(&nodes), Some(Duration::MAX));

        report(&mut sightings, Some(Health::Passing));
        assert_eq!(sightings.awaited_until(&nodes), None);
    }

    #[test]
    fn only_nodes_with_an_agent_in_this_datacenter_are_observed() {
        let (near, mut external, mut far) = (row(PASSING, PASSING), row(PASSING, PASSING), row(PASSING, PASSING));
        external.checks.remove(0);
        far.node = Arc::new(Node { datacenter: "dc2".into(), ..Node::default() });
        assert_eq!([near, external, far].map(|row| Sightings::node_of(&row, "dc1")), [Some("a".into()), None, None]);
    }
}
