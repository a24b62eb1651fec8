//! Restarts and crashes while a cluster has two sides.

use raft::eraftpb::{Message, MessageType};
use state::Command;

use super::repair::{THREE, is_waiting};
use super::store::Store;
use super::{Pool, founding, set};
use crate::history::Histories;
use crate::{Configuration, Peer, ProposalId, RaftMessage, Side, codec, number_of};

/// The last server was recovered alone, and has one key. The others have two. The sides are still cut off.
fn forked() -> (Pool, Vec<&'static str>) {
    let (mut pool, ids) = Pool::started(&THREE);
    pool.recover(ids[2], &ids[2..]);
    pool.replica(ids[2]).propose(ProposalId(1), set("stray")).unwrap();
    pool.cut.insert(number_of(ids[2]));

    for id in &ids[..2] {
        pool.write(id);
        pool.add_learner(ids[2], id);
    }
    (pool, ids)
}

fn restart(pool: &mut Pool, id: &str) {
    let image = pool.image(id);
    pool.add_on(id, None, image);
}

#[test]
fn restarted_majority_goes_on_only_if_it_has_served_beside_the_stray() {
    for has_met in [false, true] {
        let (mut pool, ids) = forked();
        pool.cut.clear();
        pool.pass(if has_met { 3000 } else { 0 });

        // Each meets the stray before it meets the other.
        for [id, other] in [[ids[0], ids[1]], [ids[1], ids[0]]] {
            restart(&mut pool, id);
            pool.cut = [number_of(other)].into();
            pool.pass(2000);
        }
        pool.cut.clear();
        pool.pass(5000);

        assert_eq!(pool.leaders().len() == 2, has_met);
        assert_eq!(pool.replica(ids[0]).identity().side == Side::Out, !has_met);
        assert_eq!(pool.replica(ids[2]).identity().is_outnumbered, has_met);
    }
}

#[test]
fn restarted_survivor_goes_on_if_it_has_served_beside_the_majority() {
    let (mut pool, ids) = forked();
    pool.cut.clear();
    pool.pass(3000);

    // It meets the majority before its first election.
    restart(&mut pool, ids[2]);
    pool.replica(ids[2]).histories = Histories::new(true, pool.now);
    pool.pass(8000);

    assert_eq!(pool.leaders().len(), 2);
    assert_ne!(pool.replica(ids[2]).identity().side, Side::Out);
}

/// The majority has returned, and stays out beside the survivor.
fn returned() -> (Pool, Vec<&'static str>) {
    let (mut pool, ids) = forked();
    pool.cut.clear();
    for [id, other] in [[ids[0], ids[1]], [ids[1], ids[0]]] {
        restart(&mut pool, id);
        pool.cut = [number_of(other)].into();
        pool.pass(2000);
    }

    pool.cut.clear();
    (pool, ids)
}

#[test]
fn power_cut_does_not_end_the_wait_for_the_survivor() {
    for (delay_ms, has_ended) in [(0, false), (60_000, false), (310_000, true)] {
        let (mut pool, ids) = returned();
        for id in &ids {
            restart(&mut pool, id);
        }
        pool.cut = [number_of(ids[2])].into();
        pool.pass(delay_ms);

        restart(&mut pool, ids[2]);
        pool.replica(ids[2]).histories = Histories::new(true, pool.now);
        pool.cut.clear();
        pool.pass(8000);

        let majority_leads = ids[..2].iter().any(|id| pool.replica(id).is_leader());
        assert_eq!(majority_leads, has_ended, "{delay_ms}");
        assert!(pool.replica(ids[2]).is_leader(), "{delay_ms}");
    }
}

#[test]
fn first_write_of_a_term_is_kept_beside_a_stray_with_the_same_term() {
    let (mut pool, ids) = Pool::started(&THREE);
    pool.cut.insert(number_of(ids[0]));
    pool.recover(ids[0], &ids[..1]);
    pool.replica(ids[0]).propose(ProposalId(1), set("stray")).unwrap();

    // A client has waited for the election.
    assert!((0..2000).any(|_| {
        pool.pass(5);
        pool.leaders().len() == 2
    }));
    pool.write("first");
    assert_eq!(pool.replica(ids[0]).stats().term, pool.replica(ids[1]).stats().term);

    pool.cut.clear();
    pool.add_learner(ids[0], ids[1]);
    pool.add_learner(ids[0], ids[2]);
    pool.pass(8000);
    assert_eq!(pool.leaders().len(), 2);
    assert_eq!(pool.replica(ids[1]).configuration().voters(), 3);
}

