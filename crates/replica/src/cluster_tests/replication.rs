//! Appends and heartbeats that are lost, late or overtaken.

use std::cell::{Cell, RefCell};

use raft::eraftpb::{Message, MessageType};

use super::{Pool, set};
use crate::{Channel, LeaderNote, ProposalId, RaftMessage};

/// A settled cluster, and its followers.
fn settled(ids: &[&str]) -> (Pool, Vec<u64>) {
    let mut pool = Pool::new(ids);
    pool.pass(3040);
    let followers = pool.replicas.keys().copied().filter(|number| !pool.leaders().contains(number)).collect();
    (pool, followers)
}

/// Exchanges messages while the time stands still. Returns those that `is_held` has kept from their receivers.
fn exchange(pool: &mut Pool, is_held: impl Fn(&RaftMessage) -> bool) -> Vec<RaftMessage> {
    let mut held = Vec::new();
    for _ in 0..10 {
        for (number, replica) in &mut pool.replicas {
            pool.turns.entry(*number).or_default().push(replica.turn(pool.now).unwrap());
        }
        let said = std::mem::take(&mut *pool.wire.lock().unwrap());
        for (to, parcel, state) in said {
            if is_held(&parcel) {
                held.push(parcel);
            } else {
                pool.replicas.get_mut(&to).unwrap().step(parcel, state, pool.now).unwrap();
            }
        }
    }
    held
}

#[test]
fn lost_append_is_repeated_after_the_next_heartbeat() {
    let (mut pool, followers) = settled(&["a", "b", "c"]);
    for attempt in 0..3 {
        pool.leader().propose(ProposalId(attempt), set(&format!("k{attempt}"))).unwrap();
        exchange(&mut pool, |parcel| parcel.message.to == followers[0]);
        assert!(!pool.agree());

        pool.leader().confirm(ProposalId(9)).unwrap();
        exchange(&mut pool, |_| false);
        assert!(pool.agree());
    }
}

#[test]
fn follower_acknowledges_a_lone_write_once_and_applies_it_without_a_heartbeat() {
    let (mut pool, followers) = settled(&["a", "b", "c"]);
    let responses = RefCell::new(Vec::new());

    pool.leader().propose(ProposalId(1), set("k")).unwrap();
    exchange(&mut pool, |RaftMessage { message, .. }| {
        responses.borrow_mut().extend((message.from == followers[0]).then_some(message.get_msg_type()));
        false
    });

    assert!(pool.agree());
    assert_eq!(responses.into_inner(), [MessageType::MsgAppendResponse]);
}

#[test]
fn follower_rejects_a_commit_notice_after_a_lost_append() {
    let (mut pool, followers) = settled(&["a", "b", "c"]);
    let is_lost = Cell::new(true);

    pool.leader().propose(ProposalId(1), set("k")).unwrap();
    let lost = exchange(&mut pool, |parcel| parcel.message.to == followers[0] && is_lost.replace(false));

    assert_eq!(lost[0].message.entries.len(), 1);
    assert!(pool.agree());
}

#[test]
fn leader_learns_of_a_lost_acknowledgement_after_the_next_heartbeat() {
    let (mut pool, followers) = settled(&["a", "b", "c"]);
    let matched = |pool: &mut Pool| pool.leader().node.raft.prs().get(followers[0]).unwrap().matched;
    let before = matched(&mut pool);

    pool.leader().propose(ProposalId(1), set("k")).unwrap();
    exchange(&mut pool, |parcel| parcel.message.from == followers[0]);
    assert_eq!(matched(&mut pool), before);

    pool.leader().confirm(ProposalId(2)).unwrap();
    exchange(&mut pool, |_| false);
    assert_eq!(matched(&mut pool), before + 1);
}

#[test]
fn overtaken_entries_are_sent_once_and_prove_no_loss() {
    let (mut pool, followers) = settled(&["a", "b", "c"]);
    let slow = followers[0];
    let is_late = |parcel: &RaftMessage| parcel.message.to == slow && Channel::of(&parcel.message) == Channel::Entries;
    for at in 0..500 {
        pool.leader().propose(ProposalId(at), set(&format!("k{at}"))).unwrap();
    }

    let mut late = Vec::new();
    for _ in 0..30 {
        late.extend(exchange(&mut pool, is_late));
        pool.leader().unreachable(slow);
        pool.leader().confirm(ProposalId(999)).unwrap();
        pool.now = pool.now.after_ns(75 * super::MILLISECOND);
    }
    let indexes = late.iter().flat_map(|parcel| parcel.message.entries.iter().map(|entry| entry.index));
    assert!(indexes.is_sorted_by(|one, next| one < next));
    assert_eq!(pool.replicas[&slow].repair(), None);
    assert!(!pool.agree());

    for parcel in late {
        pool.replicas.get_mut(&slow).unwrap().step(parcel, None, pool.now).unwrap();
    }
    exchange(&mut pool, is_late);
    assert!(pool.agree());
}

#[test]
fn heartbeat_that_contradicts_a_committed_entry_discards_nothing() {
    let (mut pool, followers) = settled(&["a", "b", "c"]);
    let mut message = Message { to: followers[0], from: followers[1], term: 9, commit: 1, ..Message::default() };
    message.set_msg_type(MessageType::MsgHeartbeat);
    LeaderNote { committed: 1, acknowledged_term: 8, grant: None, tick_ns: None }.write(&mut message);

    let follower = pool.replicas.get_mut(&followers[0]).unwrap();
    let before = follower.stats();
    follower.step(RaftMessage { cluster: 7, message, ..RaftMessage::default() }, None, pool.now).unwrap();
    assert_eq!(follower.stats(), before);
}

#[test]
fn response_counts_for_earlier_rounds_but_not_for_later_ones() {
    let (mut pool, followers) = settled(&["a", "b", "c", "d", "e"]);
    for (read, reached) in [(1, followers[0]), (2, followers[1])] {
        pool.leader().confirm(ProposalId(read)).unwrap();
        exchange(&mut pool, |RaftMessage { message, .. }| {
            message.get_msg_type() == MessageType::MsgHeartbeat && message.to != reached
        });
    }

    let confirmed = pool.turns.values().flatten().flat_map(|turn| &turn.confirmed);
    assert_eq!(confirmed.collect::<Vec<_>>(), [&ProposalId(1)]);
}
