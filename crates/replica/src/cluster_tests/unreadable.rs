//! Read errors while raft fetches old log entries. The raft library panics on storage errors, so it must never see one.

use std::sync::Arc;

use state::kv::{Entry as KvEntry, KvsRequest, Octets, Op};
use state::{Command, Limits};

use super::store::Store;
use super::{Pool, founding, set};
use crate::{Error, Moment, NoProbe, ProposalId, Replica, Settings, StoreError, Timing, Unconnected, codec};

/// Three servers on such stores, one of which lacks more entries than the leader has in memory.
fn one_behind() -> (Pool, Store, u64) {
    let (mut pool, store) = (Pool::new(&[]), Store::default());
    for id in ["a", "b", "c"] {
        // Errors happen on all stores at once.
        let store = Store { fails: Arc::clone(&store.fails), ..Store::default() };
        pool.add_on(id, Some(founding(&["a", "b", "c"])), Box::new(store));
    }
    pool.pass(3000);
    let behind = *pool.replicas.iter().find(|(_, replica)| !replica.is_leader()).unwrap().0;
    pool.cut.insert(behind);
    let dir_ent = KvEntry { key: "k".into(), value: Octets::copied(&[7; 50_000]), ..KvEntry::default() };
    let large = codec::encode(&Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() })).unwrap();
    for at in 0..60 {
        pool.leader().propose(ProposalId(at), large.clone()).unwrap();
        pool.pass(5);
    }
    pool.pass(200);
    (pool, store, behind)
}

#[test]
fn a_follower_waits_for_entries_that_cannot_be_read_for_now() {
    let (mut pool, store, behind) = one_behind();
    let leader = pool.leaders();
    let applied = pool.replicas[&behind].state().applied();
    *store.fails.lock().unwrap() = Some(StoreError::Full("too many open files".into()));
    pool.cut.clear();
    pool.pass(2000);
    assert_eq!(pool.leaders(), leader, "the leader goes on");
    assert_eq!(pool.replicas[&behind].state().applied(), applied);
    pool.leader().propose(ProposalId(100), set("meanwhile")).unwrap();
    pool.pass(200);
    assert_eq!(pool.answers(leader[0]).last(), Some(&(100, true)));
    *store.fails.lock().unwrap() = None;
    pool.pass(2000);
    assert!(pool.agree());
}

#[test]
fn a_leader_with_a_damaged_log_sends_its_state_instead() {
    let (mut pool, store, _) = one_behind();
    let leader = pool.leaders();
    *store.fails.lock().unwrap() = Some(StoreError::Damaged("the log is damaged".into()));
    pool.cut.clear();
    pool.pass(2000);
    assert!(pool.agree() && pool.leaders() == leader);
    assert!(pool.turns[&leader[0]].iter().any(|turn| turn.has_met_damage));
}

#[test]
fn a_leader_that_cannot_read_steps_down_until_its_disk_works() {
    let (mut pool, store, _) = one_behind();
    let leader = pool.leaders()[0];
    *store.fails.lock().unwrap() = Some(StoreError::Broken("i/o error".into()));
    pool.cut.clear();
    pool.pass(400);
    assert_eq!(pool.replicas[&leader].outage(), Some(&Error::Failing("i/o error".into())));
    assert!(!pool.replicas[&leader].is_leader());
    *store.fails.lock().unwrap() = None;
    pool.pass(5000);
    assert!(pool.agree());
}

#[test]
fn a_start_does_not_serve_less_than_the_log_holds() {
    let store = Store::default();
    let open = || {
        let settings = Settings {
            id: "a".to_owned(),
            address: "a:8300".to_owned(),
            limits: Limits::default(),
            timing: Timing::of_multiplier(1),
            seed: 3,
            founding: Some(founding(&["a"])),
            asks_first: false,
        };
        Replica::open(Box::new(store.clone()), settings, Moment(1), Box::new(NoProbe), Box::new(Unconnected))
    };
    let (mut replica, _) = open().unwrap();
    replica.propose(ProposalId(1), set("k")).unwrap();
    replica.turn(Moment(2)).unwrap();
    let applied = replica.state().applied();
    drop(replica);
    for error in [StoreError::Full("too many open files".into()), StoreError::Broken("the log is damaged".into())] {
        *store.fails.lock().unwrap() = Some(error.clone());
        let refused = open().err().unwrap();
        assert!(matches!(&refused, Error::Fatal(text) if text.contains(&error.to_string())), "{refused:?}");
    }
    *store.fails.lock().unwrap() = None;
    assert!(open().unwrap().0.state().applied() >= applied);
}
