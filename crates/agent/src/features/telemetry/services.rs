//! The leader's gauges of the instances of each service.
//!
//! Invariants: a series ends when its service is deregistered, and with this server's leadership. An old value would hold an alert up or down.

use std::collections::BTreeSet;

use metrics::gauge;
use state::timeline::{ServiceCount, Status, service_counts};
use state::{Index, State};
use wire::time::GoTime;

/// Each has three series. They must fit into the recorder's share for names from requests.
const SERVICES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 256;
/// A service that has died keeps its series for this many full hours, so that its alert goes on.
const DEAD_HOURS: i64 = 24;
const HOUR_SECONDS: i64 = 3600;

#[derive(Debug, Default)]
pub struct ServiceGauges {
    /// The index of the catalog and the hour of the last count.
    counted_at: Option<(Index, i64)>,
    exported: Vec<ServiceCount>,
    left_out: usize,
}

impl ServiceGauges {
    /// `state` is `None` unless this server leads. It counts all instances if the catalog has changed.
    pub(super) fn record(&mut self, state: Option<&State>) {
        let hour = server::wall_clock().unix_seconds() / HOUR_SECONDS;
        let now = state.map(|state| (state.health_index(), hour));
        if std::mem::replace(&mut self.counted_at, now) != now {
            let since = GoTime::from_unix((hour - DEAD_HOURS) * HOUR_SECONDS, 0);
            let all = state.map(|state| service_counts(state, since)).unwrap_or_default();
            let services = all.len();
            let former = std::mem::replace(&mut self.exported, most_urgent(all));
            self.left_out = services - self.exported.len();

            let kept: BTreeSet<_> = self.exported.iter().map(|count| &count.service).collect();
            for gone in former.iter().filter(|count| !kept.contains(&count.service)) {
                set(gone, |_| f64::NAN);
            }
        }

        for count in &self.exported {
            set(count, |instances| instances as f64);
        }
        gauge!("curule.catalog.services_left_out").set(state.map_or(f64::NAN, |_| self.left_out as f64));
    }
}

/// The recorder ends a series that is set to NaN.
fn set(count: &ServiceCount, value: impl Fn(usize) -> f64) {
    for (status, instances) in count.by_status {
        gauge!("curule.catalog.instances", "service" => count.service.to_string(), "status" => status.as_str())
            .set(value(instances));
    }
}

/// Services without a healthy instance come first, so that the limit hides no alert.
fn most_urgent(mut all: Vec<ServiceCount>) -> Vec<ServiceCount> {
    all.retain(|count| count.service.len() <= NAME_BYTES_MAX);
    all.sort_by_key(|count| {
        let has =
            |wanted: Status| count.by_status.iter().any(|(status, instances)| *status == wanted && *instances > 0);
        (has(Status::Passing) || has(Status::Warning), !has(Status::Critical))
    });
    all.truncate(SERVICES_MAX);
    all
}

#[cfg(test)]
mod tests {
    use state::timeline::{ServiceCount, Status};

    use super::{SERVICES_MAX, most_urgent};

    #[test]
    fn the_limit_keeps_the_services_that_fail() {
        let count = |name: &str, passing, critical| ServiceCount {
            service: name.into(),
            by_status: [(Status::Passing, passing), (Status::Warning, 0), (Status::Critical, critical)],
        };
        let mut all = vec![count("well", 1, 0); SERVICES_MAX];
        all.extend([count("weak", 1, 1), count("down", 0, 1)]);

        let kept = most_urgent(all);
        assert_eq!((kept.len(), &*kept[0].service, &*kept[1].service), (SERVICES_MAX, "down", "weak"));
    }
}
