//! Several replicas that are connected by a network in memory; time is virtual.

mod feature_level;
mod left_out;
mod reaction;
mod repair;
mod repair_steps;
mod replication;
mod restore;
mod sides;
mod store;
mod undecided;
mod unreadable;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use raft::eraftpb::{Entry, Message, MessageType};
use state::kv::{Entry as KvEntry, KvsRequest, Octets, Op};
use state::{Command, Limits, State};

use crate::founding::Promise;
use crate::{
    Change, Configuration, Error, LogStore, MemoryLog, Moment, NoProbe, Outbox, Outgoing, Peer, ProposalId,
    RaftMessage, Replica, Role, Settings, Timing, Turn, codec, message, number_of,
};

const MILLISECOND: i64 = 1_000_000;

type Wire = Arc<Mutex<VecDeque<Sent>>>;
/// A message with its receiver, and the state of a snapshot.
type Sent = (u64, RaftMessage, Option<State>);

struct TestOutbox(Wire);

impl Outbox for TestOutbox {
    fn send(&mut self, outgoing: Outgoing) {
        // Encode and decode it, as on a real network.
        let mut bytes = Vec::new();
        assert!(message::encode(&outgoing.parcel, &mut bytes));
        let parcel = message::decode(&bytes).expect("what is written is read");
        assert_eq!(parcel, outgoing.parcel);
        self.0.lock().unwrap().push_back((outgoing.number, parcel, outgoing.state));
    }
}

struct Pool {
    now: Moment,
    wire: Wire,
    replicas: BTreeMap<u64, Replica>,
    cut: BTreeSet<u64>,
    /// These receive nothing, but others receive what they send.
    deaf: BTreeSet<u64>,
    turns: BTreeMap<u64, Vec<Turn>>,
    timing: Timing,
    /// Heartbeats name no tick.
    is_older: bool,
    delay_ms: i64,
    /// The messages that are under way, each with the time of its arrival.
    delayed: VecDeque<(Moment, Sent)>,
}

fn founding(ids: &[&str]) -> Configuration {
    Configuration::founding(7, ids.iter().map(|id| ((*id).to_owned(), format!("{id}:8300"))))
}

fn promise(cluster: u64, attempt: u64) -> Promise {
    Promise { cluster, attempt }
}

fn set(key: &str) -> Vec<u8> {
    let dir_ent = KvEntry { key: key.into(), value: Octets::copied(b"value"), ..KvEntry::default() };
    codec::encode(&Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() })).unwrap()
}

impl Pool {
    fn new(ids: &[&str]) -> Self {
        Pool::timed(ids, Timing::of_multiplier(1))
    }

    fn timed(ids: &[&str], timing: Timing) -> Self {
        let mut pool = Pool {
            now: Moment(1),
            wire: Wire::default(),
            replicas: BTreeMap::new(),
            cut: BTreeSet::new(),
            deaf: BTreeSet::new(),
            turns: BTreeMap::new(),
            timing,
            is_older: false,
            delay_ms: 0,
            delayed: VecDeque::new(),
        };
        for id in ids {
            pool.add(id, Some(founding(ids)));
        }
        pool
    }

    fn add(&mut self, id: &str, founding: Option<Configuration>) {
        self.add_on(id, founding, Box::new(MemoryLog::default()));
    }

    fn add_on(&mut self, id: &str, founding: Option<Configuration>, store: Box<dyn LogStore>) {
        let settings = Settings {
            id: id.to_owned(),
            address: format!("{id}:8300"),
            limits: Limits::default(),
            timing: self.timing,
            seed: 3,
            founding,
            asks_first: false,
        };
        let post = Box::new(TestOutbox(Arc::clone(&self.wire)));
        let (replica, _) = Replica::open(store, settings, self.now, Box::new(NoProbe), post).unwrap();
        self.replicas.insert(number_of(id), replica);
    }

    fn replica(&mut self, id: &str) -> &mut Replica {
        self.replicas.get_mut(&number_of(id)).unwrap()
    }

