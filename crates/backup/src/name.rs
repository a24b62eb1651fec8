//! The names of backups: `consul-<nanoseconds since 1970>.snap`, with `.age` if they are encrypted.

use serde::{Deserialize, Serialize};
use wire::time::GoTime;

/// A stored backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Backup {
    /// When the state was read. Backups are ordered by it.
    pub time: GoTime,
    pub name: String,
    pub bytes: u64,
}

impl Backup {
    pub(crate) fn new(time: GoTime, is_encrypted: bool) -> Backup {
        let name = format!("consul-{}.snap{}", time.unix_nanos(), if is_encrypted { ".age" } else { "" });
        Backup { time, name, bytes: 0 }
    }

    /// `None` for other files. A name such as `consul-20240101.snap` is an operator's own.
    pub(crate) fn named(name: &str, bytes: u64) -> Option<Backup> {
        let digits = name.strip_suffix(".age").unwrap_or(name).strip_prefix("consul-")?.strip_suffix(".snap")?;
        let is_id = digits.len() == 19 && digits.bytes().all(|digit| digit.is_ascii_digit());
        let time = GoTime::from_unix_nanos(digits.parse().ok().filter(|_| is_id)?);
        Some(Backup { time, name: name.to_owned(), bytes })
    }
}

/// The backups to delete so that `retain` stay. The one just saved always stays, even if the clock has gone back.
pub(crate) fn surplus<'a>(stored: &'a [Backup], saved: &Backup, retain: usize) -> Vec<&'a Backup> {
    let mut others: Vec<&Backup> = stored.iter().filter(|backup| backup.name != saved.name).collect();
    others.sort();
    others.truncate(retain.checked_sub(1).map_or(0, |kept| others.len().saturating_sub(kept)));
    others
}
