//! Replacing the authority, and pruning its roots.

use wire::duration::GoDuration;
use wire::time::GoTime;

use super::{Authority, CaCommand, Config, Root};
use crate::{Applied, Command, Index, Outcome, State};

fn rotated(authority: &Authority, id: &str, at: i64) -> Authority {
    let mut next = authority.clone();
    next.config.get_or_insert_with(Config::default);
    next.activate(Root { id: id.to_owned(), ..Root::default() }, GoTime::from_unix(at, 0)).unwrap();
    next
}

fn replace(state: &mut State, based_on: u64, id: &str) -> Applied {
    let command = CaCommand::replace(Index(based_on), rotated(state.ca(), id, 0));
    state.apply(Index(state.applied().0 + 1), Command::Ca(command))
}

#[test]
fn a_change_that_is_based_on_an_old_state_is_refused() {
    let mut state = State::default();
    assert_eq!(replace(&mut state, 0, "a").outcome, Outcome::Done);
    assert!(matches!(replace(&mut state, 0, "b").outcome, Outcome::Failed(_)));
    // The archive of another cluster may have the same indexes.
    state.restored_at(Index(10), state.level());
    assert!(matches!(replace(&mut state, 1, "b").outcome, Outcome::Failed(_)));
    assert_eq!(state.ca().active_root().unwrap().id, "a");
    assert!(!replace(&mut state, 10, "b").touched.is_empty());
}

#[test]
fn storing_the_same_authority_wakes_no_watcher() {
    let mut state = State::default();
    replace(&mut state, 0, "a");
    let same = CaCommand::replace(Index(1), Authority::clone(state.ca()));
    assert!(state.apply(Index(2), Command::Ca(same)).touched.is_empty());
    assert_eq!(state.ca_index(), Index(1));
}

#[test]
fn an_old_root_is_trusted_for_two_leaf_lifetimes() {
    let mut authority = rotated(&rotated(&Authority::default(), "a", 0), "b", 1000);
    for (now, trusted) in [(1200, vec!["a", "b"]), (1201, vec!["b"]), (1 << 32, vec!["b"])] {
        authority.prune(GoDuration::from_secs(100), GoTime::from_unix(now, 0));
        assert_eq!(authority.roots.keys().collect::<Vec<_>>(), trusted);
    }
}
