//! Notices that the servers have not answered for a while. The timelines of the services that changed meanwhile have a gap.

use std::collections::BTreeSet;
use std::time::Duration;

use state::timeline::Gap;

use crate::change::Draft;
use crate::{Local, Now};

/// Longer than an election.
const LONG: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Silence {
    /// The first change since the last answer of a server.
    since: Option<Duration>,
    changed: BTreeSet<String>,
    /// The start and the services of a long silence, until the leader knows them.
    unreported: Option<(Duration, BTreeSet<String>)>,
}

impl Silence {
    pub(super) fn note_change(&mut self, before: &Local, draft: &Draft) {
        self.since.get_or_insert(draft.now.uptime);

        for local in [before, &draft.local] {
            let homes = draft.checks.keys().filter_map(|id| Some(&local.check(id)?.check.service_id));
            let has_node_check = homes.clone().any(String::is_empty);
            let named = homes.chain(draft.services.keys()).filter_map(|id| local.service(id));

            for own in named.chain(local.services().take_while(|_| has_node_check)) {
                if self.changed.len() < Gap::SERVICES_MAX {
                    self.changed.insert(own.service.service.clone());
                }
            }
        }
    }

    pub(super) fn note_answer(&mut self, now: Now) {
        let changed = std::mem::take(&mut self.changed);
        if let Some(since) = self.since.take().filter(|since| *since + LONG <= now.uptime && !changed.is_empty()) {
            let (_, services) = self.unreported.get_or_insert((since, BTreeSet::new()));
            services.extend(changed.into_iter().take(Gap::SERVICES_MAX - services.len()));
        }
    }

    /// It is sent once. If that fails, the timelines lack only their note.
    pub(super) fn take_gap(&mut self, now: Now) -> Option<Gap> {
        let (since, services) = self.unreported.take()?;
        let seconds = now.uptime.saturating_sub(since).as_secs().try_into().unwrap_or(u32::MAX);

        Some(Gap { seconds, services: services.into_iter().collect() })
    }
}
