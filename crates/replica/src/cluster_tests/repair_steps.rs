//! The steps of a repair, one message at a time.

use raft::eraftpb::{Entry, Message, MessageType};

use super::repair::{THREE, is_waiting};
use super::store::Store;
use super::{Pool, founding};
use crate::notes::{FollowerNote, LeaderNote, vouch};
use crate::{
    Change, Error, LogStore, NoProbe, ProposalId, RaftMessage, RepairStep, Replica, Settings, Unconnected, number_of,
};

const TERM: u64 = 5;

/// The voter `a` has lost its data. Its peers are silent.
fn damaged() -> (Pool, Store) {
    let mut store = Store::default();
    store.set_configuration(founding(&THREE).encode()).unwrap();
    store.set_loss(Some("damaged")).unwrap();

    let mut pool = Pool::new(&[]);
    pool.add_on("a", None, Box::new(store.clone()));
    (pool, store)
}

/// Gives `a` a message from `b`. Returns the kinds of its answers.
fn deliver(pool: &mut Pool, kind: MessageType, fill: impl FnOnce(&mut Message)) -> Vec<MessageType> {
    let mut message = Message { from: number_of("b"), to: number_of("a"), term: TERM, ..Message::default() };
    message.set_msg_type(kind);
    fill(&mut message);

    let parcel = RaftMessage { cluster: 7, message, configuration: Some(founding(&THREE)), history: None };
    let now = pool.now;
    pool.replica("a").step(parcel, None, now).unwrap();
    pool.replica("a").turn(now).unwrap();
    pool.wire.lock().unwrap().drain(..).map(|(_, parcel, _)| parcel.message.get_msg_type()).collect()
}

#[track_caller]
fn assert_repaired_at(pool: &mut Pool, store: &Store, barrier: u64) {
    for index in 1..=barrier {
        assert!(
            matches!(pool.replica("a").repair(), Some(RepairStep::Copying(_))) && store.loss().is_some(),
            "{index}"
        );

        deliver(pool, MessageType::MsgAppend, |append| {
            append.index = index - 1;
            append.log_term = if index == 1 { 0 } else { TERM };
            append.set_entries(vec![Entry { index, term: TERM, ..Entry::default() }].into());
        });
    }
    assert_eq!((pool.replica("a").repair(), store.loss()), (None, None));
}

#[test]
fn under_an_older_leader_a_repair_ends_at_its_commit_index() {
    let (mut pool, store) = damaged();
    assert!(pool.replica("a").awaits_repair());

    deliver(&mut pool, MessageType::MsgHeartbeat, |heartbeat| heartbeat.commit = 3);
    assert_repaired_at(&mut pool, &store, 3);
}

#[test]
fn under_a_sponsor_a_repair_ends_after_the_sponsors_log() {
    let (mut pool, store) = damaged();
    let answers = deliver(&mut pool, MessageType::MsgRequestVote, |request| {
        request.index = 3;
        vouch(request);
    });

    assert_eq!(answers, [MessageType::MsgRequestVoteResponse]);
    assert_repaired_at(&mut pool, &store, 4);
}

#[test]
fn copying_server_answers_no_candidate_that_does_not_vouch() {
    let (mut pool, _) = damaged();
    deliver(&mut pool, MessageType::MsgHeartbeat, |heartbeat| heartbeat.commit = 3);
    pool.pass(5000);

    assert_eq!(deliver(&mut pool, MessageType::MsgRequestVote, |request| request.term += 1), []);
}

#[test]
fn waiting_server_calls_its_peers_and_reads_its_files_again() {
    let (mut pool, mut store) = damaged();
    let mut has_called = false;
    for _ in 0..100 {
        pool.now = pool.now.after_ns(100_000_000);
        let now = pool.now;
        pool.replica("a").turn(now).unwrap();
        has_called |= pool.wire.lock().unwrap().iter().any(|(to, ..)| *to == number_of("b"));
    }
    assert!(has_called && is_waiting(pool.replica("a")));

    store.set_loss(None).unwrap();
    pool.pass(10_000);
    assert_eq!(pool.replica("a").repair(), None);
}

