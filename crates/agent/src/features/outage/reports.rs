//! Runs the exchange of reports over the gossip port, and passes on what gossip says about the nodes of answers.
//!
//! Invariants: the task sleeps unless this agent corrects answers or is asked. Only members with the tag are asked.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use answers::outage::exchange::Exchange;
use answers::outage::report::{Health, Report};
use answers::outage::{self, Peers, Presence};
use answers::{Answers, Input};
use bytes::Bytes;
use cluster::ClientAnswers;
use futures_util::future::OptionFuture;
use go::Case as _;
use gossip::serf::consul;
use gossip::serf::member::{Member, MemberStatus};
use local::Local;
use local::check::Status;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::Agent;

const TICK: Duration = Duration::from_millis(50);
/// An agent whose health score is this high has had several probes in a row fail without any sign of its helpers.
const UNHEARD_SCORE: u32 = 6;

impl Agent {
    /// Call it once, when the services of the configuration are registered: others hide those that a report lacks.
    pub fn start_reports(&self) {
        let Some(packets) = self.take_direct_packets() else { return };
        let agent = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = Task::new(&agent).run(packets) => {}
                () = agent.stopped() => {}
            }
        });
    }
}

struct Task<'a> {
    agent: &'a Agent,
    exchange: Exchange,
    started: Instant,
    /// The state that `own` was made of.
    local: Option<Arc<Local>>,
    own: Report,
    is_unheard: bool,
    /// The members, `is_unheard` and the number of nodes when the sightings were last updated.
    observed: Option<(Arc<Vec<Member>>, bool, usize)>,
}

impl<'a> Task<'a> {
    fn new(agent: &'a Agent) -> Self {
        let (exchange, started) = (Exchange::new(&agent.settings().node_name), Instant::now());
        Task { agent, exchange, started, local: None, own: Report::default(), is_unheard: false, observed: None }
    }

    async fn run(mut self, mut packets: mpsc::Receiver<Bytes>) {
        let answers = self.agent.cluster().offline_answers();
        loop {
            let mut received = Vec::new();
            if self.exchange.is_idle() && !answers.is_some_and(|answers| answers.look(Answers::corrects)) {
                tokio::select! {
                    packet = packets.recv() => received.push(match packet { Some(packet) => packet, None => return }),
                    Some(()) = OptionFuture::from(answers.map(|answers| answers.observed.notified())) => {}
                }
            } else {
                sleep(TICK).await;
            }
            received.extend(std::iter::from_fn(|| packets.try_recv().ok()));
            let now = self.started.elapsed();
            self.update_own_report(now);
            let reports: Vec<_> = received.iter().filter_map(|packet| self.exchange.receive(now, packet)).collect();
            if let Some(answers) = answers {
                self.update_sightings(answers, now, reports);
            }
            let Some(score) = self.agent.send_direct(self.exchange.poll(now)).await else { return };
            self.is_unheard = score >= UNHEARD_SCORE;
        }
    }

    fn update_own_report(&mut self, now: Duration) {
        let local = self.agent.local();
        if self.local.replace(Arc::clone(&local)).is_none_or(|known| !Arc::ptr_eq(&known, &local)) {
            // The node's own health counts for all of its services, so a check without a result must not be in it.
            let health =
                |status: Option<Status>| status.map_or(Health::Unknown, |status| Health::of([status.as_str()]));
            let services: Vec<_> = local.known_statuses().map(|(service, status)| (service, health(status))).collect();
            self.own = Report::new(Health::of(local.known_status("").map(Status::as_str)), services);
            self.exchange.set_report(now, self.own.clone());
        }
    }

    fn update_sightings(&mut self, answers: &Arc<ClientAnswers>, now: Duration, mut reports: Vec<(String, Report)>) {
        if !answers.look(Answers::corrects) {
            self.observed = None;
            return self.exchange.set_hosts(now, &BTreeSet::new());
        }
        let (members, own_name) = (self.agent.lan_view().unwrap_or_default(), &self.agent.settings().node_name);
        reports.push((own_name.clone(), self.own.clone()));
        answers.handle(Input::Reports(reports));

        let nodes = answers.look(|all| all.observed_nodes().len());
        let before = self.observed.replace((Arc::clone(&members), self.is_unheard, nodes));
        if before
            .is_some_and(|before| Arc::ptr_eq(&before.0, &members) && (before.1, before.2) == (self.is_unheard, nodes))
        {
            return;
        }
        let by_name: HashMap<String, &Member> =
            members.iter().map(|member| (member.name.lower_case(), member)).collect();
        let others =
            || members.iter().filter(|member| member.status == MemberStatus::Alive && member.name != *own_name);
        let clients = others().filter(|member| consul::any_server(member).is_none()).count();
        let peers = Peers { alive: others().count(), clients, is_unheard: self.is_unheard };
        let is_host = |member: &&&Member| {
            member.status == MemberStatus::Alive && reports_health(member) && member.name != *own_name
        };

        let nodes: Vec<_> =
            answers.look(|all| all.observed_nodes().map(|node| (node.to_owned(), by_name.get(node))).collect());
        let hosts =
            nodes.iter().filter_map(|(_, member)| *member).filter(is_host).map(|host| host.name.clone()).collect();
        let sighted = nodes.into_iter().map(|(node, member)| (node, member.copied().map(as_sighted)));
        answers.handle(Input::Gossip(peers, sighted.collect()));
        self.exchange.set_hosts(now, &hosts);
    }
}

fn reports_health(member: &Member) -> bool {
    member.tag(consul::CURULE_REPORTS_TAG) == "1"
}

fn as_sighted(member: &Member) -> outage::Member {
    let presence = match member.status {
        MemberStatus::None | MemberStatus::Alive => Presence::Alive,
        MemberStatus::Leaving | MemberStatus::Left => Presence::Left,
        MemberStatus::Failed => Presence::Failed,
    };
    outage::Member { presence, address: member.address.ip(), reports: reports_health(member) }
}
