//! Whether the files of registrations can be written. It learns that only from the writes that happen anyway.

use std::time::{Duration, Instant};

/// A write that takes this long counts as a fault.
const SLOW: Duration = Duration::from_secs(1);
/// A fault counts until the next write of its kind succeeds, but not for longer than this.
const REMEMBERED: Duration = Duration::from_secs(600);

/// One kind may work while the other fails: only commits are synced.
#[derive(Debug, Clone, Copy)]
pub(super) enum Write {
    Status = 0,
    Commit = 1,
}

#[derive(Debug, Default)]
pub(super) struct Health {
    /// When the work that is under way began.
    pub busy_since: Option<Instant>,
    faults: [Option<(Instant, String)>; 2],
}

impl Health {
    pub(super) fn note(&mut self, kind: Write, error: Option<String>, now: Instant) {
        let took = self.busy_since.replace(now).map(|since| now - since).filter(|took| *took >= SLOW);
        let fault = error.or_else(|| took.map(|took| format!("the last write took {took:.1?}")));
        self.faults[kind as usize] = fault.map(|cause| (now, cause));
    }

    pub(super) fn fault(&self, now: Instant) -> Option<String> {
        if let Some(waited) = self.busy_since.map(|since| now - since).filter(|waited| *waited >= SLOW) {
            return Some(format!("a write has not returned for {waited:.1?}"));
        }
        self.faults.iter().flatten().find(|(at, _)| now - *at < REMEMBERED).map(|(_, cause)| cause.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::{Health, Instant, REMEMBERED, SLOW, Write};

    #[test]
    fn fault_lasts_until_a_write_of_its_kind_succeeds_or_it_is_old() {
        let (start, mut health) = (Instant::now(), Health::default());
        health.note(Write::Commit, Some("full".to_owned()), start);
        health.note(Write::Status, None, start);
        health.busy_since = None;
        assert_eq!((health.fault(start + SLOW).as_deref(), health.fault(start + REMEMBERED)), (Some("full"), None));
        health.note(Write::Commit, None, start);
        assert_eq!(health.fault(start), None);
    }

    #[test]
    fn hung_write_shows_at_once_and_counts_as_slow_when_it_returns() {
        let start = Instant::now();
        let (mut health, later) = (Health { busy_since: Some(start), ..Health::default() }, start + 2 * SLOW);
        assert_eq!(health.fault(later).unwrap(), "a write has not returned for 2.0s");
        health.note(Write::Commit, None, later);
        assert_eq!(health.fault(later).unwrap(), "the last write took 2.0s");
    }
}
