//! Random commands, selections, permissions and disconnects, by seed. Ordinary queries are the oracle.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde_json::{Value, json};

use super::{Batch, Change, Commit, Epoch, Event, EventId, History, Kind, Numbering, Reader, Reset, Selection, Source};
use crate::catalog::ServiceQuery;
use crate::health::{ChecksInState, HealthServiceNodes, StateQuery};
use crate::kv::{KeyQuery, KvList};
use crate::{Command, Index, Query, ReadSet, State, execute};

const KEYS: [&str; 7] = ["a", "a/a", "a/b", "a/b/c", "ab", "b", "b/a"];
/// Names of nodes, services and checks.
const NAMES: [&str; 4] = ["a", "A", "b", "c"];

struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    fn kv(&mut self) -> Value {
        let verb = self.pick(&["set", "set", "set", "cas", "delete", "delete-tree"]);
        json!({"Op": verb, "Verb": verb, "DirEnt": {"Key": self.pick(&KEYS), "Flags": self.below(3)}})
    }

    fn service(&mut self) -> Value {
        json!({"ID": self.pick(&NAMES), "Service": self.pick(&NAMES), "Port": self.below(2)})
    }

    fn check(&mut self, node: &str) -> Value {
        let (service, status) = (self.pick(&["", "a", "b"]), self.pick(&["passing", "critical"]));
        json!({"Node": node, "CheckID": self.pick(&NAMES), "ServiceID": service, "Status": status})
    }

    fn operation(&mut self, node: &str) -> Value {
        let verb = self.pick(&["set", "set", "delete"]);
        match self.below(5) {
            0 => json!({"Node": {"Verb": verb, "Node": {"Node": node, "Address": self.pick(&NAMES)}}}),
            1 => json!({"Service": {"Verb": verb, "Node": node, "Service": self.service()}}),
            2 => json!({"Check": {"Verb": verb, "Check": self.check(node)}}),
            _ => json!({"KV": self.kv()}),
        }
    }

    fn command(&mut self) -> Command {
        use serde_json::from_value;
        let node = self.pick(&NAMES);
        // The same ID under another name renames a node.
        let id = self.pick(&["", "", "", "11111111-2222-3333-4444-555555555555"]);
        let mut request = json!({"Node": node, "ID": id, "Address": self.pick(&["1", "1", "2"])});
        match self.below(8) {
            0 | 1 => return Command::Kvs(from_value(self.kv()).unwrap()),
            2 => {
                let ops: Vec<_> = (0..4).map(|_| self.operation(node)).collect();
                return Command::Txn(from_value(json!({"Ops": ops})).unwrap());
            }
            3 => {
                request[self.pick(&["ServiceID", "CheckID", "Node"])] = self.pick(&NAMES).into();
                return Command::Deregister(from_value(request).unwrap());
            }
            4 | 5 => request["Service"] = self.service(),
            _ => request["Check"] = self.check(node),
        }
        Command::Register(from_value(request).unwrap())
    }

    fn selector(&mut self) -> (Kind, &'static str) {
        match self.pick(&[Kind::Key, Kind::Prefix, Kind::Service, Kind::Check, Kind::ServiceChecks, Kind::NodeChecks]) {
            Kind::Key => (Kind::Key, self.pick(&["a/a", "a/b", "b/a"])),
            Kind::Prefix => (Kind::Prefix, self.pick(&["", "a", "a/", "a/a", "a/b/", "aa", "b"])),
            kind => (kind, self.pick(&["A", "b", "c", "*"])),
        }
    }
}

