//! Logs the limits that requests run into, a few times an hour.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use domain::base::Message;
use parking_lot::Mutex;

use crate::limit::Limit;

/// Clients repeat their questions every few seconds, and each reply meets the same limit.
const INTERVAL: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Warnings {
    /// When each limit was last logged. All loops share it.
    logged: Mutex<HashMap<Limit, Instant>>,
}

impl Warnings {
    pub(super) fn note(&self, limit: Option<Limit>, request: &[u8], client: IpAddr) {
        let Some(limit) = limit.filter(|limit| self.is_due(*limit, Instant::now())) else { return };
        let question = Message::from_slice(request).ok().and_then(|request| request.first_question());
        let question = question.map(|question| format!("{}. {}", question.qname(), question.qtype()));

        tracing::warn!(target: "agent.dns", question = question.unwrap_or_default(), %client, "{}", limit.warning());
    }

    fn is_due(&self, limit: Limit, now: Instant) -> bool {
        let mut logged = self.logged.lock();
        let is_due = logged.get(&limit).is_none_or(|last| now.duration_since(*last) >= INTERVAL);
        if is_due {
            logged.insert(limit, now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::{INTERVAL, Instant, Limit, Warnings};

    #[test]
    fn each_limit_is_logged_once_in_an_interval() {
        let warnings = Warnings::default();
        let start = Instant::now();

        assert!(warnings.is_due(Limit::Aliases, start));
        assert!(!warnings.is_due(Limit::Aliases, start + INTERVAL / 2));
        assert!(warnings.is_due(Limit::OfferedSize, start + INTERVAL / 2));
        assert!(warnings.is_due(Limit::Aliases, start + INTERVAL));
    }
}
