//! Servers that have lost data, and servers from before a recovery.

use raft::eraftpb::{Entry, Message, MessageType};
use state::Level;

use super::{Pool, founding, set};
use crate::{Configuration, LogStore, MemoryLog, ProposalId, RepairStep, Replica, Room, number_of};

pub(super) const THREE: [&str; 3] = ["a", "b", "c"];

impl Pool {
    pub(super) fn started(ids: &[&'static str]) -> (Pool, Vec<&'static str>) {
        let mut pool = Pool::new(ids);
        pool.pass(3000);
        let (mut ids, leader) = (ids.to_vec(), pool.leaders()[0]);
        ids.sort_by_key(|id| number_of(id) != leader);
        (pool, ids)
    }

    pub(super) fn write(&mut self, key: &str) {
        let reachable = self.replicas.iter_mut().filter(|(number, _)| !self.cut.contains(number));
        let leader = reachable.map(|(_, replica)| replica).find(|replica| replica.is_leader());
        leader.unwrap().propose(ProposalId(1), set(key)).unwrap();
        self.pass(300);
    }

    pub(super) fn keys(&mut self, id: &str) -> usize {
        state::usage::keys(self.replica(id).state())
    }

    /// A copy of a server's store.
    pub(super) fn image(&mut self, id: &str) -> Box<MemoryLog> {
        let (store, mut image) = (&self.replica(id).node.store().store, MemoryLog::default());
        let entries: Vec<Entry> = store.entries(1, store.last_index() + 1, u64::MAX).unwrap();
        image.append(&entries, Some(&store.recovered().hard_state)).unwrap();
        image.set_configuration(store.configuration().unwrap()).unwrap();
        Box::new(image)
    }

    /// Starts a server again as `peers.json` would.
    pub(super) fn recover(&mut self, id: &str, survivors: &[&str]) {
        let (mut image, known) = (self.image(id), self.replica(id).configuration().clone());
        let recovered = known.recovered(founding(survivors).peers, image.last_index(), Level::REPAIR);
        image.set_configuration(recovered.encode()).unwrap();
        self.add_on(id, None, image);
    }

    pub(super) fn add_learner(&mut self, leader: &str, id: &str) {
        let peer = crate::Peer { id: id.to_owned(), address: format!("{id}:8300"), voter: false };
        self.replica(leader).change(ProposalId(2), &crate::Change::Put(peer)).unwrap();
        self.pass(100);
    }
}

pub(super) fn is_waiting(replica: &Replica) -> bool {
    matches!(replica.repair(), Some(RepairStep::Waiting(_)))
}

#[test]
fn empty_voter_catches_up_under_the_same_leader_and_votes_again() {
    let (mut pool, ids) = Pool::started(&THREE);
    pool.write("k");
    let term = pool.leader().stats().term;
    pool.add(ids[1], None);
    pool.pass(1000);
    assert!(pool.agree() && pool.replica(ids[1]).has_caught_up());
    assert_eq!((pool.leader().stats().term, pool.replica(ids[1]).repair()), (term, None));
    pool.cut.insert(number_of(ids[0]));
    pool.pass(4000);
    pool.write("l");
    assert_eq!(pool.keys(ids[1]), 2);
}

#[test]
fn acknowledgement_from_before_the_loss_does_not_stop_a_repair() {
    let (mut pool, ids) = Pool::started(&THREE);
    pool.write("k");
    let (raft, from) = (&pool.leader().node.raft, number_of(ids[1]));
    let mut message =
        Message { from, to: raft.id, term: raft.term, index: raft.raft_log.committed, ..Message::default() };
    message.set_msg_type(MessageType::MsgAppendResponse);
    pool.add(ids[1], None);
    let has_asked = (0..200).any(|_| {
        pool.pass(5);
        pool.leader().repairees.contains_key(&from)
    });
    let now = pool.now;
    pool.leader()
        .step(crate::RaftMessage { cluster: 7, message, configuration: None, history: None }, None, now)
        .unwrap();
    pool.pass(2000);
    assert!(has_asked && pool.agree() && pool.replica(ids[1]).repair().is_none());
}

#[test]
fn empty_voter_does_not_elect_a_server_that_lacks_a_committed_entry() {
    let (mut pool, ids) = Pool::started(&THREE);
    pool.cut.insert(number_of(ids[2]));
    pool.write("k");
    pool.add(ids[1], None);
    pool.cut = [number_of(ids[0])].into();
    pool.pass(10_000);
    assert!(pool.leaders().is_empty() && is_waiting(pool.replica(ids[1])));
    pool.cut.clear();
    pool.pass(5000);
    assert_eq!(THREE.map(|id| pool.keys(id)), [1; 3]);
}

#[test]
fn empty_voter_does_not_count_for_the_majority_of_a_leader() {
    let (mut pool, ids) = Pool::started(&THREE);
    pool.cut.insert(number_of(ids[2]));
    pool.add(ids[1], None);
    pool.write("k");
    pool.pass(5000);
    assert_eq!((pool.leaders(), pool.keys(ids[0])), (vec![], 0));
}

/// Asking a majority for their terms would let the old leader commit here, beside a new one.
#[test]
fn forgotten_vote_elects_no_second_leader_of_five() {
    let (mut pool, ids) = Pool::started(&["a", "b", "c", "d", "e"]);
    let [leader, voter, candidate, late, _] = ids[..] else { panic!() };
    let deliver = |pool: &mut Pool, parcel: crate::RaftMessage| {
        let (now, replica) = (pool.now, pool.replicas.get_mut(&parcel.message.to).unwrap());
        replica.step(parcel, None, now).unwrap();
        replica.turn(now).unwrap();
        std::mem::take(&mut *pool.wire.lock().unwrap()).into_iter().map(|(_, parcel, _)| parcel).collect::<Vec<_>>()
    };
    pool.wire.lock().unwrap().clear();
    // A transfer makes it a candidate at once.
    let term = pool.leader().stats().term;
    let mut message = Message { to: number_of(candidate), from: number_of(leader), term, ..Default::default() };
    message.set_msg_type(MessageType::MsgTimeoutNow);
    let requests = deliver(&mut pool, crate::RaftMessage { cluster: 7, message, configuration: None, history: None });
    let request = |id| requests.iter().find(|parcel| parcel.message.to == number_of(id)).unwrap().clone();
    let forgotten = deliver(&mut pool, request(voter)).remove(0);
    assert!(!forgotten.message.reject);
    let paused = pool.replicas.remove(&number_of(candidate)).unwrap();
    pool.add(voter, None);
    pool.pass(1000);
    assert!(pool.replica(voter).has_caught_up());
    pool.replicas.insert(number_of(candidate), paused);
    for response in [forgotten].into_iter().chain(deliver(&mut pool, request(late))) {
        deliver(&mut pool, response);
    }
    assert_ne!(pool.replica(candidate).role(), crate::Role::Leader);
}

#[test]
fn old_image_is_noticed_and_never_counts_as_caught_up() {
    let (mut pool, ids) = Pool::started(&THREE);
    let image = pool.image(ids[1]);
    pool.write("k");
    pool.add_on(ids[1], None, image);
    let mut has_waited = false;
    for _ in 0..200 {
        pool.pass(5);
        has_waited |= is_waiting(pool.replica(ids[1]));
        assert!(!pool.replica(ids[1]).has_caught_up() || pool.keys(ids[1]) == 1);
    }
    assert!(has_waited && pool.agree() && pool.replica(ids[1]).repair().is_none());
}

#[test]
fn one_of_two_voters_repairs_the_other() {
    for lost in 0..2 {
        let (mut pool, ids) = Pool::started(&["a", "b"]);
        pool.write("k");
        pool.add(ids[lost], None);
        pool.pass(6000);
        pool.write("l");
        assert_eq!((pool.keys("a"), pool.keys("b")), (2, 2));
    }
}

#[test]
fn servers_from_before_a_recovery_keep_their_writes_until_the_operator_decides() {
    let (mut pool, ids) = Pool::started(&THREE);
    pool.write("before");
    pool.recover(ids[2], &ids[2..]);
    pool.replica(ids[2]).propose(ProposalId(1), set("after")).unwrap();
    pool.cut.insert(number_of(ids[2]));
    for key in ["lost", "also lost"] {
        pool.write(key);
    }
    pool.cut.clear();
    pool.add_learner(ids[2], ids[0]);
    pool.add_learner(ids[2], ids[1]);
    pool.pass(8000);
    assert_eq!((pool.leaders().len(), pool.keys(ids[0]), pool.keys(ids[1])), (2, 3, 3));

    let now = pool.now;
    assert!(pool.replica(ids[0]).discard_history(&format!("{}:8300", ids[1]), now).is_err());
    pool.replica(ids[0]).discard_history(&format!("{}:8300", ids[2]), now).unwrap();
    // The second server follows the majority of its voters.
    pool.pass(8000);
    assert_eq!((pool.leaders(), pool.keys(ids[0])), (vec![number_of(ids[2])], 2));
    assert!(pool.agree());
}

#[test]
fn the_operator_may_name_a_server_of_the_other_history_that_this_one_has_not_met() {
    let mut pool = grown_cluster_beside_an_image(1);
    let leader = ["b", "c"].into_iter().find(|id| pool.replica(id).is_leader()).unwrap();
    pool.add("d", None);
    pool.add_learner(leader, "d");
    pool.pass(3000);

    let now = pool.now;
    for address in ["a:8300", "unknown:8300"] {
        assert!(pool.replica("a").discard_history(address, now).is_err());
    }
    pool.replica("a").discard_history("d:8300", now).unwrap();

    pool.pass(8000);
    assert_eq!((pool.leaders(), pool.keys("a")), (vec![number_of(leader)], 1));
}

/// Server `a` leads from an image of when it was alone. It has taken a write, and has added the others.
fn grown_cluster_beside_an_image(starts: usize) -> Pool {
    let (mut pool, _) = Pool::started(&["a"]);
    let mut image = pool.image("a");
    for peer in founding(&["b", "c"]).peers.into_values() {
        pool.add(&peer.id, None);
        pool.add_learner("a", &peer.id);
        pool.pass(1000);
        pool.leader().change(ProposalId(3), &crate::Change::Put(peer)).unwrap();
        pool.pass(500);
    }
    pool.cut.insert(number_of("a"));
    pool.pass(4000);
    pool.write("k");

    for _ in 0..starts {
        pool.add_on("a", None, image);
        pool.replica("a").settings.seed += 1;
        pool.pass(50);
        image = pool.image("a");
    }
    for number in 0..30 {
        pool.replica("a").propose(ProposalId(1), set(&number.to_string())).unwrap();
    }
    pool.add_learner("a", "b");
    pool.add_learner("a", "c");
    pool.cut.clear();
    pool
}

#[test]
fn image_with_the_same_or_a_higher_term_changes_nothing_on_the_majority() {
    // After many starts, the image has forgotten the epochs that the majority could compare.
    for starts in [1, 3, 200] {
        let mut pool = grown_cluster_beside_an_image(starts);
        let before = ["b", "c"].map(|id| pool.replica(id).stats());
        pool.pass(8000);
        assert_eq!(["b", "c"].map(|id| pool.replica(id).stats()), before, "{starts}");
        assert_eq!(THREE.map(|id| (pool.keys(id), pool.replica(id).rivals().len())), [(30, 2), (1, 1), (1, 1)]);

        let [a, b, c] = THREE.map(|id| pool.replica(id).identity());
        assert!(a.cluster == b.cluster && a.side != b.side && b == c);
        assert!(a.is_outgrown && !b.is_outgrown);
    }
}

#[test]
fn snapshot_of_another_history_is_not_stored() {
    let mut pool = grown_cluster_beside_an_image(3);
    for (from, is_accepted) in [("a", false), ("c", true)] {
        let mut message = Message { from: number_of(from), to: number_of("b"), term: 9, ..Message::default() };
        message.set_msg_type(MessageType::MsgSnapshot);
        let mut parcel = pool.replica(from).parcel(message);
        parcel.configuration = Some(pool.replica(from).configuration().clone());
        assert_eq!(pool.replica("b").accepts_snapshot(&parcel), is_accepted);

        // An older release sends no lineage.
        parcel.history = None;
        parcel.configuration.as_mut().unwrap().lineage = Default::default();
        assert_eq!(pool.replica("b").accepts_snapshot(&parcel), is_accepted);
    }
}

#[test]
fn server_takes_its_history_back_if_the_chosen_one_vanishes() {
    let mut pool = grown_cluster_beside_an_image(1);
    pool.pass(3000);
    pool.cut.insert(number_of("a"));
    let now = pool.now;
    pool.replica("a").discard_history("b:8300", now).unwrap();
    pool.pass(1000);
    assert!(is_waiting(pool.replica("a")));

    pool.pass(25_000);
    assert_eq!((pool.replica("a").is_leader(), pool.keys("a")), (true, 30));
}

#[test]
fn second_cluster_at_the_address_of_a_lost_server_is_reported_on_both_sides() {
    let (mut pool, ids) = Pool::started(&THREE);
    pool.add("new", Some(Configuration { cluster: 8, ..founding(&["new"]) }));
    pool.replica("new").settings.asks_first = true;
    pool.replica("new").propose(ProposalId(1), set("k")).unwrap();
    pool.pass(100);

    let message = Message { from: number_of(ids[0]), to: number_of("lost"), term: 1, ..Message::default() };
    let parcel = pool.replica(ids[0]).parcel(message);
    let now = pool.now;
    pool.replica("new").step(parcel, None, now).unwrap();
    pool.pass(2000);
    assert_eq!(["new", ids[0]].map(|id| pool.replica(id).rivals().len()), [1, 1]);
}

#[test]
fn recovered_copy_does_not_displace_its_original() {
    let (mut pool, ids) = Pool::started(&THREE);
    let (known, index) = (pool.leader().configuration().clone(), pool.leader().stats().last_log_index);
    let mut copy = known.recovered(founding(&ids[2..]).peers, index, Level::REPAIR);
    copy.peers = known.peers.clone();
    for _ in 0..40 {
        for id in &ids[..2] {
            let mut message = Message { to: number_of(id), from: number_of(ids[2]), term: 99, ..Default::default() };
            message.set_msg_type(MessageType::MsgHeartbeat);
            let (parcel, now) = (
                crate::RaftMessage { cluster: copy.cluster, message, configuration: Some(copy.clone()), history: None },
                pool.now,
            );
            pool.replica(id).step(parcel, None, now).unwrap();
        }
        pool.pass(150);
    }
    pool.write("k");
    assert_eq!(THREE.map(|id| pool.keys(id)), [1; 3]);
}

#[test]
fn recovery_may_name_servers_that_are_empty_or_lack_the_file() {
    let (mut pool, ids) = Pool::started(&THREE);
    pool.write("k");
    pool.recover(ids[0], &THREE);
    ids[1..].iter().for_each(|id| pool.add(id, None));
    pool.pass(5000);
    assert_eq!(THREE.map(|id| pool.keys(id)), [1; 3]);

    let (mut pool, ids) = Pool::started(&THREE);
    pool.cut.insert(number_of(ids[2]));
    pool.write("k");
    pool.replicas.remove(&number_of(ids[0]));
    pool.cut.clear();
    pool.recover(ids[2], &ids[1..]);
    pool.pass(8000);
    assert_eq!(pool.keys(ids[2]), 1, "the longer log has won");
}

#[test]
fn history_changes_only_if_a_voter_changes_and_all_can_follow() {
    let known = founding(&THREE);
    let recovered = |known: &Configuration, ids: &[&str], level| known.recovered(founding(ids).peers, 5, level);
    assert_eq!(recovered(&known, &THREE, Level::REPAIR).cluster, known.cluster);
    assert_eq!(recovered(&known, &["a"], Level::FOLDED_IDS).cluster, known.cluster);
    let once = recovered(&known, &["a", "b"], Level::REPAIR);
    assert!(once.is_recovered_from(&known) && once.cluster != known.cluster);
    assert_eq!(recovered(&once, &["a", "b"], Level::REPAIR), once, "the file may be given twice");
    assert!(recovered(&once, &["a"], Level::REPAIR).is_recovered_from(&known));
    assert_eq!(Configuration::decode(&once.encode()), Some(once));
}

#[test]
fn leader_writes_as_much_as_a_majority_has_room_for() {
    let (mut pool, ids) = Pool::started(&THREE);
    let mut shortage = |id, room| {
        pool.replica(id).room = room;
        pool.pass(500);
        (pool.leaders()[0], pool.leader().shortage().map(|(room, _)| room))
    };
    let (_, none) = shortage(ids[0], Room::Low);
    let (heir, _) = shortage(ids[0], Room::Exhausted);
    assert!(none.is_none() && heir != number_of(ids[0]), "a server with room has taken over");
    let other = *ids[1..].iter().find(|id| number_of(id) != heir).unwrap();
    assert_eq!(shortage(other, Room::Low), (heir, Some(Room::Low)));
    assert_eq!(shortage(other, Room::Exhausted), (heir, Some(Room::Exhausted)));
    assert!(matches!(pool.leader().propose(ProposalId(1), set("k")), Err(crate::Error::Full(_))));
}
