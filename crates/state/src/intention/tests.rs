//! Precedence, upstreams, and intentions from old archives.

use serde_json::json;

use super::{Connection, Intention, IntentionCheck, IntentionList, IntentionMatch, IntentionUpstreams};
use crate::snapshot::{Record, Restore};
use crate::{Index, Limits, Query, ReadSet, State, Touched};

fn put(state: &mut State, destination: &str, sources: &[(&str, &str)]) -> Touched {
    let sources: Vec<_> = sources.iter().map(|(name, action)| json!({"Name": name, "Action": action})).collect();
    state.put_entry(&json!({"Kind": "service-intentions", "Name": destination, "Sources": sources})).unwrap()
}

fn check(state: &State, source: &str, destination: &str) -> (bool, Option<i64>) {
    let (source_name, destination_name) = (source.into(), destination.into());
    let check = Connection { source_name, destination_name, source_type: "consul".into(), ..Connection::default() };
    let decision = state.answer(&IntentionCheck { check });
    (decision.allowed, decision.intention.map(|intention| intention.precedence))
}

#[test]
fn the_most_specific_intention_decides() {
    let mut state = State::default();
    assert_eq!(check(&state, "web", "db"), (true, None));
    put(&mut state, "*", &[("*", "deny"), ("admin", "allow")]);
    put(&mut state, "db", &[("*", "deny"), ("web", "allow")]);
    assert_eq!(check(&state, "web", "db"), (true, Some(9)));
    assert_eq!(check(&state, "admin", "db"), (false, Some(8)));
    assert_eq!(check(&state, "admin", "web"), (true, Some(6)));
    assert_eq!(check(&state, "db", "web"), (false, Some(5)));
}

#[test]
fn an_intention_for_a_peer_does_not_apply_to_a_local_service() {
    let mut state = State::default();
    state.limits.default_intention.allows = false;
    let source = json!({"Name": "web", "Peer": "other", "Action": "allow"});
    state.put_entry(&json!({"Kind": "service-intentions", "Name": "db", "Sources": [source]})).unwrap();
    assert_eq!(check(&state, "web", "db"), (false, None));
}

#[test]
fn a_match_wakes_only_for_its_destination() {
    let (mut state, mut seen) = (State::default(), ReadSet::default());
    IntentionMatch::destination("db").run(&state, &mut seen).unwrap();
    let mut wakes = |name| put(&mut state, name, &[("web", "allow")]).topics().any(|topic| seen.concerns(topic));
    assert_eq!([wakes("other"), wakes("db"), wakes("db"), wakes("*")], [false, true, false, true]);
}

#[test]
fn upstreams_are_the_other_allowed_services() {
    let mut state = State::default();
    for name in ["web", "db", "cache", "billing"] {
        state.put_instance(&json!({"Service": name}));
    }
    put(&mut state, "db", &[("web", "allow")]);
    put(&mut state, "billing", &[("*", "deny")]);
    for (allows, expected) in [(true, &["cache", "db"][..]), (false, &["db"])] {
        state.limits.default_intention.allows = allows;
        let upstreams = state.answer(&IntentionUpstreams { service_name: "web".into() });
        assert_eq!(upstreams.iter().map(|service| &service.name).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn intentions_of_old_archives_become_config_entries() {
    let mut restore = Restore::new(Limits::default(), Index(9));
    for (id, namespace, source, action) in
        [("1", "*", "*", "deny"), ("2", "default", "web", "allow"), ("3", "x", "a", "allow")]
    {
        let old =
            json!({"ID": id, "SourceNS": namespace, "SourceName": source, "DestinationName": "db", "Action": action});
        restore.add(Record::LegacyIntention(Box::new(serde_json::from_value::<Intention>(old).unwrap())));
    }
    let state = restore.finish();
    assert_eq!(state.answer(&IntentionList {}).iter().map(|one| &one.id).collect::<Vec<_>>(), ["2", "1"]);
    assert_eq!([check(&state, "web", "db").0, check(&state, "a", "db").0], [true, false]);
}
