//! Server `a` is configured at the address `old`.

use super::{Addresses, COPY_SILENCE_NS, HEARD_NS, Occupant};
use crate::{Configuration, Moment, number_of};

struct Scene {
    addresses: Addresses,
    configuration: Configuration,
    now: Moment,
    is_needed: bool,
}

impl Scene {
    fn gossiping(heard: &[&str]) -> Scene {
        let mut addresses = Addresses::default();
        addresses.set_gossiped(heard.iter().map(|address| (number_of("a"), (*address).to_owned())).collect());

        let configuration = Configuration::founding(7, [("a".to_owned(), "old".to_owned())]);
        Scene { addresses, configuration, now: Moment(1), is_needed: false }
    }

    fn admits(&mut self, address: &str) -> bool {
        self.addresses.admit(number_of("a"), address, &self.configuration, self.now)
    }

    /// Each of the `running` processes is the address that reaches it, its ID, and the address that it tells.
    fn finds(&mut self, running: &[[&str; 3]]) -> &str {
        let occupant = |asked: &String| {
            let [_, id, address] = running.iter().find(|[reached, ..]| reached == asked)?;
            Some(Occupant { id: (*id).to_owned(), address: (*address).to_owned(), ..Occupant::default() })
        };

        if let Some(search) = self.addresses.search(number_of("a"), &self.configuration) {
            let occupants: Vec<_> = search.addresses.iter().map(occupant).collect();
            self.addresses.settle(&search, &occupants, &self.configuration, self.is_needed, self.now);
        }
        self.addresses.of_member(number_of("a"), &self.configuration).unwrap()
    }
}

const ORIGINAL: [&str; 3] = ["old", "a", "old"];
const COPY: [&str; 3] = ["new", "a", "new"];

#[test]
fn a_member_moves_only_while_its_address_does_not_answer_with_its_id() {
    let mut scene = Scene::gossiping(&["new"]);
    assert_eq!(scene.finds(&[ORIGINAL, COPY]), "old");
    assert!(!scene.admits("new"));

    assert_eq!(scene.finds(&[]), "old");
    assert_eq!(scene.finds(&[["old", "b", "old"], COPY]), "new");
    assert!(scene.admits("new") && !scene.admits("old"));

    assert_eq!(scene.finds(&[ORIGINAL, COPY]), "old");
}

#[test]
fn a_message_moves_no_member() {
    let mut scene = Scene::gossiping(&[]);
    assert!(!scene.admits("new"));
    assert_eq!(scene.finds(&[COPY]), "old");
}

#[test]
fn a_member_that_is_heard_stays_although_it_takes_no_connection() {
    let mut scene = Scene::gossiping(&["new"]);
    assert!(scene.admits("old"));
    assert_eq!(scene.finds(&[COPY]), "old");

    scene.now = scene.now.after_ns(HEARD_NS);
    assert_eq!(scene.finds(&[COPY]), "new");
}

#[test]
fn an_original_waits_while_the_majority_needs_the_server_that_has_moved() {
    let mut scene = Scene::gossiping(&["new"]);
    scene.finds(&[COPY]);
    scene.admits("new");

    scene.is_needed = true;
    assert_eq!(scene.finds(&[ORIGINAL, COPY]), "new");
    scene.is_needed = false;
    assert_eq!(scene.finds(&[ORIGINAL, COPY]), "old");
}

#[test]
fn the_configured_address_may_be_an_alias() {
    let mut scene = Scene::gossiping(&[]);
    assert!(!scene.admits("advertised"));

    scene.finds(&[["old", "a", "advertised"]]);
    assert!(scene.admits("advertised"));
}

#[test]
fn gossip_decides_about_a_release_that_tells_no_id() {
    assert_eq!(Scene::gossiping(&["new"]).finds(&[["old", "", ""], ["new", "", ""]]), "new");
}

#[test]
fn a_copy_replaces_its_original_only_if_no_other_member_was_copied() {
    for (heard, stays_silent) in [(&["old"][..], false), (&["old", "new"], true)] {
        let Scene { mut addresses, configuration, now, .. } = Scene::gossiping(heard);
        addresses.note_original(number_of("b"), &configuration, now);

        addresses.forget_silent_original(now.after_ns(2 * COPY_SILENCE_NS));
        assert_eq!(addresses.is_copy(), stays_silent);
    }
}
