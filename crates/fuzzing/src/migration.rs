//! What a live migration reads: the Raft calls of Consul's servers, and the steps in Curule's log.

use std::time::Duration;

use bridge::message::{Append, Reply, Request, Snapshot, Vote};
use bridge::{Answer, Bridge, Change, Configuration, Entry, Identity, Input, Order, Phase, Position, Question};
use replica::migration::Step;
use replica::{MemoryLog, Moment, NoProbe, ProposalId, Replica, Settings, Timing, Unconnected, codec};
use state::consul::Version;
use state::{Level, Limits};
use wire::msgpack::{self, Decoder};

use crate::commands::command_seeds;

const ORDERS: [Order; 3] = [Order::TakeOver, Order::RollBack, Order::Finish];

fn server(name: &str) -> Identity {
    Identity { id: name.to_owned(), address: format!("{name}:8300") }
}

/// A server whose migration has just begun.
struct Migrating(Replica);

impl Migrating {
    fn new() -> Self {
        let founding = Some(replica::Configuration::founding(7, [("bridge".to_owned(), "bridge:8300".to_owned())]));
        let settings = Settings {
            id: "bridge".to_owned(),
            address: "bridge:8300".to_owned(),
            limits: Limits::default(),
            timing: Timing::of_multiplier(1),
            seed: 1,
            founding,
            asks_first: false,
        };
        let opened = Replica::open(
            Box::new(MemoryLog::default()),
            settings,
            Moment(1),
            Box::new(NoProbe),
            Box::new(Unconnected),
        );
        let mut server = Migrating(opened.expect("an empty store can be opened").0);
        server.0.set_tasks(replica::leader::Settings { awaits_migration: true, ..Default::default() });
        server.apply(codec::encode(&Level::MIGRATION.command()).expect("a level can be encoded"));
        server.apply(Step::Begin { version: Version::ASSUMED, bridge: self::server("bridge") }.encode());
        server
    }

    fn apply(&mut self, entry: Vec<u8>) {
        // A server may refuse an entry, but must not stop.
        let _ = self.0.propose(ProposalId(1), entry);
        self.0.turn(Moment(1)).expect("the entry can be applied");
    }

    fn check_snapshot(&self) {
        let mut bytes = Vec::new();
        codec::write_snapshot(self.0.state(), &mut bytes).expect("writing to memory succeeds");
        let read = codec::read_state(&bytes[..], Limits::default()).expect("what we wrote can be read");
        assert_eq!(read.migration(), self.0.state().migration());
    }
}

/// Pairs of a byte and a msgpack value. Each is a call of Consul, the reply to the bridge's calls, or an order.
pub fn consul_raft_calls(mut data: &[u8]) {
    let (mut migrating, mut now, mut open) = (Migrating::new(), Duration::ZERO, Vec::<bridge::Call>::new());
    let mut bridge = Bridge::new(server("bridge"), now, 1);
    while let [kind, rest @ ..] = data
        && let Ok(body) = Decoder::new(rest).skip()
    {
        (data, now) = (&rest[body.len()..], now + Duration::from_millis(200));
        let inputs: Vec<Input> = match (Request::decode(*kind, body), Reply::decode(b"\xa0", body)) {
            (Ok((from, request)), _) => {
                let again = request.encode(&from);
                assert_eq!(Request::decode(again[0], &again[1..]).ok(), Some((from.clone(), request.clone())));
                vec![Input::Request { number: 1, from, request }]
            }
            (_, Ok(Ok(reply))) if *kind == 0xa0 => {
                let answer = |call: &bridge::Call| match call.question {
                    Question::Leader => Answer::Leader(String::new()),
                    Question::Raft(_) => Answer::Raft(reply),
                };
                open.drain(..)
                    .map(|call| (answer(&call), call))
                    .map(|(answer, call)| Input::Answered(call, answer))
                    .collect()
            }
            _ => vec![Input::Order(ORDERS[usize::from(*kind) % ORDERS.len()].clone())],
        };
        let migration = migrating.0.state().migration().expect("no step ends it").clone();
        let effects = bridge.step(now, &migration.journal, inputs);
        open.extend(effects.calls);
        migrating.apply(Step::Change { revision: migration.revision, changes: effects.changes }.encode());
        let journal = &migrating.0.state().migration().expect("no step ends it").journal;
        let before = migration.journal.commit();
        assert_eq!(journal.term_at(before.index), Some(before.term), "a committed entry has changed");
        assert!(journal.commit().index >= before.index && journal.term() >= migration.journal.term());
    }
    migrating.check_snapshot();
}

/// Steps in Curule's log, one after another.
pub fn migration_steps(data: &[u8]) {
    let (mut migrating, mut decoder) = (Migrating::new(), Decoder::new(data));
    while let Ok(step) = decoder.decode::<Step>() {
        migrating.apply(step.encode());
    }
    migrating.check_snapshot();
}

/// Seeds: following with all kinds of commands, and a take-over.
#[must_use]
pub fn migration_seeds() -> Vec<(&'static str, &'static str, Vec<u8>)> {
    let (consul, last) = (server("consul"), Position { term: 2, index: 1 });
    let both = Configuration::new(1, [(consul.clone(), true), (server("bridge"), true)]);
    let commands = command_seeds().into_iter().filter(|(target, ..)| *target == "log_entries");
    let commands: std::collections::BTreeMap<_, _> =
        commands.map(|(_, name, data)| (name, (Entry::COMMAND, data))).collect();
    let contents = std::iter::once((Entry::CONFIGURATION, both.encode())).chain(commands.into_values());
    let entry = |(index, (kind, data)): (u64, (u64, Vec<u8>))| Entry {
        index,
        term: 2,
        kind,
        data: data.into(),
        ..Entry::default()
    };
    let entries: Vec<Entry> = (1..).zip(contents).map(entry).collect();
    let append = |entries: &[Entry]| {
        Request::Append(Append { term: 2, entries: entries.to_vec(), commit: 9, ..Append::default() })
    };
    let vote = Vote { term: 3, last, is_transfer: true };
    let snapshot = Request::Snapshot(Snapshot { term: 3, last, configuration: both.clone(), size: 0 });
    let follows = [append(&entries), Request::PreVote(vote), Request::Vote(vote), snapshot]
        .map(|request| request.encode(&consul));
    let accepts = Reply::encode(Ok(Reply { term: 3, last_index: 1, is_accepted: true }), &consul).repeat(7);
    let take_over =
        [append(&entries[..1]).encode(&consul), b"\x06\xc0".to_vec(), Request::TimeoutNow.encode(&consul), accepts];
    let stored = entries.into_iter().map(Change::Append).chain([Change::Commit(9), Change::Term(3), Change::Lead]);
    let leading = [
        Change::Configure(both),
        Change::Phase(Phase::Leading),
        Change::Move(server("other")),
        Change::Phase(Phase::Finishing),
    ];
    let steps = [
        Step::Change { revision: 0, changes: stored.collect() },
        Step::Change { revision: 1, changes: leading.into() },
        Step::End,
    ];
    vec![
        ("consul_raft_calls", "follows", follows.concat()),
        ("consul_raft_calls", "takes_over", take_over.concat()),
        ("migration_steps", "whole", steps.map(|step| msgpack::to_vec(&step).expect("a step can be encoded")).concat()),
    ]
}
