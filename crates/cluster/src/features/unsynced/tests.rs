//! A leader with a real state asks an agent. Each message goes through its encoding.

use std::time::Duration;

use local::check::Status::{self, Critical, Passing, Warning};
use serde_json::json;
use state::catalog::NodeService;
use state::health::unsynced;
use state::txn::TxnRequest;
use state::{Command, Index, State};
use tokio::time::Instant;

use super::{Inquiry, Message, OwnInstances, Question};

const NODE_ID: &str = "11111111-2222-3333-4444-555555555555";
/// What gossip sends in one packet, less its encryption.
const PACKET_BYTES_MAX: usize = 1350;

fn service(id: &str, port: i64) -> NodeService {
    NodeService { id: id.to_owned(), service: "web".to_owned(), port, ..NodeService::default() }
}

fn agent(instances: &[(&str, i64, Option<Status>)], removed: &[&str]) -> OwnInstances {
    let mut own = OwnInstances::default();
    removed.iter().for_each(|id| own.add_removed(id));
    instances.iter().for_each(|(id, port, status)| own.add(&service(id, *port), *status));
    own
}

fn sent(message: &Message) -> Message {
    let packet = message.encode();
    assert!(packet.len() <= PACKET_BYTES_MAX && Message::is_in(&packet));
    Message::decode(&packet).unwrap()
}

struct Leader {
    state: State,
    inquiry: Inquiry,
    now: Instant,
}

impl Leader {
    /// Its catalog has the instance `Web` at port 80.
    fn new(status: Status) -> Self {
        let mut leader = Leader { state: State::default(), inquiry: Inquiry::default(), now: Instant::now() };
        leader.register("Web", 80, status);
        leader
    }

    fn apply(&mut self, command: Command) {
        self.state.apply(Index(self.state.applied().0 + 1), command);
    }

    fn register(&mut self, id: &str, port: i64, status: Status) {
        let request = json!({
            "Node": "c1", "ID": NODE_ID, "Address": "10.0.0.1", "Service": {"ID": id, "Service": "web", "Port": port},
            "Checks": [{"Node": "c1", "CheckID": id, "ServiceID": id, "Status": status}],
        });
        self.apply(Command::Register(serde_json::from_value(request).unwrap()));
    }

    fn ask(&mut self, node_id: &str) -> Vec<Question> {
        self.now += Duration::from_secs(1);
        let mut numbers = (0..u64::MAX).rev();
        self.inquiry.ask("c1", node_id, &self.state, self.now, || numbers.next().unwrap())
    }

    /// Returns the number of changed checks.
    fn hear(&mut self, own: &OwnInstances) -> usize {
        let mut changed = 0;
        for question in self.ask(NODE_ID) {
            let Message::Question(_, question) = sent(&Message::Question("s".repeat(255), question)) else { panic!() };
            let Message::Answer(answer) = sent(&Message::Answer(own.answer(&question, 3))) else { panic!() };

            let ops = self.inquiry.take(&answer, self.now);
            changed += ops.len();
            self.apply(Command::Txn(TxnRequest { ops, ..TxnRequest::default() }));
        }
        changed
    }

    fn status(&self) -> Status {
        let checks = unsynced::instances(&self.state, "c1", NODE_ID).remove(0).checks;
        checks.iter().filter_map(|check| Status::parse(&check.status)).max().unwrap()
    }
}

#[test]
fn an_instance_follows_the_reports_but_is_never_better_than_the_catalog_says() {
    for stored in [Passing, Warning, Critical] {
        let mut leader = Leader::new(stored);
        for reported in [Critical, Warning, Critical, Passing] {
            let own = agent(&[("web", 80, Some(reported))], &[]);
            leader.hear(&own);

            assert_eq!(leader.status(), stored.max(reported));
            assert_eq!(unsynced::nodes(&leader.state).len(), usize::from(reported > stored));
            assert_eq!(leader.hear(&own), 0);
        }
    }
}

#[test]
fn a_deployment_hides_only_the_endpoints_that_it_has_left() {
    for (own, expected) in [
        (agent(&[], &["web"]), Critical),
        (agent(&[("web", 81, Some(Passing))], &[]), Critical),
        (agent(&[("new", 80, Some(Passing))], &["web"]), Passing),
        (agent(&[("new", 80, Some(Critical))], &["web"]), Critical),
    ] {
        let mut leader = Leader::new(Passing);
        leader.hear(&own);
        assert_eq!(leader.status(), expected);
    }
}

#[test]
fn what_the_agent_does_not_know_stays_as_it_is() {
    for before in [Passing, Critical] {
        let mut leader = Leader::new(Passing);
        leader.hear(&agent(&[("web", 80, Some(before))], &[]));

        assert_eq!([leader.hear(&agent(&[], &[])), leader.hear(&agent(&[("web", 80, None)], &[]))], [0, 0]);
    }
}

#[test]
fn all_instances_of_a_large_agent_are_reported() {
    let mut leader = Leader::new(Passing);
    let mut own = OwnInstances::default();
    for port in 1000..1250 {
        leader.register(&port.to_string(), port, Passing);
        own.add(&service(&port.to_string(), port), Some(Critical));
    }

    assert_eq!(leader.hear(&own), 250);
}

#[test]
fn only_a_timely_answer_of_the_asked_node_counts() {
    let own = agent(&[("web", 80, Some(Critical))], &[]);
    for (node_id, error, delay_s, expected) in
        [(NODE_ID, 0, 0, (1, 1)), (NODE_ID, 1, 0, (0, 0)), (NODE_ID, 0, 5, (0, 0)), ("other", 0, 0, (0, 1))]
    {
        let mut leader = Leader::new(Passing);
        let mut answer = own.answer(&leader.ask(node_id)[0], 20);
        answer.number ^= error;

        let ops = leader.inquiry.take(&answer, leader.now + Duration::from_secs(delay_s));
        assert_eq!((ops.len(), leader.inquiry.lagging(leader.now).count()), expected);
    }
}
