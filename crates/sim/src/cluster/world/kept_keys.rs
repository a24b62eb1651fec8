//! The requests of clients that use history and TTLs.

use rand::RngExt as _;
use state::kv::history::{HistoryRequest, Retention, Verb};
use state::kv::{Entry, KvsRequest, Octets, Op};
use state::{Command, Index, Level};
use wire::duration::GoDuration;

use super::World;
use crate::cluster::invariants::kept_keys::PREFIX;

const KEYS: u64 = 4;

impl World {
    /// `None` below the feature level, where a server would refuse the request.
    pub(super) fn with_kept_keys(&mut self) -> Option<Command> {
        let (state, dice) = (&self.chronicle.state, &mut self.dice);
        if state.level() < Level::HISTORY {
            return None;
        }
        let history = |op| HistoryRequest { op, key: PREFIX.into(), recurse: true, ..HistoryRequest::default() };
        let key = format!("{PREFIX}{}", dice.random_range(0..KEYS));
        // Few values, so that some writes only renew a TTL.
        let entry =
            Entry { key: key.as_str().into(), value: Octets::copied(&[dice.random_range(0..3)]), ..Entry::default() };
        let kvs = |op, dir_ent| Command::Kvs(KvsRequest { op, dir_ent, ..KvsRequest::default() });
        Some(match if state.retentions().next().is_none() { 0 } else { dice.random_range(0..40) } {
            0 => {
                let (max_versions, max_bytes) = (dice.random_range(2..20), dice.random_range(2_000..20_000));
                let limits =
                    Retention { max_versions, max_bytes, max_age: GoDuration::from_secs(3), ..Retention::default() };
                Command::KeyHistory(HistoryRequest { limits: Some(limits), ..history(Verb::SetRetention) })
            }
            1 => Command::KeyHistory(HistoryRequest { key: key.into(), ..history(Verb::Purge) }),
            2..8 => {
                let to = Index(state.applied().0.saturating_sub(dice.random_range(0..150)));
                Command::KeyHistory(HistoryRequest { to, skips_unknown: dice.random(), ..history(Verb::Rollback) })
            }
            8 => kvs(Op::DeleteTree, Entry { key: PREFIX.into(), ..entry }),
            9 if state.expiring_key_count() < 12 => {
                let key = format!("long/{}", self.now).into();
                kvs(Op::Set, Entry { key, ttl: GoDuration::from_secs(dice.random_range(65..130)), ..entry })
            }
            9..12 => kvs(Op::Delete, entry),
            12..28 => kvs(Op::Set, Entry { ttl: GoDuration::from_millis(100 * dice.random_range(1..6)), ..entry }),
            _ => kvs(Op::Set, entry),
        })
    }
}
