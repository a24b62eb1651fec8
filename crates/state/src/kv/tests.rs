//! Scenarios of the KV store: lists of commands with their results.
use std::sync::Arc;

use super::{Entry, Key, KeyList, KeyQuery, KvGet, KvKeys, KvList, KvsRequest, Octets, Op};
use crate::catalog::RegisterRequest;
use crate::session::{CREATE, Session, SessionRequest};
use crate::{Command, Found, Index, Outcome, Query, ReadSet, State, Topic};

fn put(state: &mut State, index: u64, op: Op, key: &str, value: &str, expected: u64) -> Outcome {
    let dir_ent = Entry {
        key: key.into(),
        value: Octets::copied(value.as_bytes()),
        modify_index: Index(expected),
        ..Entry::default()
    };
    let request = KvsRequest { op, dir_ent, ..KvsRequest::default() };
    state.apply(Index(index), Command::Kvs(request)).outcome
}

fn get(state: &State, key: &str) -> Found<Option<Arc<Entry>>> {
    KvGet(KeyQuery { key: key.into() }).run(state, &mut ReadSet::default()).unwrap()
}

fn list(state: &State, prefix: &str) -> (u64, Vec<String>) {
    let found = KvList(KeyQuery { key: prefix.into() }).run(state, &mut ReadSet::default()).unwrap();
    (found.index.0, found.answer.iter().map(|entry| entry.key.to_string()).collect())
}

#[test]
fn an_equal_write_moves_no_index_and_touches_nothing() {
    let mut state = State::default();
    put(&mut state, 5, Op::Set, "a", "1", 0);
    let dir_ent = Entry { key: "a".into(), value: Octets::copied(b"1"), ..Entry::default() };
    let request = KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() };
    let applied = state.apply(Index(6), Command::Kvs(request));
    assert!(applied.touched.is_empty());
    assert_eq!(get(&state, "a").index, Index(5));
    assert_eq!(get(&state, "zz").index, Index(5));
}

#[test]
fn check_and_set_follows_the_index() {
    let mut state = State::default();
    assert_eq!(put(&mut state, 5, Op::Cas, "a", "1", 0), Outcome::Decided(true));
    assert_eq!(put(&mut state, 6, Op::Cas, "a", "2", 0), Outcome::Decided(false));
    assert_eq!(put(&mut state, 7, Op::Cas, "a", "2", 4), Outcome::Decided(false));
    assert_eq!(put(&mut state, 8, Op::Cas, "a", "2", 5), Outcome::Decided(true));
    assert_eq!(put(&mut state, 9, Op::DeleteCas, "a", "", 5), Outcome::Decided(false));
    assert_eq!(put(&mut state, 10, Op::DeleteCas, "a", "", 8), Outcome::Decided(true));
    assert_eq!(put(&mut state, 11, Op::DeleteCas, "a", "", 8), Outcome::Decided(true));
    assert_eq!(put(&mut state, 12, Op::Cas, "a", "2", 8), Outcome::Decided(false));
}

#[test]
fn a_prefix_index_covers_its_deletions() {
    let mut state = State::default();
    put(&mut state, 5, Op::Set, "a/1", "1", 0);
    put(&mut state, 6, Op::Set, "a/2", "1", 0);
    put(&mut state, 7, Op::Set, "b", "1", 0);
    assert_eq!(list(&state, "a/"), (6, vec!["a/1".into(), "a/2".into()]));
    put(&mut state, 8, Op::Delete, "a/2", "", 0);
    assert_eq!(list(&state, "a/"), (8, vec!["a/1".into()]));
    assert_eq!(list(&state, "b"), (7, vec!["b".into()]));
    put(&mut state, 9, Op::DeleteTree, "a/", "", 0);
    assert_eq!(list(&state, "a/"), (9, vec![]));
    assert_eq!(list(&state, "nothing"), (9, vec![]));
}

#[test]
fn keys_are_cut_after_the_separator() {
    let mut state = State::default();
    for (at, key) in ["a/x", "a/x/1", "a/x/2", "a/y/1", "b"].iter().enumerate() {
        put(&mut state, 5 + at as u64, Op::Set, key, "1", 0);
    }
    let query = KeyList { prefix: "a/".into(), separator: "/".into(), ..KeyList::default() };
    let found = KvKeys(query).run(&state, &mut ReadSet::default()).unwrap();
    assert_eq!(found.answer, ["a/x", "a/x/", "a/y/"].map(Key::from));
}

/// Whether a watcher of a prefix is woken by a change of a key, in a store with other keys.
#[track_caller]
fn check_wakes(keys: &[&str], prefix: &str, woken_by: &[&str], not_by: &[&str]) {
    let mut state = State::default();
    for (at, key) in keys.iter().enumerate() {
        put(&mut state, 5 + at as u64, Op::Set, key, "1", 0);
    }
    let mut seen = ReadSet::default();
    KvList(KeyQuery { key: prefix.into() }).run(&state, &mut seen).unwrap();
    for (changed, expect) in woken_by.iter().map(|key| (key, true)).chain(not_by.iter().map(|key| (key, false))) {
        assert_eq!(seen.concerns(&Topic::Key((*changed).into())), expect, "{prefix} and {changed}, among {keys:?}");
    }
}