    fn pass(&mut self, milliseconds: i64) {
        for _ in 0..milliseconds / 5 {
            self.now = self.now.after_ns(5 * MILLISECOND);
            for (number, replica) in &mut self.replicas {
                self.turns.entry(*number).or_default().push(replica.turn(self.now).unwrap());
            }
            // Answers arrive in the next step.
            let said = std::mem::take(&mut *self.wire.lock().unwrap());
            let arrival = self.now.after_ns(self.delay_ms * MILLISECOND);
            self.delayed.extend(said.into_iter().map(|sent| (arrival, sent)));
            while let Some((_, (to, mut parcel, state))) = self.delayed.pop_front_if(|(at, _)| *at <= self.now) {
                if self.is_older {
                    parcel.message.request_snapshot = parcel.message.request_snapshot.min(1);
                }
                let from = parcel.message.from;
                let is_snapshot = state.is_some();
                let is_cut = self.cut.contains(&to) || self.cut.contains(&from) || self.deaf.contains(&to);
                let arrives = !is_cut && self.replicas.contains_key(&to);
                if arrives {
                    self.replicas.get_mut(&to).unwrap().step(parcel, state, self.now).unwrap();
                }
                if is_snapshot && let Some(sender) = self.replicas.get_mut(&from) {
                    sender.snapshot_sent(to, arrives);
                }
            }
        }
    }

    fn leaders(&self) -> Vec<u64> {
        self.replicas.iter().filter(|(_, replica)| replica.is_leader()).map(|(number, _)| *number).collect()
    }

    fn leader(&mut self) -> &mut Replica {
        let leaders = self.leaders();
        let [leader] = leaders[..] else { panic!("{leaders:?}") };
        self.replicas.get_mut(&leader).unwrap()
    }

    fn agree(&self) -> bool {
        let mut states = self.replicas.values().map(Replica::state);
        let Some(first) = states.next() else { return true };
        states.all(|state| state.applied() == first.applied() && state.records().eq(first.records()))
    }

    fn answers(&self, number: u64) -> Vec<(u64, bool)> {
        let turns = self.turns.get(&number).into_iter().flatten();
        turns.flat_map(|turn| &turn.answers).map(|(id, answer)| (id.0, answer.is_ok())).collect()
    }
}

#[test]
fn three_servers_agree_on_one_leader() {
    let mut pool = Pool::new(&["a", "b", "c"]);
    pool.pass(3000);
    let leader = pool.leaders();
    assert_eq!(leader.len(), 1);
    pool.leader().propose(ProposalId(1), set("k")).unwrap();
    pool.pass(200);
    assert_eq!(pool.answers(leader[0]), [(1, true)]);
    assert!(pool.agree());
    let now = pool.now;
    for replica in pool.replicas.values() {
        assert_eq!(replica.leader().map(|peer| number_of(&peer.id)), Some(leader[0]));
        assert_eq!(replica.lease().holds(now), replica.is_leader());
    }
    let follower = pool.replicas.values_mut().find(|replica| !replica.is_leader()).unwrap();
    assert_eq!(follower.propose(ProposalId(2), set("k")), Err(Error::NotLeader));
    assert_eq!(follower.confirm(ProposalId(2)), Err(Error::NotLeader));
}

#[test]
fn new_leader_rejects_proposals_until_it_has_caught_up() {
    let mut pool = Pool::new(&["a", "b", "c"]);
    let elected = loop {
        pool.pass(5);
        if let Some(elected) = pool.replicas.values_mut().find(|replica| replica.role() == Role::Leader) {
            break elected;
        }
    };
    assert!(!elected.is_leader());
    assert_eq!(elected.propose(ProposalId(1), set("k")), Err(Error::NotLeader));
    pool.pass(100);
    pool.leader().propose(ProposalId(2), set("k")).unwrap();
}

#[test]
fn a_leader_that_is_cut_off_gives_up_before_another_one_leads() {
    let mut pool = Pool::new(&["a", "b", "c"]);
    pool.pass(3000);
    let [old] = pool.leaders()[..] else { panic!("no leader") };
    pool.cut.insert(old);
    pool.replicas.get_mut(&old).unwrap().propose(ProposalId(1), set("lost")).unwrap();
    pool.replicas.get_mut(&old).unwrap().confirm(ProposalId(2)).unwrap();
    for _ in 0..400 {
        pool.pass(5);
        let holders = pool.replicas.values().filter(|replica| replica.lease().holds(pool.now)).count();
        assert!(holders <= 1);
    }
    let leaders = pool.leaders();
    assert!(leaders.len() == 1 && leaders[0] != old, "{leaders:?}");
    pool.pass(1500);
    assert_eq!(pool.answers(old), [(2, false), (1, false)]);
    pool.leader().propose(ProposalId(3), set("kept")).unwrap();
    pool.pass(200);
    assert!(!pool.agree());
    pool.cut.clear();
    pool.pass(1000);
    assert!(pool.agree());
    assert_eq!(pool.leaders(), leaders, "a returning server causes no election");
}

