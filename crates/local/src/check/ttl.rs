//! TTL checks: the service must report its status within the TTL, or the check becomes critical.
//!
//! Invariants: one missed deadline expires once, and only a report starts the next one. The stored status never
//! expires later than the TTL.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Status, Verdict};
use crate::Now;
use crate::store::files::StoredStatus;

/// A report that only moves the deadline is stored if it moves it by this share of the TTL.
const STORED_LAG_DIVISOR: u32 = 10;

#[derive(Debug)]
struct Ttl {
    span: Duration,
    /// Absent after expiry.
    deadline: Option<Duration>,
    last_output: String,
    /// The status that was last stored, and when.
    stored: Option<(Status, Duration)>,
}

/// The deadlines of all TTL checks.
#[derive(Debug, Default)]
pub(crate) struct Ttls {
    by_id: BTreeMap<String, Ttl>,
    deadlines: BTreeSet<(Duration, String)>,
}

impl Ttls {
    /// Compat: the first deadline counts from now, also for a check whose status was restored from disk.
    pub(crate) fn start(&mut self, id: &str, span: Duration, now: Now) {
        let last_output = self.stop(id).unwrap_or_default();
        let deadline = now.uptime.saturating_add(span);
        self.by_id.insert(id.to_owned(), Ttl { span, deadline: Some(deadline), last_output, stored: None });
        self.deadlines.insert((deadline, id.to_owned()));
    }

    /// Returns the last output, if the check had a TTL.
    pub(crate) fn stop(&mut self, id: &str) -> Option<String> {
        let (id, ttl) = self.by_id.remove_entry(id)?;
        if let Some(deadline) = ttl.deadline {
            self.deadlines.remove(&(deadline, id));
        }
        Some(ttl.last_output)
    }

    /// Restarts the TTL. Returns what is to be stored, unless the stored status is good enough.
    pub(crate) fn report(&mut self, id: &str, status: Status, output: &str, now: Now) -> Option<StoredStatus> {
        let ttl = self.by_id.get_mut(id)?;
        let deadline = now.uptime.saturating_add(ttl.span);
        if let Some(old) = ttl.deadline.replace(deadline) {
            self.deadlines.remove(&(old, id.to_owned()));
        }
        self.deadlines.insert((deadline, id.to_owned()));
        let is_recent = |at: Duration| now.uptime.saturating_sub(at) < ttl.span / STORED_LAG_DIVISOR;
        if ttl.last_output == output && ttl.stored.is_some_and(|(stored, at)| stored == status && is_recent(at)) {
            return None;
        }
        output.clone_into(&mut ttl.last_output);
        ttl.stored = Some((status, now.uptime));
        Some(StoredStatus::new(id, status, output, ttl.span, now))
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// The next check that has missed its deadline, with its result.
    pub(crate) fn expire(&mut self, now: Now) -> Option<(String, Verdict)> {
        self.next_deadline().filter(|deadline| *deadline <= now.uptime)?;
        let (_, id) = self.deadlines.pop_first()?;
        let ttl = self.by_id.get_mut(&id)?;
        (ttl.deadline, ttl.stored) = (None, None);
        let output = match ttl.last_output.as_str() {
            "" => "TTL expired".to_owned(),
            last => format!("TTL expired (last output before timeout follows): {last}"),
        };
        Some((id, Verdict::critical(output)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Now, Status, Ttls};

    fn at(seconds: u32) -> Now {
        Now { uptime: Duration::from_secs(seconds.into()), unix_seconds: 1000 + i64::from(seconds), jitter: 0.0 }
    }

    #[test]
    fn a_missed_deadline_expires_once() {
        let mut ttls = Ttls::default();
        ttls.start("c", Duration::from_secs(10), at(0));
        assert_eq!(ttls.expire(at(9)), None);
        assert_eq!(ttls.expire(at(10)).unwrap().1.output, "TTL expired");
        assert_eq!((ttls.expire(at(11)), ttls.next_deadline()), (None, None));
        ttls.report("c", Status::Passing, "fine", at(20));
        assert_eq!(ttls.next_deadline(), Some(at(30).uptime));
        assert_eq!(ttls.expire(at(30)).unwrap().1.output, "TTL expired (last output before timeout follows): fine");
    }

    #[test]
    fn a_report_is_stored_if_it_differs_or_moves_the_deadline_far() {
        let mut ttls = Ttls::default();
        ttls.start("c", Duration::from_secs(100), at(0));
        let mut expiry = |status, output, now| ttls.report("c", status, output, at(now)).map(|stored| stored.expires);
        assert_eq!(expiry(Status::Passing, "", 1), Some(1101));
        assert_eq!(expiry(Status::Passing, "", 10), None);
        assert_eq!(expiry(Status::Passing, "", 11), Some(1111));
        assert_eq!(expiry(Status::Passing, "new", 12), Some(1112));
        assert_eq!(expiry(Status::Critical, "new", 12), Some(1112));
    }
}
