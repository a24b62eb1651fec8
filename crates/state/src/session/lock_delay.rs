//! Remembers at which index of the log each lock-delay began.
//!
//! Only the leader knows when a lock-delay is over ([`Effect::LockDelayed`]). But a lock request may be proposed before
//! the last holder's session ends and applied after it; when it was proposed, there was no delay to check. So each lock
//! request has the index at which it was made, and is refused if the key was released after that.
//!
//! Invariants: a key is recorded here from the end of its holder's session until it is locked again, or until the
//! leader reaps entries that are older than any delay, together with the tombstones.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::kv::Key;
use crate::{Apply, Effect, Index};

/// A key whose last holder's session has ended. Our own snapshots have these records, but archives do not, because
/// Consul does not know them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LockDelay {
    pub key: Key,
    /// The index at which the session ended.
    pub since: Index,
    pub delay_ns: i64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    by_key: OrdMap<Key, LockDelay>,
}

impl Table {
    pub(super) fn begin(&mut self, apply: &mut Apply, key: &Key, delay_ns: i64) {
        self.restore(LockDelay { key: key.clone(), since: apply.index, delay_ns });
        apply.effect(Effect::LockDelayed { key: key.clone(), delay_ns });
    }

    /// Whether the key's delay began after a lock was requested. If `asked` is zero, that time is unknown, and the
    /// answer is no.
    pub(crate) fn has_begun_since(&self, key: &Key, asked: Index) -> bool {
        !asked.is_zero() && self.by_key.get(key).is_some_and(|delay| delay.since > asked)
    }

    /// Removes a key that was locked again.
    pub(crate) fn end(&mut self, key: &Key) {
        self.by_key.remove(key);
    }

    pub(crate) fn reap(&mut self, up_to: Index) {
        let all = std::mem::take(&mut self.by_key);
        self.by_key = all.into_iter().filter(|(_, delay)| delay.since > up_to).collect();
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &LockDelay> {
        self.by_key.values()
    }

    pub(crate) fn restore(&mut self, delay: LockDelay) {
        self.by_key.insert(delay.key.clone(), delay);
    }
}

#[cfg(test)]
mod tests {
    use crate::catalog::RegisterRequest;
    use crate::kv::{Entry, KvsRequest, Op};
    use crate::session::{CREATE, DESTROY, Session, SessionRequest};
    use crate::tombstone::TombstoneRequest;
    use crate::txn::{KvOp, Op as TxnOp, TxnRequest};
    use crate::{Command, Index, Outcome, State};

    fn session(op: &str, id: &str, lock_delay: i64) -> Command {
        let session = Session { id: id.to_owned(), node: "n".to_owned(), lock_delay, ..Session::default() };
        Command::Session(SessionRequest { op: op.to_owned(), session, ..SessionRequest::default() })
    }

    fn lock(session: &str) -> Entry {
        Entry { key: "k".into(), session: session.into(), ..Entry::default() }
    }

    fn plain(entry: Entry) -> Command {
        Command::Kvs(KvsRequest { op: Op::Lock, dir_ent: entry, ..KvsRequest::default() })
    }

    /// Sessions `a` (which holds the key `k`) and `b`, as of index 4.
    fn held(lock_delay: i64) -> State {
        let mut state = State::default();
        let node = RegisterRequest { node: "n".into(), address: "10.0.0.1".into(), ..RegisterRequest::default() };
        state.apply(Index(1), Command::Register(node));
        state.apply(Index(2), session(CREATE, "a", lock_delay));
        state.apply(Index(3), session(CREATE, "b", lock_delay));
        assert_eq!(state.apply(Index(4), plain(lock("a"))).outcome, Outcome::Decided(true));
        state
    }

    /// Prepares a command on this state, to be applied later.
    fn asked(state: &State, mut command: Command) -> Command {
        command.prepare(state).unwrap();
        command
    }

    #[test]
    fn a_lock_that_overtakes_the_delay_is_refused() {
        let mut state = held(1);
        let early = asked(&state, plain(lock("b")));
        // The session's end is applied after the lock was requested, but before it is applied.
        state.apply(Index(5), session(DESTROY, "a", 0));
        assert_eq!(state.apply(Index(6), early).outcome, Outcome::Decided(false));
        // For a request made now, the leader has checked the lock-delay.
        let late = asked(&state, plain(lock("b")));
        assert_eq!(state.apply(Index(7), late).outcome, Outcome::Decided(true));
        assert_eq!(state.lock_delays().count(), 0, "it is over with the next lock");
    }

    #[test]
    fn a_lock_in_a_transaction_is_refused_in_the_same_case() {
        let mut state = held(1);
        let op = TxnOp { kv: Some(KvOp { verb: Op::Lock, dir_ent: lock("b") }), ..TxnOp::default() };
        let early = asked(&state, Command::Txn(TxnRequest { ops: vec![op], ..TxnRequest::default() }));
        state.apply(Index(5), session(DESTROY, "a", 0));
        let Outcome::Txn(response) = state.apply(Index(6), early.clone()).outcome else { panic!("no transaction") };
        assert_eq!(response.errors.unwrap()[0].what, "failed to lock key \"k\" due to lock delay");
        let late = asked(&state, early);
        let Outcome::Txn(response) = state.apply(Index(7), late).outcome else { panic!("no transaction") };
        assert_eq!(response.errors, None);
    }

    #[test]
    fn lock_is_free_after_a_release_or_without_a_delay() {
        let mut state = held(0);
        let early = asked(&state, plain(lock("b")));
        state.apply(Index(5), session(DESTROY, "a", 0));
        assert_eq!(state.apply(Index(6), early).outcome, Outcome::Decided(true));
        let mut state = held(1);
        let early = asked(&state, plain(lock("b")));
        let unlock = KvsRequest { op: Op::Unlock, dir_ent: lock("a"), ..KvsRequest::default() };
        state.apply(Index(5), Command::Kvs(unlock));
        assert_eq!(state.apply(Index(6), early).outcome, Outcome::Decided(true));
    }

    #[test]
    fn expired_delays_are_reaped() {
        let mut state = held(1);
        state.apply(Index(5), session(DESTROY, "a", 0));
        let reap = |index| {
            let reap_index = Index(index);
            Command::Tombstone(TombstoneRequest { op: "reap".into(), reap_index, ..TombstoneRequest::default() })
        };
        state.apply(Index(6), reap(4));
        assert_eq!(state.lock_delays().count(), 1);
        state.apply(Index(7), reap(5));
        assert_eq!(state.lock_delays().count(), 0);
    }
}