/// May read everything that does not have this name.
struct Except(&'static str);

impl Authorizer for Except {
    fn allows(&self, need: Need<'_>) -> bool {
        match need.resource {
            Resource::Key(key) => key != self.0.as_bytes(),
            Resource::Node(name) | Resource::Service(name) => name != self.0,
            _ => false,
        }
    }

    fn accessor(&self) -> Option<&str> {
        None
    }
}

fn identity(change: &Change) -> String {
    let is_check = matches!(change, Change::Check(_) | Change::CheckDeleted(_));
    format!("{:?} {is_check} {} {}", change.key(), change.names().node, change.names().id)
}

fn expected(state: &State, selectors: &[(Kind, &str)], may: &Except) -> BTreeMap<String, Change> {
    fn answer<Q: Query>(query: &Q, state: &State, may: &Except) -> Q::Answer {
        execute(query, state, &mut ReadSet::default(), may).unwrap().answer
    }
    let mut records: Vec<_> = answer(&KvList(KeyQuery::default()), state, may).into_iter().map(Change::Key).collect();
    for name in NAMES {
        let query = HealthServiceNodes(ServiceQuery { service_name: name.into(), ..ServiceQuery::default() });
        records.extend(answer(&query, state, may).into_iter().map(Arc::new).map(Change::Instance));
    }
    let query = ChecksInState(StateQuery { state: "any".into(), ..StateQuery::default() });
    records.extend(answer(&query, state, may).into_iter().map(Change::Check));
    let selects = |(kind, wanted): (Kind, &str), record: &Change| {
        let is = |name: &str| !name.is_empty() && (wanted == "*" || wanted.eq_ignore_ascii_case(name));
        match (kind, record) {
            (Kind::Key, Change::Key(entry)) => *entry.key == *wanted.as_bytes(),
            (Kind::Prefix, Change::Key(entry)) => entry.key.starts_with(wanted.as_bytes()),
            (Kind::Service, Change::Instance(row)) => is(&row.service.service),
            (Kind::Check, Change::Check(check)) => is(&check.check_id),
            (Kind::ServiceChecks, Change::Check(check)) => is(&check.service_name),
            (Kind::NodeChecks, Change::Check(check)) => is(&check.node),
            _ => false,
        }
    };
    records.retain(|record| selectors.iter().any(|selector| selects(*selector, record)));
    records.into_iter().map(|record| (identity(&record), record)).collect()
}

fn connect(selection: &Selection, last: Option<EventId>) -> (Numbering, Reader) {
    let (numbering, cursor) = Numbering::new(selection, last.map(|id| EventId::parse(&id.to_string()).unwrap()));
    (numbering, Reader::new(cursor))
}

/// Runs one client against a changing state, and returns the reasons of its resets.
fn simulate(seed: u64) -> Vec<Reset> {
    let mut dice = Dice(seed);
    let selectors: Vec<_> = (0..=dice.below(8)).map(|_| dice.selector()).collect();
    let mut selection = Selection::default();
    selectors.iter().for_each(|(kind, name)| selection.add(*kind, name.as_bytes()));
    let (mut state, mut states) = (State::default(), vec![State::default()]);
    let (mut history, mut published) = (History::default(), History::default());
    let bytes_max = dice.pick(&[20 << 10, 1 << 30]);
    let (mut may, mut scope) = (Except("nothing"), 0);
    let (mut records, mut last, mut resets) = (BTreeMap::new(), None::<EventId>, Vec::new());
    // The visible changes that the client has yet to receive.
    let mut owed = Vec::new();
    let (mut numbering, mut reader) = connect(&selection, last);
    for _ in 0..400 {
        let index = Index(state.applied().0 + 1);
        match dice.below(200) {
            0 => (may, scope) = (Except(dice.pick(&NAMES)), scope + 1),
            1 => {
                state = states[dice.below(states.len())].clone();
                state.restored_at(index, state.level());
                states.push(state.clone());
                (history, published) = (History::starting_at(index), History::starting_at(index));
            }
            2..100 => {
                let applied = state.apply(index, dice.command());
                states.push(state.clone());
                let changes = state.changes(&applied);
                let visible = changes.iter().filter(|change| selection.matches(change) && change.is_readable(&may));
                owed.extend(visible.map(|change| (index, change.clone())));
                if history.push(Commit { index, changes: changes.into() }, bytes_max) {
                    published = history.clone();
                }
            }
            _ => {
                let batch = reader.read(
                    &selection,
                    &Source { state: &state, history: &published, may: &may, scope, readable_since: Index(0) },
                );
                let batch: Batch = wire::msgpack::from_slice(&wire::msgpack::to_vec(&batch.unwrap()).unwrap()).unwrap();
                let (is_state, mut events) = (batch.is_state, numbering.events(batch));
                let is_cut = dice.below(6) == 0;
                if is_cut {
                    events.truncate(dice.below(events.len() + 1));
                }
                for (id, event) in events {
                    last = Some(id);
                    match event {
                        Event::Reset(reason) => {
                            records.clear();
                            resets.push(reason);
                        }
                        Event::Synced if is_state => owed.retain(|(index, _)| *index > id.index()),
                        Event::Synced => {}
                        Event::Change(change) => {
                            let old = records.remove(&identity(&change));
                            if is_state {
                                assert_eq!(old, None, "seed {seed}: a record was sent twice");
                            } else {
                                assert_eq!(owed.remove(0), (id.index(), change.clone()), "seed {seed}");
                            }
                            records.extend((!change.is_deletion()).then(|| (identity(&change), change)));
                        }
                    }
                }
                if is_cut {
                    (numbering, reader) = connect(&selection, last);
                } else if let Some(id) = numbering.position() {
                    assert_eq!(records, expected(&states[id.index().0 as usize], &selectors, &may), "seed {seed}");
                }
            }
        }
    }
    assert!(bytes_max < 1 << 30 || !resets.contains(&Reset::History), "seed {seed}: a needless reset");
    resets
}

#[test]
fn replaying_events_gives_the_state_wherever_the_connection_breaks() {
    let resets: Vec<Reset> = (0..150).flat_map(simulate).collect();
    for reason in [Reset::Incomplete, Reset::Scope, Reset::Restore, Reset::History] {
        assert!(resets.contains(&reason), "no seed has covered {reason:?}");
    }
}

#[test]
fn the_history_drops_its_oldest_commits_and_says_so() {
    let change = Change::KeyDeleted("a".into());
    let mut history = History::default();
    for index in 1..=20_000 {
        history.push(Commit { index: Index(index), changes: [change.clone()].into() }, 10_000 * change.bytes());
    }
    let count = |after, until| history.between(Index(after), Index(until)).map(Iterator::count);
    assert_eq!(count(9_999, 20_000), None);
    assert_eq!(count(11_000, 19_000), Some(8_000));
    assert_eq!(count(20_000, 20_000), Some(0));
}

#[test]
fn malformed_ids_are_refused() {
    for text in ["", "x", "-1", "1-", "1.2", "1.s", "1.s2-3", "1-2-3", "99999999999999999999"] {
        assert_eq!(EventId::parse(text), None, "{text}");
    }
}

/// A server's state and history.
#[derive(Clone, Default)]
struct Log(State, History);

impl Log {
    fn write(&mut self, command: Command) -> &mut Self {
        let index = Index(self.0.applied().0 + 1);
        let applied = self.0.apply(index, command);
        assert!(!matches!(applied.outcome, crate::Outcome::Failed(_)), "{:?}", applied.outcome);
        self.1.push(Commit { index, changes: self.0.changes(&applied).into() }, 2 << 20);
        self
    }

    fn set(&mut self, key: &str) -> &mut Self {
        self.write(Command::Kvs(serde_json::from_value(json!({"Op": "set", "DirEnt": {"Key": key}})).unwrap()))
    }

    fn register(&mut self, mut request: Value) -> &mut Self {
        (request["Node"], request["Address"]) = ("n".into(), "1".into());
        self.write(Command::Register(serde_json::from_value(request).unwrap()))
    }

    fn elect(&mut self, epoch: u64) -> &mut Self {
        self.0.advance(Index(self.0.applied().0 + 1));
        self.1.note_epoch(self.0.applied(), Epoch(epoch));
        self
    }

    /// Follows all keys. Returns the reset, if there is one, and the last ID.
    fn resume(&self, last: Option<EventId>, readable_since: u64) -> (Option<Reset>, Option<EventId>) {
        let mut selection = Selection::default();
        selection.add(Kind::Prefix, b"");
        let (mut numbering, mut reader) = connect(&selection, last);
        let (may, readable_since) = (Except("nothing"), Index(readable_since));
        let batch = reader
            .read(&selection, &Source { state: &self.0, history: &self.1, may: &may, scope: 9, readable_since })
            .unwrap();
        (batch.reset, numbering.events(batch).pop().map(|(id, _)| id))
    }
}

#[test]
fn a_position_counts_only_as_far_as_two_logs_agree() {
    let mut original = Log::default();
    let (_, before_copy) = original.elect(1).set("a").resume(None, 0);
    let mut copy = original.clone();
    // The copy's writer must not share chunks with the original.
    copy.1 = History::starting_at(copy.0.applied());
    copy.1.note_epoch(copy.0.applied(), Epoch(1));
    let (_, after_copy) = original.set("b").resume(before_copy, 0);
    let (reset, after_election) = original.elect(2).set("c").resume(after_copy, 0);
    assert_eq!(reset, None);
    copy.elect(3).set("x").set("y").set("z");
    assert_eq!(copy.resume(before_copy, 0).0, None);
    assert_eq!(copy.resume(after_copy, 0).0, Some(Reset::Scope));
    assert_eq!(copy.resume(after_election, 0).0, Some(Reset::Scope));
}

#[test]
fn changes_from_before_the_permissions_cause_a_reset() {
    let mut log = Log::default();
    let (_, last) = log.elect(1).resume(None, 0);
    log.elect(2).set("a");
    assert_eq!(log.resume(last, 3).0, None, "no change is that old");
    assert_eq!(log.resume(last, 4).0, Some(Reset::Scope));
}

#[test]
fn the_history_counts_every_field_of_a_record() {
    let large = |round: usize| round.to_string().repeat(400_000);
    let requests: [&dyn Fn(usize) -> Value; 3] = [
        &|round| json!({"Check": {"Node": "n", "CheckID": "c", "Definition": {"Header": {"a": [large(round)]}}}}),
        &|round| json!({"Service": {"ID": "s", "Service": "s", "TaggedAddresses": {"a": {"Address": large(round)}}}}),
        &|round| json!({"Service": {"ID": "s", "Service": "s"}, "Locality": {"Region": large(round)}}),
    ];
    for request in requests {
        let mut log = Log::default();
        for round in 0..10 {
            log.register(request(round));
        }
        assert!(log.1.between(Index(0), log.0.applied()).is_none(), "{:.60}", request(0).to_string());
    }
}

#[test]
fn the_history_counts_the_checks_of_a_node_once() {
    let mut log = Log::default();
    for service in 0..200 {
        log.register(json!({"Service": {"ID": service.to_string(), "Service": "s"}}));
    }
    for check in 0..10 {
        log.register(json!({"Check": {"Node": "n", "CheckID": check.to_string(), "Output": "x".repeat(4000)}}));
    }
    assert!(log.1.between(Index(0), log.0.applied()).is_some());
}
