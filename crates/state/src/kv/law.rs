//! Properties of the KV store that hold for random sequences of commands. The sequences are the same on each run.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::AllowAll;

use super::{Entry, Key, KeyQuery, KvList, KvsRequest, Octets, Op};
use crate::catalog::RegisterRequest;
use crate::session::{CREATE, DESTROY, Session, SessionRequest};
use crate::txn::{KvOp, Op as TxnOp, TxnRequest};
use crate::{Command, Index, Outcome, ReadSet, State, Topic, execute};

const KEYS: [&str; 7] = ["a/1", "a/2", "a/b/1", "ab", "b/1", "c", "c/1"];
const PREFIXES: [&str; 8] = ["", "a", "a/", "a/b/", "a/b/1/x/", "b/", "c/", "none/"];
const SESSIONS: [&str; 3] = ["one", "two", "three"];
const HISTORIES: u64 = 40;
const STEPS: u64 = 250;

/// A random number generator with a fixed seed: xorshift64*.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        usize::try_from(self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33).unwrap() % bound
    }

    fn one_of<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())]
    }

    fn command(&mut self, index: u64) -> Command {
        let session = self.one_of(&SESSIONS);
        if self.below(4) == 0 {
            let op = self.one_of(&[CREATE, DESTROY]).to_owned();
            let behavior = self.one_of(&["release", "delete"]).to_owned();
            let session = Session { id: session.into(), node: "n".into(), behavior, ..Session::default() };
            return Command::Session(SessionRequest { op, session, ..SessionRequest::default() });
        }
        let ops = [Op::Set, Op::Cas, Op::Lock, Op::Lock, Op::Unlock, Op::Delete, Op::DeleteCas, Op::DeleteTree];
        let op = self.one_of(&ops);
        let key = if op == Op::DeleteTree { self.one_of(&PREFIXES[1..]) } else { self.one_of(&KEYS) };
        let session = if matches!(op, Op::Lock | Op::Unlock) { session } else { "" };
        let value = self.one_of(&["x", "y"]);
        let expected = index.saturating_sub(self.below(12) as u64);
        let dir_ent = Entry {
            key: key.into(),
            value: Octets::copied(value.as_bytes()),
            session: session.into(),
            modify_index: Index(if op == Op::Lock { 0 } else { expected }),
            ..Entry::default()
        };
        if self.below(4) == 0 {
            let op = TxnOp { kv: Some(KvOp { verb: op, dir_ent }), ..TxnOp::default() };
            return Command::Txn(TxnRequest { ops: vec![op], ..TxnRequest::default() });
        }
        Command::Kvs(KvsRequest { op, dir_ent, ..KvsRequest::default() })
    }
}

struct Listed {
    index: Index,
    entries: Vec<Arc<Entry>>,
    seen: ReadSet,
}

fn list(state: &State, prefix: &str) -> Listed {
    let mut seen = ReadSet::default();
    let found = execute(&KvList(KeyQuery { key: prefix.into() }), state, &mut seen, &AllowAll).unwrap();
    Listed { index: found.index, entries: found.answer, seen }
}

#[test]
fn prefix_watchers_miss_no_change() {
    for seed in 1..=HISTORIES {
        let mut dice = Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        let mut state = State::default();
        let node = RegisterRequest { node: "n".into(), address: "10.0.0.1".into(), ..RegisterRequest::default() };
        state.apply(Index(1), Command::Register(node));
        for index in 2..STEPS {
            let before = PREFIXES.map(|prefix| list(&state, prefix));
            let command = dice.command(index);
            let applied = state.apply(Index(index), command.clone());
            for (prefix, before) in PREFIXES.iter().zip(before) {
                let after = list(&state, prefix);
                let context = format!("seed {seed}, index {index}, prefix {prefix:?}, {command:?}");
                assert!(after.index >= before.index, "the index ran backwards: {context}");
                if after.entries != before.entries {
                    let concerns = applied.touched.topics().any(|topic| before.seen.concerns(topic));
                    assert!(concerns, "the watcher is not woken: {context}");
                    assert!(after.index > before.index, "a change does not show in the index: {context}");
                }
            }
        }
    }
}

#[test]
fn locks_are_held_by_living_sessions_and_counted() {
    for seed in 1..=HISTORIES {
        let mut dice = Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        let mut state = State::default();
        let node = RegisterRequest { node: "n".into(), address: "10.0.0.1".into(), ..RegisterRequest::default() };
        state.apply(Index(1), Command::Register(node));
        // The sequencer of a lock: it never decreases for later holders, even if the key was deleted in between.
        let mut tokens: BTreeMap<Key, (String, Index)> = BTreeMap::new();
        for index in 2..STEPS {
            let before = state.clone();
            let command = dice.command(index);
            state.apply(Index(index), command.clone());
            let context = format!("seed {seed}, index {index}, {command:?}");
            for entry in state.kv.below(b"") {
                let was = before.kv.get(&entry.key).map_or((0, ""), |was| (was.lock_index, &*was.session));
                let is_acquired = !entry.session.is_empty() && *entry.session != *was.1;
                assert_eq!(entry.lock_index, was.0 + u64::from(is_acquired), "{context}");
                if entry.session.is_empty() {
                    continue;
                }
                assert!(state.session_by_id(&entry.session).is_some(), "{context}");
                let (holder, token) = tokens.entry(entry.key.clone()).or_default();
                if is_acquired {
                    assert!(entry.modify_index > *token, "{context}");
                }
                (*holder, *token) = (entry.session.to_string(), entry.modify_index);
            }
        }
    }
}

/// When a session deletes its keys, a client that knew a key cannot recreate it by check-and-set.
#[test]
fn cas_cannot_recreate_a_key_deleted_with_its_session() {
    let mut state = State::default();
    let node = RegisterRequest { node: "n".into(), address: "10.0.0.1".into(), ..RegisterRequest::default() };
    state.apply(Index(1), Command::Register(node));
    let session = Session { id: "s".into(), node: "n".into(), behavior: "delete".into(), ..Session::default() };
    let session = |op: &str| {
        let session = session.clone();
        Command::Session(SessionRequest { op: op.into(), session, ..SessionRequest::default() })
    };
    state.apply(Index(2), session(CREATE));
    let entry =
        |expected| Entry { key: "k".into(), session: "s".into(), modify_index: Index(expected), ..Entry::default() };
    let kvs = |op, expected| Command::Kvs(KvsRequest { op, dir_ent: entry(expected), ..KvsRequest::default() });
    assert_eq!(state.apply(Index(3), kvs(Op::Lock, 0)).outcome, Outcome::Decided(true));
    let applied = state.apply(Index(4), session(DESTROY));
    assert!(applied.touched.topics().any(|topic| *topic == Topic::Key("k".into())));
    assert_eq!(state.apply(Index(5), kvs(Op::Cas, 3)).outcome, Outcome::Decided(false));
    let op = TxnOp { kv: Some(KvOp { verb: Op::Cas, dir_ent: entry(3) }), ..TxnOp::default() };
    let txn = Command::Txn(TxnRequest { ops: vec![op], ..TxnRequest::default() });
    let Outcome::Txn(response) = state.apply(Index(6), txn).outcome else { panic!("no transaction") };
    assert_eq!(response.errors.unwrap()[0].what, "failed to set key \"k\", index is stale");
    assert!(matches!(state.apply(Index(7), kvs(Op::Lock, 0)).outcome, Outcome::Failed(_)), "its session is gone");
    assert_eq!(state.kv.len(), 0);
    assert_eq!(list(&state, "k").index, Index(4), "the deletion is what a watcher hears of");
}
