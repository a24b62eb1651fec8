//! The rules of membership, each with servers that come and go. Server `a` leads.

use state::autopilot::Config;
use wire::time::GoTime;

use super::{RaftMembership, Step};
use crate::leader::autopilot::{Stability, failure_tolerance, servers};
use crate::leader::tests::{SECOND, Scene, address, at, id, server};
use crate::leader::{Admission, Progress, Status};
use crate::{Change, Peer, number_of};

const PATIENCE: i64 = 600;

struct Watch {
    scene: Scene,
    membership: RaftMembership,
    stability: Stability,
    config: Config,
}

impl Watch {
    fn over(names: &[&str]) -> Self {
        let scene = Scene::with_servers(names);
        Watch { scene, membership: Default::default(), stability: Default::default(), config: Config::default() }
    }

    /// Runs the task at the given time, applies its decision and returns a summary.
    fn look(&mut self, seconds: i64) -> Option<String> {
        let look = self.scene.look();
        let facts = servers(&look, &self.config);
        let before = failure_tolerance(&facts);
        self.stability.note(&facts, at(seconds), GoTime::from_unix(seconds, 0));
        self.membership.meet(&self.scene.members, &self.scene.servers);
        let step = self.membership.decide(&facts, &self.stability, &self.config, PATIENCE * SECOND, at(seconds));
        let step = step?;
        let name = |id: &str| facts.iter().find(|server| server.id == id).map(|server| server.name.clone());
        let said = match &step {
            Step::Change(Change::Put(peer)) => {
                let name = name(&peer.id).unwrap_or_default();
                format!("{name} {}", if peer.voter { "votes" } else { "learns" })
            }
            Step::Change(Change::Remove(gone) | Change::Dismiss(gone)) => {
                match name(gone).filter(|name| !name.is_empty()) {
                    Some(name) => format!("{name} is removed"),
                    None => "an old entry is removed".to_owned(),
                }
            }
            Step::Change(Change::Relocate(_)) => unreachable!("another module decides that"),
            Step::ForceLeave(name) => format!("{name} leaves"),
        };
        if let Step::ForceLeave(name) = &step {
            self.scene.members.iter_mut().filter(|it| it.name == *name).for_each(|it| it.status = Status::Left);
        }
        if let Step::Change(change) = step {
            self.scene.servers.apply(1, &change);
            // It catches up at once.
            let up_to_date = Progress { last_index: 1000, silent_ns: Some(0), sender: None };
            self.scene.progress.entry(number_of(change.id())).or_insert(up_to_date);
            if matches!(change, Change::Remove(_)) {
                let look = self.scene.look();
                assert!(failure_tolerance(&servers(&look, &self.config)) >= before, "{said} costs tolerance");
            }
        }
        Some(said)
    }

    /// The number of voters a minute after these servers have failed.
    fn voters_without(&mut self, names: &[&str], seconds: i64) -> usize {
        for name in names {
            self.fails(name);
        }
        assert_eq!(self.look(seconds), None, "they may only restart");

        for later in 1..60 {
            self.look(seconds + later);
        }
        self.scene.servers.voters()
    }

    fn fails(&mut self, name: &str) {
        self.scene.members.iter_mut().filter(|member| member.name == name).for_each(|it| it.status = Status::Failed);
        self.scene.progress_of(name).silent_ns = Some(60 * SECOND);
    }

    fn returns(&mut self, name: &str) {
        self.scene.members.iter_mut().filter(|member| member.name == name).for_each(|it| it.status = Status::Alive);
        self.scene.progress_of(name).silent_ns = Some(0);
    }
}

fn said(text: &str) -> Option<String> {
    Some(text.to_owned())
}

#[test]
fn a_new_server_votes_after_the_stabilization_time() {
    let mut watch = Watch::over(&["a"]);
    watch.scene.members.push(server("b"));
    assert_eq!(watch.look(0), said("b learns"));
    assert_eq!(watch.look(1), None);
    assert_eq!(watch.look(10), None);
    assert_eq!(watch.look(11), said("b votes"));
    assert_eq!(watch.look(12), None);
    // A lagging server is unhealthy. Its stabilization time starts once it has caught up.
    watch.scene.members.push(server("c"));
    assert_eq!(watch.look(20), said("c learns"));
    watch.scene.progress_of("c").last_index = 10;
    assert_eq!(watch.look(40), None);
    watch.scene.progress_of("c").last_index = 990;
    assert_eq!(watch.look(41), None);
    assert_eq!(watch.look(51), said("c votes"));
    let mut replica = server("d");
    replica.server.as_mut().unwrap().read_replica = true;
    watch.scene.members.push(replica);
    assert_eq!(watch.look(60), said("d learns"));
    assert_eq!(watch.look(90), None);
}