#[test]
fn departure_survives_a_crash_at_any_step() {
    for steps in 0..=5 {
        let (mut pool, ids) = forked();
        let store = Store::default();
        *store.log.lock().unwrap() = *pool.image(ids[2]);
        let start = |pool: &mut Pool| pool.add_on(ids[2], Some(founding(&ids[2..])), Box::new(store.clone()));
        start(&mut pool);
        pool.cut.clear();
        pool.pass(3000);

        let now = pool.now;
        store.repair.lock().unwrap().steps_left = Some(steps);
        pool.replica(ids[2]).discard_history(&format!("{}:8300", ids[0]), now).unwrap();
        let has_crashed = (0..400).any(|_| {
            pool.pass(5);
            store.repair.lock().unwrap().steps_left == Some(0)
        });
        assert!(has_crashed, "{steps}");

        store.repair.lock().unwrap().steps_left = None;
        start(&mut pool);
        pool.pass(3000);

        // Until the loss is recorded, a restart takes the order back.
        let expected = if steps < 2 { (false, vec![]) } else { (true, vec![true]) };
        assert_eq!((pool.agree(), store.repair.lock().unwrap().set_aside.clone()), expected, "{steps}");
        assert_eq!(pool.replica(ids[2]).configuration().memory.last_discarded(), None);
    }
}

#[test]
fn empty_server_joins_the_cluster_of_an_older_one_unless_it_has_a_write() {
    for has_write in [false, true] {
        let (mut pool, ids) = Pool::started(&THREE);
        pool.add("new", Some(Configuration { cluster: 8, ..founding(&["new"]) }));
        pool.replica("new").histories = Histories::new(true, pool.now);
        if has_write {
            pool.replica("new").propose(ProposalId(1), set("k")).unwrap();
        }
        pool.pass(100);

        let now = pool.now;
        pool.replica("new").meet_older_server(Peer { id: ids[0].to_owned(), ..Peer::default() }, 7, now).unwrap();
        assert_eq!(is_waiting(pool.replica("new")), !has_write);

        pool.add_learner(ids[0], "new");
        pool.pass(2000);
        assert_eq!(pool.agree(), !has_write);
    }
}

#[test]
fn sole_voter_that_remembers_other_agents_does_not_lead_at_once() {
    for (check, leads_at_once) in [("external", true), ("serfHealth", false)] {
        let (mut pool, _) = Pool::started(&["a"]);
        for node in ["n1", "n2"] {
            let text = format!(r#"{{"Node": "{node}", "Check": {{"Node": "{node}", "CheckID": "{check}"}}}}"#);
            let request = wire::json::from_slice(text.as_bytes(), wire::json::Options::STRICT).unwrap();
            pool.leader().propose(ProposalId(1), codec::encode(&Command::Register(request)).unwrap()).unwrap();
        }
        pool.pass(10);

        restart(&mut pool, "a");
        // Replaying a long log does not use up the wait.
        pool.now = pool.now.after_ns(60_000_000_000);
        pool.pass(900);
        assert_eq!(pool.replica("a").is_leader(), leads_at_once);
        pool.pass(200);
        assert!(pool.replica("a").is_leader());
    }
}

#[test]
fn second_recovery_with_the_same_file_gets_another_id() {
    let (mut pool, ids) = forked();
    let first = pool.replica(ids[2]).configuration().cluster;
    pool.cut.clear();
    pool.pass(3000);

    let now = pool.now;
    pool.replica(ids[2]).discard_history(&format!("{}:8300", ids[0]), now).unwrap();
    pool.pass(3000);
    assert!(pool.agree());

    pool.recover(ids[2], &ids[2..]);
    assert_ne!(pool.replica(ids[2]).configuration().cluster, first);
}

#[test]
fn description_of_an_older_rival_names_the_step_that_works() {
    let (mut pool, ids) = forked();
    let sent = pool.replica(ids[2]).configuration().clone();
    let mut message = Message { from: number_of(ids[2]), to: number_of(ids[0]), term: 9, ..Message::default() };
    message.set_msg_type(MessageType::MsgHeartbeat);

    let now = pool.now;
    let parcel = RaftMessage { cluster: sent.cluster, message, configuration: Some(sent), history: None };
    pool.replica(ids[0]).step(parcel, None, now).unwrap();
    pool.pass(1000);
    assert!(pool.replica(ids[0]).rivals()[0].1.contains("move `raft` out"));
}