#[test]
fn a_watcher_of_an_absent_folder_is_woken_by_its_neighbours() {
    // The expected results were observed on Consul with the same keys.
    let orders = ["config/orders/greeting"];
    check_wakes(
        &orders,
        "config/application/",
        &["config/orders/greeting", "config/application/a", "config/x"],
        &["x"],
    );
    let several = ["app/a", "config/a/1", "config/b/1", "other"];
    check_wakes(
        &several,
        "config/c/",
        &["config/a/1", "config/b/1", "config/c/1", "config/d"],
        &["app/a", "other", "b"],
    );
    check_wakes(&several, "config/a/1/x/", &["config/a/1", "config/a/1/x/y"], &["config/b/1", "app/a"]);
    check_wakes(&several, "nothing/", &["app/a", "config/a/1", "other", "nothing/a", "new"], &[]);
    check_wakes(&[], "nothing/", &["anything"], &[]);
}

#[test]
fn a_watcher_of_a_folder_with_keys_or_deletions_sleeps_through_the_rest() {
    check_wakes(&["a/1", "b"], "a/", &["a/1", "a/2"], &["b", "a", "c"]);
    let mut state = State::default();
    put(&mut state, 5, Op::Set, "a/1", "1", 0);
    put(&mut state, 6, Op::Delete, "a/1", "", 0);
    let mut seen = ReadSet::default();
    KvList(KeyQuery { key: "a/".into() }).run(&state, &mut seen).unwrap();
    assert!(!seen.concerns(&Topic::Key("b".into())));
}

#[test]
fn keys_are_bytes() {
    let set = |state: &mut State, index, op, key: &[u8], value: &str| {
        let dir_ent = Entry { key: key.into(), value: Octets::copied(value.as_bytes()), ..Entry::default() };
        state.apply(Index(index), Command::Kvs(KvsRequest { op, dir_ent, ..KvsRequest::default() }));
    };
    let mut state = State::default();
    set(&mut state, 5, Op::Set, b"caf\xe9", "1");
    set(&mut state, 6, Op::Set, b"caf\xe8", "2");
    set(&mut state, 7, Op::Set, "café".as_bytes(), "3");
    let found = |state: &State, prefix: &[u8]| {
        let found = KvList(KeyQuery { key: prefix.into() }).run(state, &mut ReadSet::default()).unwrap();
        found.answer.iter().map(|entry| String::from_utf8_lossy(&entry.value.0).into_owned()).collect::<String>()
    };
    // In the order of their bytes; a prefix may end within a character.
    assert_eq!(found(&state, b"caf"), "321");
    assert_eq!(found(&state, b"caf\xc3"), "3");
    let query = KeyList { prefix: b"c"[..].into(), separator: b"\xe8"[..].into(), ..KeyList::default() };
    let keys = KvKeys(query).run(&state, &mut ReadSet::default()).unwrap();
    assert_eq!(keys.answer, ["café".into(), Key::from(&b"caf\xe8"[..]), Key::from(&b"caf\xe9"[..])]);
    set(&mut state, 8, Op::Delete, b"caf\xe9", "");
    assert_eq!(found(&state, b""), "32");
    set(&mut state, 9, Op::DeleteTree, b"caf\xc3", "");
    assert_eq!(found(&state, b""), "2");
}

#[test]
fn only_an_acquisition_changes_the_lock_index() {
    let mut state = State::default();
    let node = RegisterRequest { node: "n".into(), address: "10.0.0.1".into(), ..RegisterRequest::default() };
    state.apply(Index(1), Command::Register(node));
    for (index, id) in [(2, "a"), (3, "b")] {
        let session = Session { id: id.into(), node: "n".into(), ..Session::default() };
        let create = SessionRequest { op: CREATE.into(), session, ..SessionRequest::default() };
        state.apply(Index(index), Command::Session(create));
    }
    let mut index = 3;
    let mut step = |op, session: &str, value: &str| {
        index += 1;
        let (key, value) = ("k".into(), Octets::copied(value.as_bytes()));
        let dir_ent = Entry { key, value, session: session.into(), ..Entry::default() };
        state.apply(Index(index), Command::Kvs(KvsRequest { op, dir_ent, ..KvsRequest::default() }));
        let entry = get(&state, "k").answer.unwrap();
        (entry.lock_index, entry.session.to_string())
    };
    assert_eq!(step(Op::Set, "", "1"), (0, String::new()));
    assert_eq!(step(Op::Lock, "a", "2"), (1, "a".to_owned()));
    assert_eq!(step(Op::Set, "", "3"), (1, "a".to_owned()), "a plain write keeps the lock and its count");
    assert_eq!(step(Op::Lock, "a", "4"), (1, "a".to_owned()));
    assert_eq!(step(Op::Unlock, "a", "5"), (1, String::new()));
    assert_eq!(step(Op::Set, "", "6"), (1, String::new()));
    assert_eq!(step(Op::Lock, "b", "7"), (2, "b".to_owned()));
}