#[test]
fn a_server_that_may_not_join_is_left_out() {
    let mut watch = Watch::over(&["a"]);
    watch.scene.members.push(server("b"));
    for admission in [Admission::Unknown, Admission::Refused("it belongs to another cluster".to_owned())] {
        watch.scene.members[1].server.as_mut().unwrap().admission = admission;
        assert_eq!(watch.look(0), None);
    }
    watch.scene.members[1].server.as_mut().unwrap().admission = Admission::New;
    for member in &mut watch.scene.members {
        member.server.as_mut().unwrap().bootstrap = true;
    }
    assert_eq!(watch.look(1), said("b learns"), "it is empty, so it has founded no cluster");
}

#[test]
fn a_failed_server_keeps_its_vote_until_it_was_gone_for_long() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    assert_eq!(watch.look(0), None);
    watch.fails("b");
    assert_eq!(watch.look(1), None);
    assert_eq!(watch.look(PATIENCE), None);
    // It returns and fails again, which restarts its timer.
    watch.returns("b");
    assert_eq!(watch.look(PATIENCE + 1), None);
    watch.fails("b");
    assert_eq!(watch.look(PATIENCE + 2), None);
    assert_eq!(watch.look(2 * PATIENCE + 1), None);
    assert_eq!(watch.look(2 * PATIENCE + 2), said("b is removed"));
    assert_eq!(watch.look(2 * PATIENCE + 3), said("b leaves"));
    assert_eq!(watch.look(2 * PATIENCE + 4), None);
    // With only two voters, neither is removed, no matter how long it is down.
    watch.fails("c");
    assert_eq!(watch.look(3 * PATIENCE), None);
    assert_eq!(watch.look(9 * PATIENCE), None);
}

#[test]
fn a_server_that_still_answers_raft_is_not_gone() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    watch.fails("b");
    watch.scene.progress_of("b").silent_ns = Some(0);
    assert_eq!(watch.look(0), None);
    assert_eq!(watch.look(9 * PATIENCE), None);
}

#[test]
fn a_healthy_replacement_takes_over_the_vote_of_a_failed_server() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    assert_eq!(watch.look(0), None);
    watch.fails("b");
    watch.fails("c");
    watch.returns("c");
    assert_eq!(watch.look(1), None);
    watch.scene.members.push(server("d"));
    assert_eq!(watch.look(2), said("d learns"));
    assert_eq!(watch.look(3), None);
    assert_eq!(watch.look(13), said("d votes"));
    assert_eq!(watch.look(14), said("b is removed"));
    assert_eq!(watch.look(15), said("b leaves"));
    // It replaces only one server.
    watch.fails("c");
    assert_eq!(watch.look(16), None);
    assert_eq!(watch.look(17), None);
}

#[test]
fn a_failed_server_is_given_up_where_there_is_a_voter_to_spare() {
    let mut watch = Watch::over(&["a", "b", "c", "d"]);
    assert_eq!(watch.look(0), None);
    watch.fails("b");
    assert_eq!(watch.look(1), None);
    assert_eq!(watch.look(10), None, "it may only restart");
    assert_eq!(watch.look(11), said("b is removed"));
    assert_eq!(watch.look(12), said("b leaves"));
    watch.fails("c");
    assert_eq!(watch.look(13), None);
    assert_eq!(watch.look(60), None);
}

#[test]
fn autopilots_configuration_is_respected() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    watch.config.min_quorum = 3;
    watch.fails("b");
    assert_eq!(watch.look(0), None);
    assert_eq!(watch.look(2 * PATIENCE), None);
    watch.config = Config { cleanup_dead_servers: false, ..Config::default() };
    assert_eq!(watch.look(2 * PATIENCE), None);
    watch.config = Config::default();
    assert_eq!(watch.look(2 * PATIENCE), said("b is removed"));
}

#[test]
fn a_server_that_left_is_removed_and_votes_as_soon_as_it_is_back() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    watch.config.cleanup_dead_servers = false;
    watch.scene.members[1].status = Status::Left;
    assert_eq!(watch.look(0), None, "the others have not answered since");
    assert_eq!(watch.look(1), said("b is removed"));
    assert_eq!(watch.look(1), None);
    watch.returns("b");
    watch.scene.members[1].server.as_mut().unwrap().admission = Admission::Returning;
    assert_eq!(watch.look(2), said("b learns"));
    watch.scene.progress_of("b").last_index = 10;
    assert_eq!(watch.look(3), None, "it has not caught up");
    watch.scene.progress_of("b").last_index = 1000;
    assert_eq!(watch.look(4), said("b votes"));
}

