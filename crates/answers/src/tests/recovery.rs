//! This agent reaches the servers again, but they still cannot reach the node of an instance.

use std::collections::BTreeMap;
use std::sync::Arc;

use state::catalog::{CheckServiceNode, Node, NodeService, SERF_HEALTH, ServiceQuery};
use state::health::{CRITICAL, HealthCheck, HealthFilter, PASSING};
use state::{Index, QueryMeta, ReadMode};
use wire::msgpack;

use super::{Rig, cached, read};
use crate::chunks::Chunked;
use crate::outage::report::{Health, Report};
use crate::outage::{Heard, Member, Peers, Presence};
use crate::{Found, Input, Outcome, Question, Read, Response, Shape};

type Body = BTreeMap<String, Vec<CheckServiceNode>>;

pub(super) fn question(health_filter_type: HealthFilter) -> Question {
    let shape = Shape::Instances(Arc::new(ServiceQuery { health_filter_type, ..ServiceQuery::default() }));
    let plain = Arc::into_inner(read(health_filter_type as u8, 0).question).unwrap();
    Question { shape, lookup: |_, query| Some(question(query.health_filter_type)), ..plain }
}

impl Rig {
    /// After an outage in which gossip has seen the node "a" alive.
    fn recovering() -> Rig {
        let mut rig = Rig::new(1 << 20, 0);
        assert_eq!(rig.passing(PASSING), 1);

        rig.handle(Input::Probed { heard: Heard::Nothing, outrun: None });
        rig.look_up();
        let member = Member { presence: Presence::Alive, address: [10, 0, 0, 1].into(), reports: false };
        rig.handle(Input::Gossip(Peers { alive: 3, clients: 3, is_unheard: false }, vec![("a".into(), Some(member))]));
        rig.probe_after(0);
        rig
    }

    fn probe_after(&mut self, seconds: u64) {
        self.pass(1000 * seconds);
        self.handle(Input::Probed { heard: Heard::Leader, outrun: None });
    }

    fn look_up(&mut self) {
        self.begin(Read { question: Arc::new(question(HealthFilter::OnlyPassing)), ..read("", 0) });
    }

    /// The catalog has one instance on "a". Its `serfHealth` and its own check have these statuses.
    fn serve(&mut self, gossip: &str, own: &str) {
        let asked = Arc::clone(&self.calls[0].parts[0].question);
        let Shape::Instances(query) = &asked.shape else { panic!("it is a health lookup") };
        let check = |id: &str, status: &str| {
            Arc::new(HealthCheck { check_id: id.into(), status: status.into(), ..HealthCheck::default() })
        };
        let mut rows = vec![CheckServiceNode {
            node: Arc::new(Node { node: "a".into(), ..Node::default() }),
            service: Arc::new(NodeService::default()),
            checks: vec![check(SERF_HEALTH, gossip), check("own", own)],
        }];
        rows.retain(|row| row.passes(query.health_filter_type, &[]));

        self.index += 1;
        let is_empty = rows.is_empty();
        let body = Chunked::whole(msgpack::to_vec(&Body::from([("Nodes".into(), rows)])).unwrap().into());
        let index = Index(self.index.into());
        let meta = QueryMeta { index, known_leader: true, mode: ReadMode::Stale, ..QueryMeta::default() };
        self.reply(
            |_| true,
            Some(Outcome::Found(Found { response: Response::new(asked.query, body, is_empty), meta })),
        );
    }

    fn listed(&mut self) -> usize {
        let answer = self.ended.pop().flatten().unwrap();
        msgpack::from_slice::<Body>(&answer.found.response.body.bytes).unwrap()["Nodes"].len()
    }

    fn passing(&mut self, status: &str) -> usize {
        self.look_up();
        self.serve(status, PASSING);
        self.listed()
    }
}

#[test]
fn a_running_node_stays_listed_while_the_servers_take_it_for_failed() {
    let mut rig = Rig::recovering();
    for step in 0..180 {
        rig.probe_after(10);
        let status = if step % 6 == 0 { CRITICAL } else { PASSING };
        assert_eq!(rig.passing(status), 1, "after {} s", 10 * step);
    }
}

#[test]
fn corrections_end_when_the_catalog_has_caught_up() {
    let mut rig = Rig::recovering();
    let corrects = [(10, CRITICAL), (80, PASSING), (20, PASSING)].map(|(seconds, status)| {
        rig.probe_after(seconds);
        assert_eq!(rig.passing(status), 1);
        rig.answers.corrects()
    });

    assert_eq!(corrects, [true, true, false]);
}

#[test]
fn a_report_overrules_the_servers_for_ten_minutes_at_most() {
    let mut rig = Rig::recovering();
    let report = Report::new(Health::Passing, [(&NodeService::default(), Health::Passing)]);
    rig.handle(Input::Reports(vec![("a".into(), report)]));

    let is_listed = |_: &u32| {
        rig.probe_after(10);
        rig.look_up();
        rig.serve(PASSING, CRITICAL);
        rig.listed() == 1
    };
    assert_eq!((0..100).take_while(is_listed).count(), 60);
}

#[test]
fn a_reply_that_comes_after_the_corrections_is_still_filtered() {
    let mut rig = Rig::recovering();
    rig.look_up();
    rig.probe_after(20);

    rig.serve(CRITICAL, PASSING);
    assert_eq!(rig.listed(), 0);
}

#[test]
fn a_call_from_before_an_outage_does_not_replace_a_filtered_answer() {
    let mut rig = Rig::new(1 << 20, 10);
    let question = Arc::new(question(HealthFilter::OnlyPassing));
    (0..5).for_each(|_| drop(rig.ask(Read { question: Arc::clone(&question), ..read("", 0) })));
    rig.ask(Read { question, ..cached("web", 1) });
    let before: Vec<_> = rig.calls.iter().map(|call| call.serial).collect();
    assert_eq!(before.len(), 2, "the busy name and the cache wait for a change");

    rig.handle(Input::Probed { heard: Heard::Nothing, outrun: None });
    rig.pass(1);
    let is_new: Vec<_> = rig.calls.iter().map(|call| !before.contains(&call.serial)).collect();
    assert_eq!(is_new, [true]);
}
