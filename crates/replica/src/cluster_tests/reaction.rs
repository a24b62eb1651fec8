//! How soon a lost leader is replaced, and that nothing less causes an election.

use raft::StateRole;

use super::{MILLISECOND, Pool, reign, set};
use crate::{ProposalId, Timing, number_of};

/// Three servers with the default settings, and their leader.
fn adaptive() -> (Pool, u64) {
    let mut pool = Pool::timed(&["a", "b", "c"], Timing::of_multiplier(5).adaptive());
    pool.pass(10_000);
    let leader = reign(&mut pool).0;
    (pool, leader)
}

impl Pool {
    fn followers(&self, leader: u64) -> Vec<u64> {
        self.replicas.keys().copied().filter(|number| *number != leader).collect()
    }

    fn hint(&mut self, followers: &[u64], leader: u64) {
        for number in followers {
            self.replicas.get_mut(number).unwrap().peer_is_gone(leader, self.now);
        }
    }

    /// The milliseconds until another server leads. The old one must have no lease by then.
    fn succession(&mut self, old: u64) -> i64 {
        let began = self.now;
        for _ in 0..2000 {
            self.pass(5);
            if self.leaders().iter().any(|leader| *leader != old) {
                assert!(!self.replicas[&old].lease().holds(self.now));
                return self.now.since_ns(began) / MILLISECOND;
            }
        }
        panic!("no other server leads");
    }

    fn pause(&mut self, number: u64, milliseconds: i64) {
        let paused = self.replicas.remove(&number).unwrap();
        self.pass(milliseconds);
        self.replicas.insert(number, paused);
    }

    fn tick_ms(&mut self) -> i64 {
        self.leader().pace.tick_ns() / MILLISECOND
    }
}

#[test]
fn a_majority_that_has_lost_the_leader_votes_when_the_lease_has_ended() {
    for phase in (0..150).step_by(15) {
        let (mut pool, old) = adaptive();
        pool.pass(phase);
        // The old leader runs behind a firewall.
        pool.cut.insert(old);
        pool.hint(&pool.followers(old), old);

        let took = pool.succession(old);
        assert!(took < 450, "{took}");
    }
}

#[test]
fn a_silent_leader_is_replaced_after_about_a_second() {
    let (mut pool, old) = adaptive();
    pool.cut.insert(old);

    let took = pool.succession(old);
    assert!((500..1200).contains(&took), "{took}");
}

#[test]
fn a_written_multiplier_keeps_its_election_timeout() {
    let mut pool = Pool::timed(&["a", "b", "c"], Timing::of_multiplier(5));
    pool.pass(10_000);
    let old = reign(&mut pool).0;
    pool.cut.insert(old);

    let took = pool.succession(old);
    assert!(took > 2600, "{took}");
}

#[test]
fn false_hints_and_the_hint_of_one_follower_cause_no_election() {
    let (mut pool, leader) = adaptive();
    let before = reign(&mut pool);
    let followers = pool.followers(leader);
    for _ in 0..100 {
        pool.hint(&followers, leader);
        pool.pass(35);
    }

    pool.deaf.insert(followers[0]);
    pool.hint(&followers[..1], leader);
    pool.pass(2000);
    pool.pause(leader, 400);
    pool.pass(2000);
    assert_eq!(reign(&mut pool), before);
}

#[test]
fn a_leader_that_names_no_tick_keeps_its_long_lease() {
    let mut pool = Pool::timed(&["a", "b", "c"], Timing::of_multiplier(5).adaptive());
    pool.is_older = true;
    pool.pass(10_000);
    let old = reign(&mut pool).0;
    pool.cut.insert(old);
    pool.hint(&pool.followers(old), old);

    let took = pool.succession(old);
    assert!(took > 2700, "{took}");
}

#[test]
fn pauses_lengthen_the_timeouts_for_some_minutes() {
    let (mut pool, leader) = adaptive();
    let before = reign(&mut pool);
    assert_eq!(pool.tick_ms(), 75);

    for pause in [400, 400, 1000, 2000] {
        pool.pause(leader, pause);
        pool.pass(3000);
    }
    assert_eq!((reign(&mut pool), pool.tick_ms()), (before, 375));

    pool.pass(200_000);
    assert_eq!((reign(&mut pool), pool.tick_ms()), (before, 75));
}

#[test]
fn a_stall_of_the_disks_causes_no_election_while_the_processes_run() {
    let (mut pool, leader) = adaptive();
    let before = reign(&mut pool);
    let followers = pool.followers(leader);

    let stalled = pool.replicas.remove(&leader).unwrap();
    pool.turns.clear();
    pool.pass(400);
    for number in &followers {
        assert_eq!(pool.turns[number].iter().filter(|turn| turn.silent_leader.is_some()).count(), 1);
        pool.replicas.get_mut(number).unwrap().peer_runs(leader);
    }
    pool.pass(1600);
    pool.replicas.insert(leader, stalled);
    pool.pass(200_000);
    assert_eq!((reign(&mut pool), pool.tick_ms()), (before, 75));

    let stalled: Vec<_> = followers.iter().map(|number| pool.replicas.remove_entry(number).unwrap()).collect();
    pool.pass(2000);
    pool.replicas.extend(stalled);
    pool.pass(2000);
    assert_eq!(reign(&mut pool), before);
}