#[test]
fn a_pruned_server_is_removed_like_one_that_left() {
    for was_seen_failing in [false, true] {
        let mut watch = Watch::over(&["a", "b", "c"]);
        watch.config.cleanup_dead_servers = false;
        if was_seen_failing {
            watch.fails("b");
        }
        assert_eq!(watch.look(0), None);

        watch.fails("b");
        watch.scene.members.remove(1);
        assert_eq!(watch.look(1), None, "the others have not answered since");
        assert_eq!(watch.look(2), said("an old entry is removed"));
        assert!(watch.scene.servers.peer(&id("b")).is_none());
    }
}

#[test]
fn a_server_that_gossip_does_not_list_keeps_its_vote_unless_it_was_pruned() {
    let stays = |change: &dyn Fn(&mut Watch)| {
        let mut watch = Watch::over(&["a", "b", "c"]);
        watch.look(0);
        change(&mut watch);
        (1..5).all(|second| watch.look(second).is_none())
    };
    let vanishes = |watch: &mut Watch| {
        watch.fails("b");
        watch.scene.members.remove(1)
    };

    assert!(stays(&|watch| drop(watch.scene.members.remove(1))), "it answers Raft");
    assert!(
        stays(&|watch| {
            vanishes(watch);
            watch.membership = RaftMembership::default();
        }),
        "the leader has restarted, and has not met it yet"
    );
    assert!(
        stays(&|watch| {
            let mut stranger = vanishes(watch);
            stranger.id = id("d");
            stranger.server.as_mut().unwrap().admission = Admission::Refused("another cluster".to_owned());
            watch.scene.members.push(stranger);
        }),
        "a stranger has taken its name"
    );
}

#[test]
fn a_server_that_left_keeps_its_vote_while_it_could_be_needed() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    watch.fails("b");
    assert_eq!(watch.look(0), None);
    watch.scene.members[2].status = Status::Left;
    assert_eq!(watch.look(1), None, "the leader and either of the others are a majority");
    // It was still running when the other server left.
    watch.scene.progress_of("b").silent_ns = Some(0);
    assert_eq!(watch.look(2), said("c is removed"));
    // Two that leave at the same time run on until they are removed.
    let mut watch = Watch::over(&["a", "b", "c"]);
    watch.scene.members[1].status = Status::Left;
    watch.scene.members[2].status = Status::Left;
    assert_eq!(watch.look(0), None);
    let mut removed = [watch.look(1), watch.look(1)];
    removed.sort();
    assert_eq!(removed, [said("b is removed"), said("c is removed")]);
}

#[test]
fn a_leader_that_has_not_heard_of_a_return_removes_nobody() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    watch.scene.members[1].status = Status::Left;
    assert_eq!(watch.look(0), None);
    assert_eq!(watch.look(1), said("b is removed"));
    // Another leader has added it again.
    watch.membership.lead();
    let peer = Peer { id: id("b"), address: address(&watch.scene.members[1]), voter: true };
    watch.membership.meet(&watch.scene.members, &watch.scene.servers);
    watch.scene.servers.apply(2, &Change::Put(peer));
    assert_eq!(watch.look(10), None);
    assert_eq!(watch.look(20), None);
    watch.returns("b");
    assert_eq!(watch.look(21), None);
    watch.scene.members[1].status = Status::Left;
    assert_eq!(watch.look(22), None);
    assert_eq!(watch.look(23), said("b is removed"), "this time it has left");
}

#[test]
fn the_next_leader_knows_who_had_a_vote_and_which_name() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    watch.scene.members[1].status = Status::Left;
    assert_eq!(watch.look(0), None);
    assert_eq!(watch.look(1), said("b is removed"));
    watch.returns("b");
    assert_eq!(watch.look(2), said("b learns"));
    watch.membership.lead();
    watch.stability = Stability::default();
    assert_eq!(watch.look(3), said("b votes"), "it is no new server");
    // Reinstalled at another address while there was no leader.
    watch.scene.progress_of("c").silent_ns = Some(60 * SECOND);
    watch.scene.members[2].id = id("c2");
    watch.scene.members[2].server.as_mut().unwrap().address = "10.9.9.9:8300".parse().unwrap();
    watch.membership.lead();
    assert_eq!(watch.look(4), said("an old entry is removed"));
}

