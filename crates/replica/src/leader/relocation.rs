//! Stores the new addresses of voters at once, if the leader has no majority without them.
//!
//! Such voters may run on copied disks, and their originals could return and elect a leader too. A new ID tells the two
//! sides apart. It must be there before the originals are, so this does not wait for gossip as other moves do.

use state::Level;
use wire::history_id::next_offset;

use super::TaskContext;
use super::autopilot::ServerFacts;
use super::raft_membership::answers;
use crate::{Peer, Relocation};

pub(super) fn due(look: &TaskContext<'_>, servers: &[ServerFacts]) -> Option<Relocation> {
    let voters = servers.iter().filter_map(|server| Some((server, server.peer.as_ref().filter(|peer| peer.voter)?)));
    let answering = voters.filter_map(|(server, peer)| Some((peer, address_in_use(server, peer)?)));
    let (stayed, moved): (Vec<_>, Vec<_>) = answering.partition(|(peer, address)| peer.address == *address);

    let is_majority = |count: usize| 2 * count > look.servers.voters();
    let is_due = !is_majority(stayed.len()) && is_majority(stayed.len() + moved.len());

    (is_due && look.state.level() >= Level::RELOCATION).then(|| Relocation {
        voters: moved.into_iter().map(|(peer, address)| Peer { address, ..peer.clone() }).collect(),
        id_offset: next_offset(look.servers.id_offset, look.wall),
    })
}

/// `None` if the server does not answer.
fn address_in_use(server: &ServerFacts, peer: &Peer) -> Option<String> {
    if server.is_leader {
        return Some(server.address.clone());
    }
    answers(server).then(|| server.progress.sender.map_or_else(|| peer.address.clone(), |sender| sender.to_string()))
}

#[cfg(test)]
mod tests {
    use state::{Index, Level, State};
    use wire::history_id::succeeds;

    use crate::leader::autopilot::servers;
    use crate::leader::tests::{Scene, id};
    use crate::{Change, Relocation};

    fn due(scene: &Scene) -> Option<Relocation> {
        super::due(&scene.look(), &servers(&scene.look(), &Default::default()))
    }

    /// Server `a` leads.
    fn scene(level: Level, moved: &[&str], silent: &[&str]) -> Scene {
        let mut scene = Scene::with_servers(&["a", "b", "c"]);
        scene.state = State::new(Default::default());
        scene.state.apply(Index(1), level.command());

        for name in moved {
            scene.progress_of(name).sender = Some(([10, 9, 9, name.as_bytes()[0]], 8300).into());
        }
        for name in silent {
            scene.progress_of(name).silent_ns = None;
        }
        scene
    }

    #[test]
    fn only_a_move_that_the_majority_needs_is_due() {
        let moves = |level, moved, silent| due(&scene(level, moved, silent)).map(|it| it.voters.len());

        assert_eq!(moves(Level::RELOCATION, &["b"], &[]), None);
        assert_eq!(moves(Level::RELOCATION, &[], &["b", "c"]), None);
        assert_eq!(moves(Level::RELOCATION, &["b"], &["c"]), Some(1));
        assert_eq!(moves(Level::RELOCATION, &["b", "c"], &[]), Some(2));
        assert_eq!(moves(Level::TIMELINE_TOKENS, &["b", "c"], &[]), None);
    }

    #[test]
    fn one_change_stores_all_addresses_and_a_later_id() {
        let mut scene = scene(Level::RELOCATION, &["b", "c"], &[]);
        let before = scene.servers.history_id();

        let relocation = due(&scene).unwrap();
        scene.servers.apply(1, &Change::Relocate(relocation));

        assert_eq!(scene.servers.peer(&id("c")).unwrap().address, "10.9.9.99:8300");
        assert!(succeeds(scene.servers.history_id(), before));
        assert_eq!(due(&scene), None);
    }
}
