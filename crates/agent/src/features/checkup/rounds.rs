//! Each agent applies the rules regularly, so that every finding has a gauge and a log line. A client agent also puts
//! the findings about itself into a gossip tag.
//!
//! Invariants: a finding counts once two rounds in a row have it. A code is logged at most once in [`LOG_INTERVAL`].
//! All client agents together make about [`CLIENT_ROUNDS_PER_SECOND`] rounds at most.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer};
use doctor::{Finding, kinds};
use metrics::gauge;
use tokio::time::{Instant, sleep};

use super::{Depth, FINDINGS_TAG};
use crate::Agent;

const SERVER_INTERVAL: Duration = Duration::from_secs(10);
const CLIENT_INTERVAL_MIN: Duration = Duration::from_secs(45);
const CLIENT_ROUNDS_PER_SECOND: f64 = 20.0;
/// The pause before the first round, and before the one that confirms a new finding.
const SOON: Duration = Duration::from_secs(5);
const GAUGE_INTERVAL: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The results of the rounds so far. They outlive a reload.
#[derive(Debug, Default)]
pub(crate) struct Confirmed {
    /// The codes and nodes of the last round.
    last: BTreeSet<(String, String)>,
    /// By code. Those that are over stay at zero.
    counts: BTreeMap<String, usize>,
    logged_at: BTreeMap<String, Instant>,
    has_unconfirmed: bool,
}

impl Confirmed {
    /// Takes the findings of a round, and returns those to log.
    fn note(&mut self, mut findings: Vec<Finding>, now: Instant) -> Vec<Finding> {
        let key = |finding: &Finding| (finding.code.clone(), finding.node.clone());
        let before = std::mem::replace(&mut self.last, findings.iter().map(key).collect());
        self.has_unconfirmed = !self.last.is_subset(&before);
        findings.retain(|finding| before.contains(&key(finding)));
        self.counts.values_mut().for_each(|count| *count = 0);
        for finding in &findings {
            *self.counts.entry(finding.code.clone()).or_default() += 1;
        }
        self.logged_at.retain(|_, at| now.duration_since(*at) < LOG_INTERVAL);
        findings.retain(|finding| {
            let has_line = kinds::find(&finding.code).is_some_and(|kind| !kind.is_logged_elsewhere);
            let is_due = has_line && !self.logged_at.contains_key(&finding.code);
            if is_due {
                self.logged_at.insert(finding.code.clone(), now);
            }
            is_due
        });
        findings
    }

    fn tag(&self) -> String {
        let codes = self.counts.iter().filter(|(_, count)| **count > 0).map(|(code, _)| code.as_str());
        codes.collect::<Vec<_>>().join(",")
    }
}

impl Agent {
    /// Runs until it is dropped. Drop it before the agent leaves the pool.
    pub async fn examine_regularly(self) {
        tokio::join!(self.make_rounds(), self.report_findings());
    }

    async fn make_rounds(&self) {
        let (is_server, may) = (self.cluster().server().is_some(), Arc::new(AllowAll) as Arc<dyn Authorizer>);
        let mut pause = SOON;
        loop {
            sleep(pause.mul_f64(rand::random_range(0.75..1.25))).await;
            // One server cannot tell whose clock is wrong.
            let is_quiet = !is_server && self.shared.confirmed.lock().last.is_empty();
            let depth = if is_quiet { Depth::OneServer } else { Depth::AllServers };
            let mut findings = Box::pin(self.examine(depth, &may)).await.findings;
            findings.retain(|finding| is_server || self.is_gossiped(finding));
            let (due, tag, has_unconfirmed) = {
                let mut confirmed = self.shared.confirmed.lock();
                (confirmed.note(findings, Instant::now()), confirmed.tag(), confirmed.has_unconfirmed)
            };
            for Finding { code, node, summary, cause, remedy, .. } in due {
                let node = Some(node).filter(|node| !node.is_empty());
                tracing::warn!(target: "agent.doctor", code, node, cause, remedy, "{summary}");
            }
            if !is_server {
                self.set_own_tag(FINDINGS_TAG, tag).await;
            }
            pause = match (has_unconfirmed, is_server) {
                (true, _) => SOON,
                (false, true) => SERVER_INTERVAL,
                (false, false) => {
                    let members = self.lan_view().map_or(0, |members| members.len());
                    Duration::from_secs_f64(members as f64 / CLIENT_ROUNDS_PER_SECOND).max(CLIENT_INTERVAL_MIN)
                }
            };
        }
    }

    fn is_gossiped(&self, finding: &Finding) -> bool {
        finding.node == self.settings().node_name && kinds::GOSSIPED.iter().any(|kind| kind.code == finding.code)
    }

    async fn report_findings(&self) {
        loop {
            let counts = self.shared.confirmed.lock().counts.clone();
            for (code, count) in counts {
                gauge!("curule.doctor.findings", "code" => code).set(count as f64);
            }
            sleep(GAUGE_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Confirmed, Finding, Instant, LOG_INTERVAL};

    #[test]
    fn a_finding_counts_from_its_second_round_and_is_logged_rarely() {
        let (mut confirmed, start) = (Confirmed::default(), Instant::now());
        let mut round = |codes: &[&str], now| {
            let findings = codes.iter().map(|code| Finding { code: (*code).to_owned(), ..Finding::default() });
            (confirmed.note(findings.collect(), now).len(), confirmed.tag())
        };
        let both = ["clock_skew", "disk_full"];
        assert_eq!(round(&both, start), (0, String::new()));
        assert_eq!(round(&both, start), (1, "clock_skew,disk_full".into()), "the server logs a full disk itself");
        assert_eq!(round(&[], start), (0, String::new()));
        assert_eq!(round(&both[..1], start), (0, String::new()));
        assert_eq!(round(&both[..1], start), (0, "clock_skew".into()));
        assert_eq!(round(&both[..1], start + LOG_INTERVAL), (1, "clock_skew".into()));
    }
}