#[test]
fn a_reinstalled_server_inherits_the_vote_of_its_old_entry_at_once() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    assert_eq!(watch.look(0), None);
    watch.fails("b");
    watch.fails("c");
    watch.returns("c");
    // The same name and address, and an empty disk.
    watch.scene.members[1].status = Status::Alive;
    watch.scene.members[1].id = id("b2");
    assert_eq!(watch.look(1), said("an old entry is removed"));
    assert_eq!(watch.look(1), said("b learns"));
    assert_eq!(watch.look(1), said("b votes"));
    assert_eq!(watch.look(2), None);
    // It replaced its own entry only.
    watch.fails("c");
    assert_eq!(watch.look(3), None);
    // The same at another address, which a machine in a container may get. The leader knows the name.
    watch.returns("c");
    assert_eq!(watch.look(4), None);
    watch.scene.progress_of("c").silent_ns = Some(60 * SECOND);
    watch.scene.members[2].id = id("c2");
    watch.scene.members[2].server.as_mut().unwrap().address = "10.9.9.9:8300".parse().unwrap();
    assert_eq!(watch.look(5), said("an old entry is removed"));
    assert_eq!(watch.look(5), said("c learns"));
}

#[test]
fn a_server_that_restarts_at_once_with_a_new_id_is_no_fourth_voter() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    assert_eq!(watch.look(0), None);
    watch.scene.members[1].id = id("b2");
    assert_eq!(watch.look(1), None);
    watch.scene.progress_of("b").silent_ns = Some(SECOND);
    assert_eq!(watch.look(2), said("an old entry is removed"));
    assert_eq!(watch.look(2), said("b learns"));
}

#[test]
fn servers_that_swap_their_addresses_replace_nobody() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    let (b, c) = (address(&watch.scene.members[1]), address(&watch.scene.members[2]));
    watch.scene.members[1].server.as_mut().unwrap().address = c.parse().unwrap();
    watch.scene.members[2].server.as_mut().unwrap().address = b.parse().unwrap();
    let mut moved = [watch.look(0), watch.look(1)];
    moved.sort();
    assert_eq!(moved, [said("b votes"), said("c votes")]);
    assert_eq!(watch.look(2), None);
    assert_eq!(watch.scene.servers.peer(&id("b")).unwrap().address, c);
}

#[test]
fn a_new_address_is_stored_only_if_the_server_answers_from_there() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    let old = address(&server("b")).parse().ok();
    let new = "10.9.9.9:8300".parse().unwrap();
    watch.scene.members[1].server.as_mut().unwrap().address = new;

    watch.scene.progress_of("b").sender = old;
    assert_eq!(watch.look(0), None);
    *watch.scene.progress_of("b") = Progress { last_index: 1000, silent_ns: Some(60 * SECOND), sender: Some(new) };
    assert_eq!(watch.look(1), None, "it may have another history");

    watch.returns("b");
    assert_eq!(watch.look(2), said("b votes"));
}

#[test]
fn the_leader_notes_its_own_new_address() {
    let mut watch = Watch::over(&["a", "b", "c"]);
    watch.scene.members[0].server.as_mut().unwrap().address = "10.9.9.9:8300".parse().unwrap();
    assert_eq!(watch.look(0), said("a votes"));
    assert_eq!(watch.scene.servers.peer(&id("a")).unwrap().address, "10.9.9.9:8300");
    assert_eq!(watch.look(1), None);
}

#[test]
fn a_running_server_that_was_removed_returns_after_a_pause() {
    let mut watch = Watch::over(&["a", "b"]);
    assert_eq!(watch.look(0), None);
    watch.scene.servers.apply(1, &Change::Remove(id("b")));
    assert_eq!(watch.look(1), None);
    assert_eq!(watch.look(3), said("b learns"));
}

#[test]
fn failed_servers_lose_their_votes_if_the_cluster_then_tolerates_more() {
    let five = || Watch::over(&["a", "b", "c", "d", "e"]);
    assert_eq!(five().voters_without(&["b", "c"], 100), 3);
    assert_eq!(five().voters_without(&["b"], 100), 5, "four voters tolerate no more failures");

    let seven = || Watch::over(&["a", "b", "c", "d", "e", "f", "g"]);
    assert_eq!(seven().voters_without(&["b", "c", "d"], 100), 5);
}

#[test]
fn a_server_that_was_stopped_loses_its_vote_unless_that_was_long_ago() {
    for (stopped, voters) in [(95, 2), (10, 3)] {
        let mut watch = Watch::over(&["a", "b", "c"]);
        watch.membership.note_stop(number_of(&id("b")), at(stopped));
        assert_eq!(watch.voters_without(&["b"], 100), voters);
    }
}

#[test]
fn a_renamed_server_counts_once() {
    for (status, place) in [(Status::Failed, 0), (Status::Failed, 3), (Status::Left, 0), (Status::Left, 3)] {
        let mut watch = Watch::over(&["a", "b", "c"]);
        let old = crate::leader::Member { name: "old".to_owned(), status, ..server("b") };
        watch.scene.members.insert(place, old);

        let facts = servers(&watch.scene.look(), &watch.config);
        assert_eq!((facts.len(), failure_tolerance(&facts)), (3, 1));
        assert_eq!(watch.voters_without(&["b"], 0), 3);
    }
}