#[test]
fn a_false_alarm_doubles_the_timeouts_and_a_hand_over_does_not() {
    let (mut pool, _) = adaptive();
    let heir = pool.leader().heir().unwrap().id.clone();
    pool.leader().hand_over(&heir).unwrap();
    pool.pass(2000);
    assert_eq!((pool.leaders(), pool.tick_ms()), (vec![number_of(&heir)], 75));

    pool.cut.insert(number_of(&heir));
    pool.pass(3000);
    pool.cut.clear();
    pool.pass(100_000);
    assert_eq!(pool.tick_ms(), 150);
}

#[test]
fn a_hand_over_completes_the_pending_writes_first() {
    let mut pool = Pool::new(&["a", "b", "c", "d", "e"]);
    pool.pass(3000);
    let old = reign(&mut pool).0;
    let heir = pool.leader().heir().unwrap().id.clone();

    // Only the heir gets the entry at first, which is no majority.
    pool.deaf.extend(pool.followers(old).into_iter().filter(|number| *number != number_of(&heir)));
    pool.leader().propose(ProposalId(1), set("pending")).unwrap();
    pool.pass(5);
    pool.leader().hand_over(&heir).unwrap();
    pool.leader().propose(ProposalId(2), set("refused")).unwrap();
    pool.pass(50);
    pool.deaf.clear();

    pool.pass(1000);
    assert_eq!((pool.leaders(), pool.answers(old)), (vec![number_of(&heir)], vec![(2, false), (1, true)]));
}

#[test]
fn a_leader_knows_when_its_majority_stops_answering() {
    let (mut pool, leader) = adaptive();
    let mut unanswered_within = |deaf: &[u64], milliseconds: i64| {
        pool.deaf = deaf.iter().copied().collect();
        let step = |_: &i64| {
            pool.pass(5);
            pool.replicas[&leader].is_unanswered(pool.now)
        };
        (0..milliseconds / 5).filter(step).last().map(|step| 5 * (step + 1))
    };
    let follower = ["a", "b"].map(number_of).into_iter().find(|number| *number != leader).unwrap();

    assert_eq!(unanswered_within(&[follower], 2000), None);
    assert_eq!(unanswered_within(&[leader], 320), Some(320));
    assert!(unanswered_within(&[], 2000).is_some_and(|last| last < 500));
}

#[test]
fn a_leader_that_hears_nothing_is_replaced_while_writes_still_wait_for_it() {
    for phase in (0..750).step_by(50) {
        let (mut pool, old) = adaptive();
        pool.pass(phase);
        pool.deaf.insert(old);

        let took = pool.succession(old);
        assert!(took < 4500, "{took}");
    }
}

#[test]
fn the_servers_elect_a_leader_soon_after_a_partition_of_all_has_ended() {
    for length in (12_000..18_000).step_by(500) {
        let (mut pool, _) = adaptive();
        pool.cut.extend(pool.replicas.keys());
        pool.pass(length);
        assert!(pool.leaders().is_empty());

        pool.cut.clear();
        pool.pass(1200);
        assert_eq!(pool.leaders().len(), 1, "{length}");
    }
}

#[test]
fn a_candidate_whose_requests_were_lost_wins_in_the_same_term() {
    let mut pool = Pool::timed(&["a", "b", "c"], Timing::of_multiplier(5));
    let candidate = (0..4000).find_map(|_| {
        pool.pass(5);
        let mut rafts = pool.replicas.values().map(|replica| &replica.node.raft);
        rafts.find(|raft| raft.state == StateRole::Candidate).map(|raft| (raft.id, raft.term))
    });
    let candidate = candidate.expect("one of them campaigns");

    pool.cut.insert(candidate.0);
    pool.pass(100);
    pool.cut.clear();
    pool.pass(1200);
    assert_eq!(reign(&mut pool), candidate);
}

#[test]
fn a_leader_is_doubted_before_it_is_replaced_but_not_on_a_slow_link() {
    let is_doubted = |pool: &Pool, leader| pool.replicas[&leader].doubted_from().is_some_and(|from| from <= pool.now);

    let (mut pool, old) = adaptive();
    pool.cut.insert(old);
    pool.pass(500);
    assert!(is_doubted(&pool, old) && pool.leaders() == [old]);

    // Each message takes 0.8 s.
    let mut pool = Pool::timed(&["a", "b", "c"], Timing::of_multiplier(5));
    pool.pass(10_000);
    let leader = reign(&mut pool).0;
    pool.delay_ms = 800;
    pool.pass(5000);
    for _ in 0..200 {
        pool.pass(50);
        assert!(pool.leaders() == [leader] && !is_doubted(&pool, leader));
    }
}