#[test]
fn new_server_is_added_catches_up_and_votes() {
    let mut pool = Pool::new(&["a"]);
    pool.pass(50);
    for at in 0..50 {
        pool.leader().propose(ProposalId(at), set(&format!("k{at}"))).unwrap();
        pool.pass(5);
    }
    for (at, id) in ["b", "c"].into_iter().enumerate() {
        pool.add(id, None);
        let peer = |voter| Change::Put(Peer { id: id.to_owned(), address: format!("{id}:8300"), voter });
        pool.pass(500);
        pool.leader().change(ProposalId(100 + at as u64), &peer(false)).unwrap();
        pool.pass(1000);
        assert!(pool.agree());
        pool.leader().change(ProposalId(200 + at as u64), &peer(true)).unwrap();
        pool.pass(1000);
        // It catches up from the log or from a snapshot.
        let snapshot = pool.leader().snapshot_meta();
        pool.leader().snapshot_taken(snapshot, 0).unwrap();
    }
    assert_eq!(pool.replica("c").configuration().voters(), 3);
    assert_eq!(pool.replica("b").configuration().cluster, 7);
    let now = pool.now;
    let (_, answered) = pool.leader().progress("b", now).unwrap();
    assert!(answered.is_some_and(|at| at.after_ns(500 * MILLISECOND) > now));
    pool.cut.insert(number_of("a"));
    pool.pass(3000);
    assert!(pool.leaders().iter().any(|leader| *leader != number_of("a")));
    pool.cut.clear();
    pool.pass(1000);
    // And the first one leaves.
    pool.leader().change(ProposalId(300), &Change::Remove("a".to_owned())).unwrap();
    pool.pass(1000);
    assert_eq!(pool.leader().configuration().voters(), 2);
}

#[test]
fn leadership_is_handed_over_and_the_lease_with_it() {
    let mut pool = Pool::new(&["a", "b", "c"]);
    pool.pass(3000);
    let old = pool.leaders();
    let heir = pool.leader().heir().unwrap().id.clone();
    assert!(pool.leader().hand_over("nobody").is_err());
    pool.leader().hand_over(&heir).unwrap();
    let now = pool.now;
    assert!(pool.replicas.values().all(|replica| !replica.lease().holds(now)));
    pool.pass(500);
    assert_eq!(pool.leaders(), [number_of(&heir)]);
    assert_ne!(pool.leaders(), old);
    let now = pool.now;
    assert!(pool.leader().lease().holds(now));
}

#[test]
fn one_change_at_a_time_and_the_last_voter_stays() {
    let mut pool = Pool::new(&["a"]);
    pool.pass(50);
    let refused = pool.leader().change(ProposalId(1), &Change::Remove("a".to_owned()));
    assert!(matches!(refused, Err(Error::NoChange(_))));
    let refused = pool.leader().change(ProposalId(1), &Change::Remove("b".to_owned()));
    assert_eq!(refused, Err(Error::NoChange("id \"b\" was not found in the Raft configuration".to_owned())));
    for id in ["b", "c"] {
        let peer = Peer { id: id.to_owned(), address: String::new(), voter: false };
        let asked = pool.leader().change(ProposalId(2), &Change::Put(peer));
        assert_eq!(asked.is_ok(), id == "b");
    }
}

#[test]
fn bootstrap_needs_promises_from_all_servers() {
    let mut pool = Pool::new(&[]);
    for id in ["a", "b", "c", "d"] {
        pool.add(id, None);
    }
    pool.pass(3000);
    assert!(pool.leaders().is_empty());
    for id in ["a", "b", "c"] {
        pool.replica(id).promise(promise(7, 2)).unwrap();
        pool.replica(id).promise(promise(7, 2)).unwrap();
        assert!(pool.replica(id).promise(promise(8, 3)).is_err(), "one promise at a time");
    }
    let now = pool.now;
    let foreign = Configuration { cluster: 8, ..founding(&["c", "d"]) };
    assert!(pool.replica("c").found(&foreign, now).is_err());
    pool.replica("b").found(&founding(&["a", "b", "c"]), now).unwrap();
    pool.pass(500);
    assert_eq!(pool.leaders(), [number_of("b")], "the others take part without having been told");
    pool.leader().propose(ProposalId(1), set("k")).unwrap();
    pool.pass(200);
    for id in ["a", "c"] {
        assert_eq!(pool.replica(id).configuration().voters(), 3);
        assert!(pool.replica(id).release(promise(7, 2)).is_ok());
        assert_eq!(pool.replica(id).configuration().cluster, 7, "what is founded stays");
    }
    assert_eq!(pool.replica("d").configuration().cluster, 0);
}

