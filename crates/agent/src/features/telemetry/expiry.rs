//! Logs that a certificate expires soon, or is not valid (`telemetry.certificate`).
//!
//! Invariants: a message is logged when it becomes more urgent, and otherwise at most once an hour.

use std::ops::Range;

use wire::time::GoTime;

const DAY: i64 = 86_400;
const REPEAT_AFTER: i64 = 3600;

/// How many days before the expiry each level of message begins.
#[derive(Debug, Clone, Copy)]
pub struct ExpiryThresholds {
    pub info_days: i64,
    pub warning_days: i64,
    pub critical_days: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Info,
    Warning,
    Critical,
    Early,
    Expired,
}

/// The messages about one certificate and its successors. Times are Unix seconds.
#[derive(Debug)]
pub(super) struct ExpiryLog {
    certificate: String,
    thresholds: ExpiryThresholds,
    logged: Option<(Urgency, i64)>,
}

impl ExpiryLog {
    #[must_use]
    pub(super) fn new(certificate: &str, thresholds: ExpiryThresholds) -> Self {
        ExpiryLog { certificate: certificate.to_owned(), thresholds, logged: None }
    }

    /// Logs a message if one is due. `is_renewed`: the certificate is renewed automatically.
    pub(super) fn check(&mut self, validity: &Range<i64>, is_renewed: bool, now: i64) {
        let Some(urgency) = self.due(validity, is_renewed, now) else { return };
        let (certificate, expiration) = (self.certificate.as_str(), GoTime::from_unix(validity.end, 0).to_string());
        match urgency {
            Urgency::Info => tracing::info!(target: "agent", certificate, expiration, "certificate will expire"),
            Urgency::Warning => {
                tracing::warn!(target: "agent", certificate, expiration, "certificate will expire soon")
            }
            Urgency::Critical => {
                tracing::error!(target: "agent", certificate, expiration, "certificate will expire soon")
            }
            Urgency::Early => {
                let start = GoTime::from_unix(validity.start, 0).to_string();
                tracing::error!(target: "agent", certificate, start, "certificate is not valid yet; check the clocks")
            }
            Urgency::Expired => tracing::error!(target: "agent", certificate, expiration, "certificate has expired"),
        }
    }

    fn due(&mut self, validity: &Range<i64>, is_renewed: bool, now: i64) -> Option<Urgency> {
        let urgency = if now < validity.start { Urgency::Early } else { self.of_expiry(validity, is_renewed, now)? };
        // The clock may have been set back.
        if self.logged.is_some_and(|(logged, at)| urgency <= logged && (now - at).abs() < REPEAT_AFTER) {
            return None;
        }
        self.logged = Some((urgency, now));
        Some(urgency)
    }

    fn of_expiry(&self, validity: &Range<i64>, is_renewed: bool, now: i64) -> Option<Urgency> {
        let left = validity.end - now;
        // Renewal happens before the last tenth of the lifetime. Until then there is nothing for an operator to do.
        if is_renewed && left > (validity.end - validity.start) / 10 {
            return None;
        }
        let ExpiryThresholds { info_days, warning_days, critical_days } = self.thresholds;
        let levels = [
            (Urgency::Expired, 0),
            (Urgency::Critical, critical_days),
            (Urgency::Warning, warning_days),
            (Urgency::Info, info_days),
        ];
        levels.into_iter().find(|(_, days)| left <= days.saturating_mul(DAY)).map(|(urgency, _)| urgency)
    }
}

#[cfg(test)]
mod tests {
    use super::{DAY, ExpiryLog, ExpiryThresholds, Urgency};

    fn log() -> ExpiryLog {
        ExpiryLog::new("agent", ExpiryThresholds { info_days: 90, warning_days: 30, critical_days: 7 })
    }

    #[test]
    fn messages_grow_more_urgent_and_repeat_hourly() {
        let mut log = log();
        for (now, expected) in [
            (9 * DAY, None),
            (70 * DAY - 1, Some(Urgency::Info)),
            (70 * DAY, Some(Urgency::Warning)),
            (70 * DAY + 3599, None),
            (70 * DAY + 3600, Some(Urgency::Warning)),
            (93 * DAY, Some(Urgency::Critical)),
            (100 * DAY, Some(Urgency::Expired)),
        ] {
            assert_eq!(log.due(&(0..100 * DAY), false, now), expected, "at {now}");
        }
    }

    #[test]
    fn a_renewed_certificate_is_reported_only_when_renewal_is_overdue() {
        assert_eq!(log().due(&(0..3 * DAY), true, 2 * DAY), None);
        assert_eq!(log().due(&(0..3 * DAY), true, 3 * DAY - 3600), Some(Urgency::Critical));
        assert_eq!(log().due(&(0..3 * DAY), true, -DAY), Some(Urgency::Early));
    }
}
