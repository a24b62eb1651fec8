//! A read of the history is exact or fails. A rollback gives exactly the keys of its index. No key expires before its TTL.

use std::collections::BTreeMap;
use std::sync::Arc;

use state::kv::history::KvAt;
use state::kv::{Entry, Key, KeyQuery, KvList, Octets};
use state::{Command, Effect, Index, Outcome, Query, ReadSet, State};

use super::{Verdict, at_least};
use crate::cluster::chronicle::Event;
use crate::cluster::figures::{Counter, Figures};

/// The prefix that clients turn the history on for.
pub const PREFIX: &str = "kept/";
/// After each change, the history is read at the indexes of this many earlier ones.
const READS: usize = 12;

type Values = BTreeMap<Key, Octets>;

#[derive(Debug, Default)]
pub struct KeptKeys {
    /// The keys below the prefix from each index on, since the last restore.
    past: BTreeMap<Index, Values>,
    /// When each write with a TTL was first applied.
    renewed: BTreeMap<Index, u64>,
}

fn values(query: &impl Query<Answer = Vec<Arc<Entry>>>, state: &State) -> Option<Values> {
    let entries = query.run(state, &mut ReadSet::default()).ok()?.answer;
    Some(entries.iter().map(|entry| (entry.key.clone(), entry.value.clone())).collect())
}

impl KeptKeys {
    pub fn applied(&mut self, event: &Event, after: &State, figures: &mut Figures) -> Verdict {
        if event.effects.iter().any(|effect| matches!(effect, Effect::KeyRenewed { .. })) {
            self.renewed.insert(after.applied(), event.at);
        }
        if matches!(event.command, Some(Command::KeyExpiry(_))) {
            self.expired(event, after, figures)?;
        }
        if event.is_restored {
            self.past.clear();
        }
        let now = values(&KvList(KeyQuery { key: PREFIX.into() }), after).unwrap_or_default();
        if let (Some(Command::KeyHistory(request)), Some(Outcome::RolledBack(done))) = (&event.command, &event.outcome)
            && let Some((_, then)) = self.past.range(..=request.to).next_back()
        {
            figures.count(Counter::KeysRolledBack);
            let is_left = |key| done.skipped.contains(key) || done.locks.contains(key);
            if now.keys().chain(then.keys()).any(|key| !is_left(key) && now.get(key) != then.get(key)) {
                return Err(format!("the rollback to index {} has given {now:?} instead of {then:?}", request.to));
            }
        }
        if self.past.last_key_value().is_some_and(|(_, last)| *last == now) {
            return Ok(());
        }
        self.past.insert(after.applied(), now);
        for (at, then) in self.past.iter().rev().take(READS) {
            let Some(read) = values(&KvAt { key: PREFIX.into(), recurse: true, at: *at }, after) else { continue };
            figures.count(Counter::PastRead);
            if read != *then {
                return Err(format!("the history has {read:?} at index {at}, not {then:?}"));
            }
        }
        Ok(())
    }

    fn expired(&self, event: &Event, after: &State, figures: &mut Figures) -> Verdict {
        for (renewal, _) in event.before.expiring_keys() {
            if after.expiring_keys().any(|(left, _)| left.key == renewal.key) {
                continue;
            }
            let lived = event.at - self.renewed.get(&renewal.index).copied().unwrap_or(event.at);
            if lived < at_least(renewal.ttl.0.unsigned_abs()) {
                return Err(format!(
                    "{:?} with a TTL of {} expired after {} ms",
                    renewal.key,
                    renewal.ttl,
                    lived / 1_000_000
                ));
            }
            let has_ticks = renewal.ttl.0 > state::kv::expiry::TICK_NS;
            figures.count(if has_ticks { Counter::LongTtlsExpired } else { Counter::KeysExpired });
        }
        Ok(())
    }

    /// The faults and the writes have been over for longer than `waited_ns`.
    pub fn settled(state: &State, waited_ns: u64) -> Verdict {
        match state.expiring_keys().find(|(renewal, _)| renewal.ttl.0.unsigned_abs() <= waited_ns) {
            Some((renewal, _)) => Err(format!("{:?} has outlived its TTL", renewal.key)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use state::kv::history::{HistoryRequest, Retention, Verb};
    use state::kv::{Entry, KvsRequest, Octets, Op};
    use state::{Command, Index, Level, State};
    use wire::duration::GoDuration;

    use super::{Event, Figures, KeptKeys, PREFIX, Verdict};

    const SECOND: u64 = 1_000_000_000;

    fn history(op: Verb) -> HistoryRequest {
        HistoryRequest { op, key: PREFIX.into(), recurse: true, ..HistoryRequest::default() }
    }

    fn write(value: u8) -> Command {
        let value = Octets::copied(&[value]);
        let dir_ent = Entry { key: "kept/a".into(), value, ttl: GoDuration::from_secs(10), ..Entry::default() };
        Command::Kvs(KvsRequest { op: Op::Set, dir_ent, ..KvsRequest::default() })
    }

    fn apply(check: &mut KeptKeys, state: &mut State, command: Command) -> Verdict {
        let before = state.clone();
        let applied = state.apply(Index(before.applied().0 + 1), command.clone());

        let outcome = Some(applied.outcome);
        let event =
            Event { at: 0, command: Some(command), outcome, effects: applied.effects, is_restored: false, before };
        check.applied(&event, state, &mut Figures::default())
    }

    /// One key was written at the indexes 2 and 3.
    fn written() -> (KeptKeys, State) {
        let mut check = KeptKeys::default();
        let mut state = State::default();
        state.raise_level(Level::LATEST);

        let limits = Retention {
            max_versions: 9,
            max_bytes: 20_000,
            max_age: GoDuration::from_secs(60),
            ..Retention::default()
        };
        let keep = Command::KeyHistory(HistoryRequest { limits: Some(limits), ..history(Verb::SetRetention) });
        for command in [keep, write(1), write(2)] {
            apply(&mut check, &mut state, command).unwrap();
        }
        (check, state)
    }

    #[test]
    fn a_wrong_history_and_a_wrong_rollback_are_found() {
        let rollback = Command::KeyHistory(HistoryRequest { to: Index(2), ..history(Verb::Rollback) });

        for (command, text) in [(write(3), "the history has"), (rollback, "the rollback to")] {
            let (mut check, mut state) = written();
            check.past.get_mut(&Index(2)).unwrap().clear();
            assert!(apply(&mut check, &mut state, command).unwrap_err().starts_with(text));
        }
    }

    #[test]
    fn an_early_and_a_missing_expiry_are_found() {
        let (check, state) = written();
        let expires_at = |at| {
            let event = Event {
                at,
                command: None,
                outcome: None,
                effects: Vec::new(),
                is_restored: false,
                before: state.clone(),
            };
            check.expired(&event, &State::default(), &mut Figures::default())
        };

        assert!(expires_at(5 * SECOND).is_err() && expires_at(10 * SECOND).is_ok());
        assert!(KeptKeys::settled(&state, 10 * SECOND).is_err());
    }
}
