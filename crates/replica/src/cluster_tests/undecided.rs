//! What a deposed leader says about the proposals in its log.

use super::{Pool, reign, set};
use crate::{Error, ProposalId, TermEnd};

/// The leader hears nothing more. Its followers get the first proposal, and not the second. Returns once it is deposed.
fn deposed() -> (Pool, u64) {
    let mut pool = Pool::new(&["a", "b", "c"]);
    pool.pass(3000);
    let old = reign(&mut pool).0;

    pool.deaf.insert(old);
    pool.leader().propose(ProposalId(1), set("sent")).unwrap();
    pool.pass(5);
    pool.cut.insert(old);
    pool.leader().propose(ProposalId(2), set("unsent")).unwrap();

    for _ in 0..1000 {
        pool.pass(5);
        if pool.leaders().iter().filter(|leader| **leader != old).count() == 1 && !pool.replicas[&old].is_leader() {
            assert_eq!(results(&pool, old), []);
            return (pool, old);
        }
    }
    panic!("no other server leads");
}

fn results(pool: &Pool, number: u64) -> Vec<(u64, Option<Error>)> {
    let answers = pool.turns[&number].iter().flat_map(|turn| &turn.answers);
    let mut results: Vec<_> = answers.map(|(id, answer)| (id.0, answer.clone().err())).collect();
    results.sort_by_key(|(id, _)| *id);
    results
}

#[test]
fn the_entries_of_the_next_leader_decide() {
    let (mut pool, old) = deposed();
    pool.cut.clear();
    pool.deaf.clear();

    pool.pass(500);
    assert_eq!(results(&pool, old), [(1, None), (2, Some(Error::NotLeader))]);
    assert!(pool.agree());
}

#[test]
fn a_peer_tells_a_server_that_the_next_leader_cannot_reach() {
    let (mut pool, old) = deposed();
    let end = pool.leader().stats().term_end;
    assert!(pool.turns[&old].iter().any(|turn| turn.undecided_term == Some(end.term)));

    pool.replicas.get_mut(&old).unwrap().learn_term_end(end);
    pool.pass(5);
    assert_eq!(results(&pool, old), [(1, None), (2, Some(Error::NotLeader))]);

    pool.cut.clear();
    pool.deaf.clear();
    pool.pass(1000);
    assert!(pool.agree());
}

#[test]
fn without_news_of_its_own_history_the_outcome_is_unknown() {
    let (mut pool, old) = deposed();
    let end = pool.leader().stats().term_end;
    for other in [TermEnd { epoch: end.epoch + 1, ..end }, TermEnd { term: end.term + 1, ..end }] {
        pool.replicas.get_mut(&old).unwrap().learn_term_end(other);
    }

    pool.pass(1500);
    assert_eq!(results(&pool, old), [(1, Some(Error::Lost)), (2, Some(Error::Lost))]);
}