#[test]
fn server_that_missed_the_founder_votes_for_the_next_leader() {
    let mut pool = Pool::new(&[]);
    for id in ["a", "b", "c", "d"] {
        pool.add(id, None);
    }
    for id in ["a", "b", "c"] {
        pool.replica(id).promise(promise(7, 1)).unwrap();
    }
    pool.cut.insert(number_of("c"));
    let now = pool.now;
    pool.replica("a").found(&founding(&["a", "b", "c"]), now).unwrap();
    pool.pass(500);
    for (at, voter) in [false, true].into_iter().enumerate() {
        let peer = Peer { id: "d".to_owned(), address: "d:8300".to_owned(), voter };
        pool.leader().change(ProposalId(at as u64), &Change::Put(peer)).unwrap();
        pool.pass(1000);
    }
    // Three of four are needed, and one of the three has heard nothing yet.
    pool.cut = [number_of("a")].into();
    pool.pass(4000);
    assert!(pool.leaders().iter().any(|leader| *leader != number_of("a")));
}

#[test]
fn late_messages_from_an_earlier_attempt_are_ignored() {
    let mut pool = Pool::new(&[]);
    pool.add("a", None);
    let cluster = |pool: &mut Pool| pool.replica("a").configuration().cluster;
    pool.replica("a").promise(promise(7, 1)).unwrap();
    pool.replica("a").promise(promise(7, 2)).unwrap();
    pool.replica("a").release(promise(7, 1)).unwrap();
    assert_eq!(cluster(&mut pool), 7, "the promise of the second attempt stands");
    pool.replica("a").release(promise(7, 2)).unwrap();
    assert_eq!(cluster(&mut pool), 0);
    assert!(pool.replica("a").promise(promise(7, 2)).is_err(), "it was given back already");
    pool.replica("a").promise(promise(8, 3)).unwrap();
}

#[test]
fn an_archive_is_restored_by_all_servers_at_the_same_entry() {
    let mut pool = Pool::new(&["a", "b", "c"]);
    pool.pass(3000);
    pool.leader().propose(ProposalId(1), set("gone")).unwrap();
    pool.pass(200);
    // An archive with a much higher index. Its data is incompressible, so that it needs several pieces.
    let mut archived = State::new(Limits::default());
    let noise: Vec<u8> =
        (0..500_000_u64).flat_map(|at| (at.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32).to_le_bytes()).collect();
    let dir_ent = KvEntry { key: "kept".into(), value: Octets::copied(&noise), ..KvEntry::default() };
    let set_kept = Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() });
    archived.apply(state::Index(5000), set_kept);
    let mut body = Vec::new();
    codec::write_state(&archived, &mut body).unwrap();
    let meta = wire::archive::SnapshotMeta::new(5000, 3, 1, wire::archive::Configuration { servers: Vec::new() }, 1);
    let mut archive = Vec::new();
    wire::archive::write(&mut archive, &meta.with_size(body.len() as u64), &body[..], 1).unwrap();
    let pieces: Vec<_> = crate::restore::entries(9, &archive).collect();
    assert!(pieces.len() > 1);
    // An incomplete restore is dropped when its term ends.
    let half = crate::restore::entries(8, &noise).next().unwrap();
    pool.leader().propose(ProposalId(2), half).unwrap();
    pool.pass(200);
    assert!(pool.leader().is_restoring());
    let heir = pool.leader().heir().unwrap().id.clone();
    pool.leader().hand_over(&heir).unwrap();
    pool.pass(1000);
    assert!(pool.replicas.values().all(|replica| !replica.is_restoring()));
    for (at, piece) in pieces.into_iter().enumerate() {
        pool.leader().propose(ProposalId(10 + at as u64), piece).unwrap();
        pool.pass(50);
    }
    pool.leader().propose(ProposalId(100), set("after")).unwrap();
    pool.pass(500);
    assert!(pool.agree());
    let state = pool.leader().state().clone();
    assert!(state.applied() > state::Index(5000), "{:?}", state.applied());
    let keys = state.records().filter(|record| matches!(record, state::snapshot::Record::Kv(_)));
    assert_eq!(keys.count(), 2, "one of the archive, one since");
    // A snapshot of the restored state has the same indexes.
    let meta = pool.leader().snapshot_meta();
    assert!(meta.index < 5000);
    pool.leader().snapshot_taken(meta, 0).unwrap();
    pool.add("d", None);
    let peer = Peer { id: "d".to_owned(), address: "d:8300".to_owned(), voter: false };
    pool.leader().change(ProposalId(101), &Change::Put(peer)).unwrap();
    pool.pass(1000);
    assert!(pool.agree());
}

