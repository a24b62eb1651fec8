//! Servers that the recovery of a managed cluster has left out, and that have not been invited yet.

use state::Level;

use super::repair::THREE;
use super::{Pool, founding};
use crate::{LogStore, Side, number_of};

/// The leader is recovered alone, and takes a second key. With `is_behind`, it has missed another one. The two lost
/// servers then return. The survivor is the first ID.
fn recovered(is_behind: bool) -> (Pool, [&'static str; 3]) {
    let (mut pool, ids) = Pool::started(&THREE);
    pool.write("common");
    let mut image = pool.image(ids[0]);
    let known = pool.replica(ids[0]).configuration();

    let mut recovered = known.recovered(founding(&ids[..1]).peers, image.last_index(), Level::REPAIR);
    recovered.recovery.as_mut().unwrap().left_out = Some(Default::default());
    image.set_configuration(recovered.encode()).unwrap();

    if is_behind {
        pool.write("missed");
    }
    let lost = [ids[1], ids[2]].map(|id| (id, pool.image(id)));
    pool.replicas.clear();
    pool.add_on(ids[0], None, image);
    pool.pass(1000);
    pool.write("new");

    for (id, image) in lost {
        pool.add_on(id, None, image);
    }
    pool.pass(8000);

    // Without gossip, only a leader meets the other history.
    let mut lost = [ids[1], ids[2]];
    lost.sort_by_key(|id| !pool.replica(id).is_leader());
    (pool, [ids[0], lost[0], lost[1]])
}

impl Pool {
    /// The lost servers notice that the survivor is silent, and open their files again.
    fn lose_survivor(&mut self, id: &str) {
        self.cut.insert(number_of(id));
        self.pass(20_000);
    }

    fn has_leader_among(&mut self, ids: [&str; 2]) -> bool {
        ids.iter().any(|id| self.replica(id).is_leader())
    }

    fn order_to_follow(&mut self, id: &str, other: &str) {
        let now = self.now;
        self.replica(id).discard_history(&format!("{other}:8300"), now).unwrap();
    }
}

#[test]
fn they_elect_no_leader_without_the_survivor() {
    let (mut pool, [survivor, first, second]) = recovered(false);
    assert!([first, second].iter().all(|id| pool.replica(id).is_departing()));

    pool.lose_survivor(survivor);
    assert!(!pool.replica(first).is_departing() && !pool.has_leader_among([first, second]));

    // One restarts, and the other has never met the survivor.
    let image = pool.image(first);
    pool.add_on(first, None, image);
    pool.replica(second).node.mut_store().configuration.memory = Default::default();
    pool.pass(20_000);
    assert!(!pool.has_leader_among([first, second]));
    assert_eq!(pool.replica(first).identity().side, Side::Out);
}

#[test]
fn they_can_be_recovered_without_the_survivor() {
    let (mut pool, [survivor, lost @ ..]) = recovered(false);
    pool.lose_survivor(survivor);

    lost.iter().for_each(|id| pool.recover(id, &lost));
    pool.pass(5000);
    assert!(pool.has_leader_among(lost));
}

#[test]
fn a_file_for_all_keeps_the_writes_of_a_survivor_that_starts_last() {
    let (mut pool, all @ [survivor, lost @ ..]) = recovered(false);
    pool.lose_survivor(survivor);

    all.iter().for_each(|id| pool.recover(id, &all));
    pool.pass(8000);
    assert!(!pool.has_leader_among(lost));

    pool.cut.clear();
    pool.pass(15_000);
    assert_eq!(all.map(|id| pool.keys(id)), [2; 3]);
}

#[test]
fn an_order_ends_when_the_survivor_is_ordered_the_other_way() {
    let (mut pool, all @ [survivor, first, second]) = recovered(true);
    pool.order_to_follow(first, survivor);
    pool.pass(3000);

    pool.order_to_follow(survivor, second);
    pool.pass(40_000);
    assert!(pool.has_leader_among([first, second]));
    assert!(all.iter().all(|id| !pool.replica(id).identity().is_left_out));
}

#[test]
fn an_order_does_not_hide_the_writes_in_the_files() {
    let (mut pool, [survivor, first, _]) = recovered(true);
    pool.order_to_follow(first, survivor);

    let files = pool.replica(first).stored_history();
    assert!(pool.replica(survivor).configuration().lacks_writes_of(&files));
}