#[test]
fn damaged_server_without_other_voters_refuses_to_start() {
    let (mut pool, _) = damaged();
    let alone = founding(&["a"]);

    for (stored, founding) in [(Some(alone.clone()), None), (None, Some(alone))] {
        let mut store = Store::default();
        stored.into_iter().for_each(|known| store.set_configuration(known.encode()).unwrap());
        store.set_loss(Some("damaged")).unwrap();

        let settings = Settings { founding, ..pool.replica("a").settings.clone() };
        let opened = Replica::open(Box::new(store), settings, pool.now, Box::new(NoProbe), Box::new(Unconnected));
        assert!(matches!(opened, Err(Error::Fatal(text)) if text.contains("refuses to start")));
    }
}

#[test]
fn leader_grants_each_request_after_a_barrier_of_its_own() {
    let (mut pool, ids) = Pool::started(&THREE);
    let lost = number_of(ids[1]);
    let ask = |pool: &mut Pool, nonce| {
        pool.leader().note_repair(lost, FollowerNote { request: Some(nonce), ..FollowerNote::default() });
    };
    pool.cut.insert(lost);

    for nonce in [1, 2] {
        let barrier = pool.leader().stats().last_log_index + 1;
        ask(&mut pool, nonce);
        assert_eq!(pool.leader().grant_for(lost), None, "the barrier is not committed yet");

        pool.pass(50);
        pool.leader().node.raft.mut_prs().get_mut(lost).unwrap().matched = 1;
        ask(&mut pool, nonce);
        pool.pass(50);
        assert_eq!(pool.leader().grant_for(lost).map(|grant| (grant.nonce, grant.barrier)), Some((nonce, barrier)));
        assert_eq!(pool.leader().stats().last_log_index, barrier, "a repeated request adds no entry");
        assert_eq!(pool.leader().node.raft.prs().get(lost).unwrap().matched, 0, "a late acknowledgement is dropped");
    }

    let barrier = pool.leader().stats().last_log_index;
    for (index, is_under_repair) in [(barrier - 1, true), (barrier, false)] {
        pool.leader().note_acknowledged(lost, index);
        assert_eq!(pool.leader().repairees.contains_key(&lost), is_under_repair);
    }
}

#[test]
fn only_a_current_heartbeat_proves_a_loss() {
    let (mut pool, ids) = Pool::started(&THREE);
    let follower = pool.replica(ids[1]);
    let term = follower.stats().term;
    let last = follower.stats().last_log_index;

    for (term, commit, acknowledged_term, is_proof) in [
        (term, last, term, false),
        (term, last, 0, false),
        (term, last + 1, 0, true),
        (term + 1, last, term + 1, true),
        (term - 1, last + 1, 0, false),
    ] {
        let mut heartbeat = Message { term, commit, ..Message::default() };
        heartbeat.set_msg_type(MessageType::MsgHeartbeat);
        LeaderNote { acknowledged_term, ..LeaderNote::default() }.write(&mut heartbeat);
        assert_eq!(follower.proof_of_loss(&heartbeat).is_some(), is_proof, "{heartbeat:?}");
    }
}

#[test]
fn one_of_two_voters_does_not_vouch_if_its_log_adds_a_third() {
    let (mut pool, ids) = Pool::started(&["a", "b"]);
    pool.add_learner(ids[0], "c");
    assert!(pool.leader().may_vouch());

    pool.cut.insert(number_of(ids[1]));
    let (_, voter) = founding(&["c"]).peers.pop_first().unwrap();
    pool.leader().change(ProposalId(3), &Change::Put(voter)).unwrap();
    pool.pass(10);
    assert!(!pool.leader().may_vouch());
}
