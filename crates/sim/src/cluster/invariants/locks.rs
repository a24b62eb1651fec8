//! A lock belongs to one existing session, `LockIndex` counts its acquisitions, and if a session ends while it holds a
//! key, no other session gets the key during the lock-delay.

use std::collections::BTreeMap;

use state::kv::{Entry, Key, KeyQuery, KvGet};
use state::{Effect, Query, ReadSet, State};

use super::at_least;
use crate::cluster::chronicle::Event;

#[derive(Debug, Default)]
pub struct Locks {
    /// When sessions ended while they held keys, and the delays that began then.
    ended: BTreeMap<Key, (u64, u64)>,
}

fn entry(state: &State, key: &Key) -> Entry {
    let found = KvGet(KeyQuery { key: key.clone() }).run(state, &mut ReadSet::default());
    found.ok().and_then(|found| found.answer).map(|entry| Entry::clone(&entry)).unwrap_or_default()
}

impl Locks {
    /// Returns how many locks changed hands.
    pub fn applied(&mut self, event: &Event, after: &State) -> Result<u64, String> {
        if event.is_restored {
            // Archives contain no lock-delays.
            self.ended.clear();
        }
        for effect in &event.effects {
            if let Effect::LockDelayed { key, delay_ns } = effect {
                self.ended.insert(key.clone(), (event.at, delay_ns.unsigned_abs()));
            }
        }
        let mut given = 0;
        for key in event.command.iter().flat_map(|command| command.locks()) {
            let (was, is) = (entry(&event.before, key), entry(after, key));
            if is.session.is_empty() || is.session == was.session {
                continue;
            }
            given += 1;
            if after.session_by_id(&is.session).is_none() {
                return Err(format!("{key} is held by {}, which does not exist", is.session));
            }
            if is.lock_index != was.lock_index + 1 {
                return Err(format!("{key} was locked {} times, and then {}", was.lock_index, is.lock_index));
            }
            if let Some((ended, delay)) = self.ended.remove(key)
                && event.at - ended < at_least(delay)
            {
                let waited = (event.at - ended) / 1_000_000;
                return Err(format!("{} gets {key} {waited} ms after its holder's session ended", is.session));
            }
        }
        Ok(given)
    }
}