#[test]
fn an_append_that_a_snapshot_has_overtaken_contradicts_nothing() {
    let mut pool = Pool::new(&["a", "b", "c"]);
    let now = pool.now;
    let configuration = founding(&["a", "b", "c"]);
    let message = |kind: MessageType| {
        let mut message =
            Message { to: number_of("b"), from: number_of("a"), term: 2, commit: 3, ..Message::default() };
        message.set_msg_type(kind);
        message
    };
    let append = |index: u64, last: u64| {
        let entries = (index + 1..=last).map(|index| Entry { index, term: 2, ..Entry::default() });
        let mut append = Message { index, log_term: index.min(2), ..message(MessageType::MsgAppend) };
        append.set_entries(entries.collect::<Vec<_>>().into());
        RaftMessage { cluster: 7, message: append, configuration: None, history: None }
    };
    let replica = pool.replica("b");
    replica.step(append(0, 3), None, now).unwrap();
    replica.turn(now).unwrap();
    let mut snapshot = message(MessageType::MsgSnapshot);
    let meta = snapshot.mut_snapshot().mut_metadata();
    (meta.index, meta.term) = (10, 2);
    meta.set_conf_state(configuration.conf_state());
    let snapshot = RaftMessage { cluster: 7, message: snapshot, configuration: Some(configuration), history: None };
    // Both wait for the same turn; the append was sent first.
    replica.step(snapshot, Some(State::default()), now).unwrap();
    replica.step(append(3, 5), None, now).unwrap();
    replica.turn(now).unwrap();
    assert_eq!(replica.stats().applied_index, 10);
}

#[test]
fn removed_leader_steps_down() {
    let mut pool = Pool::new(&["a", "b", "c"]);
    pool.pass(3000);
    let old = pool.leaders();
    let id = pool.leader().leader().unwrap().id.clone();
    pool.leader().change(ProposalId(1), &Change::Remove(id)).unwrap();
    for at in 0..20 {
        // Even if proposals are in flight.
        let _ = pool.replicas.get_mut(&old[0]).unwrap().propose(ProposalId(10 + at), set("k"));
        pool.pass(5);
    }
    pool.pass(3000);
    assert!(!pool.leaders().contains(&old[0]));
    assert_eq!(pool.leader().configuration().voters(), 2);
}

/// The leader and its term.
fn reign(pool: &mut Pool) -> (u64, u64) {
    (pool.leaders()[0], pool.leader().stats().term)
}

#[test]
fn flapping_or_one_way_link_does_not_depose_the_leader() {
    let mut pool = Pool::new(&["a", "b", "c"]);
    pool.pass(3000);
    let before = reign(&mut pool);
    let other = *pool.replicas.keys().find(|number| **number != before.0).unwrap();
    // Others receive its messages and it receives none, so it keeps trying to become the leader.
    pool.deaf.insert(other);
    pool.pass(10_000);
    assert_eq!(reign(&mut pool), before);
    pool.deaf.clear();
    pool.pass(1000);
    for _ in 0..8 {
        pool.cut.insert(other);
        pool.pass(2000);
        pool.cut.clear();
        pool.pass(300);
        assert_eq!(reign(&mut pool), before);
    }
}

#[test]
fn servers_without_a_vote_begin_no_election() {
    let mut pool = Pool::new(&["a", "b", "c"]);
    pool.pass(3000);
    pool.add("d", None);
    let learner = Peer { id: "d".to_owned(), address: "d:8300".to_owned(), voter: false };
    pool.leader().change(ProposalId(1), &Change::Put(learner)).unwrap();
    pool.pass(1000);
    let before = reign(&mut pool);
    // A learner, and a server that was removed and does not know it.
    let removed = ["a", "b", "c"].into_iter().find(|id| number_of(id) != before.0).unwrap();
    pool.cut.extend([number_of("d"), number_of(removed)]);
    pool.pass(200);
    pool.leader().change(ProposalId(2), &Change::Remove(removed.to_owned())).unwrap();
    pool.pass(10_000);
    assert_eq!(pool.replica("d").role(), Role::Follower);
    pool.cut.clear();
    pool.pass(5000);
    assert_eq!(reign(&mut pool), before);
    assert_eq!(pool.leader().configuration().peer(removed), None);
}
