//! How many results in a row it takes before a status changes.
//!
//! Invariants: a success resets the failures and the other way round; failures count from zero, also after a
//! registration or a start; the first success applies at once; a failure never makes a critical check look better.
//! An extra run changes no count of successes, so one success undoes a failure that only extra runs have seen.

use super::{Status, Verdict};

const SPARED: &str = "A session depends on this check, so it turns critical only if the failure lasts.";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Thresholds {
    success_before_passing: i64,
    failures_before_warning: i64,
    failures_before_critical: i64,
    successes: i64,
    failures: i64,
}

impl Thresholds {
    /// `failures_before_warning` of 0 means the same as `failures_before_critical`.
    pub fn new(success_before_passing: i64, failures_before_warning: i64, failures_before_critical: i64) -> Thresholds {
        let failures_before_warning = match failures_before_warning {
            0 => failures_before_critical,
            given => given,
        };
        Thresholds {
            success_before_passing,
            failures_before_warning,
            failures_before_critical,
            successes: success_before_passing,
            failures: 0,
        }
    }

    /// For a check that still shows the status of its previous target. Its first failure counts at once.
    #[must_use]
    pub fn at_new_target(self) -> Thresholds {
        Thresholds { failures: self.failures_before_critical, ..self }
    }

    /// The same check was registered again, perhaps by a restarted program. Its failures still count, because a program
    /// may register more often than it is checked.
    pub(crate) fn note_registration(&mut self) {
        self.successes = self.success_before_passing;
    }

    /// Returns the verdict if it is to be published, or `None` while there were too few results of its kind in a row.
    /// `is_critical` is whether the published status is critical.
    pub fn pass(&mut self, verdict: Verdict, is_critical: bool) -> Option<Verdict> {
        if verdict.is_final {
            return Some(verdict);
        }
        if verdict.is_extra {
            return self.pass_extra(verdict, is_critical);
        }
        match verdict.status {
            // Compat: a warning counts as a success here.
            Status::Passing | Status::Warning => {
                self.successes = self.successes.saturating_add(1);
                self.failures = 0;
                (self.successes >= self.success_before_passing).then_some(verdict)
            }
            Status::Critical => {
                self.failures = self.failures.saturating_add(1);
                self.successes = 0;
                if is_critical || self.failures >= self.failures_before_critical {
                    return Some(verdict);
                }
                let warned = Verdict { status: Status::Warning, ..verdict };
                (self.failures >= self.failures_before_warning).then_some(warned)
            }
        }
    }

    /// An extra run counts only if one result is enough. Otherwise a threshold would no longer stand for a time.
    fn pass_extra(&mut self, verdict: Verdict, is_critical: bool) -> Option<Verdict> {
        let has_enough_failures = self.failures >= self.failures_before_critical;

        if verdict.status != Status::Critical {
            let is_enough = self.success_before_passing <= 1 || self.successes >= self.success_before_passing;
            // A crash loop must still reach the threshold for failures.
            if is_enough && has_enough_failures {
                self.failures = 0;
            }
            return is_enough.then_some(verdict);
        }

        if is_critical {
            return Some(verdict);
        }
        if self.failures_before_critical > 1 && !has_enough_failures {
            return (self.failures_before_warning <= 1).then_some(Verdict { status: Status::Warning, ..verdict });
        }
        if verdict.spares_sessions {
            let output = format!("{}\n{SPARED}", verdict.output);
            return Some(Verdict { status: Status::Warning, output, ..verdict });
        }
        Some(verdict)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Status, Verdict};
    use super::Thresholds;

    /// Feeds `p`, `w`, `c` to a check that shows `initial` at first, and expects what is published, `-` for nothing.
    /// Capital letters are extra runs.
    fn check(thresholds: (i64, i64, i64), initial: Status, results: &str, expect: &str) {
        let mut counters = Thresholds::new(thresholds.0, thresholds.1, thresholds.2);
        let mut shown = initial;
        let published: String = results
            .chars()
            .map(|letter| {
                let status = match letter.to_ascii_lowercase() {
                    'p' => Status::Passing,
                    'w' => Status::Warning,
                    _ => Status::Critical,
                };
                let verdict = Verdict { is_extra: letter.is_uppercase(), ..Verdict::new(status, "") };
                match counters.pass(verdict, shown == Status::Critical) {
                    None => '-',
                    Some(verdict) => {
                        shown = verdict.status;
                        verdict.status.as_str().chars().next().unwrap()
                    }
                }
            })
            .collect();
        assert_eq!(published, expect, "{thresholds:?} {initial} {results}");
    }

    #[test]
    fn successes_start_full_and_the_two_reset_each_other() {
        check((0, 0, 0), Status::Critical, "pwcp", "pwcp");
        check((2, 0, 0), Status::Critical, "pcpp", "pc-p");
        check((2, 0, 0), Status::Critical, "cpwp", "c-wp");
        check((0, 2, 3), Status::Critical, "pcccc", "p-wcc");
        check((0, 1, 3), Status::Critical, "pcccpc", "pwwcpw");
    }

    #[test]
    fn the_first_failure_after_a_start_does_not_count_as_the_last() {
        check((0, 0, 3), Status::Passing, "cccc", "--cc");
        check((0, 0, 3), Status::Passing, "ccpccc", "--p--c");
        check((0, 2, 3), Status::Passing, "ccc", "-wc");
        check((0, 2, 3), Status::Warning, "ccc", "-wc");
    }

    #[test]
    fn failures_never_improve_a_status() {
        check((0, 1, 3), Status::Critical, "ccc", "ccc");
        check((2, 1, 2), Status::Critical, "cpcpp", "c-c-p");
    }

    #[test]
    fn extra_runs_count_only_if_one_result_is_enough() {
        check((0, 0, 0), Status::Passing, "CPC", "cpc");
        check((0, 0, 3), Status::Passing, "CCCcPcPcPcc", "----p-pcp--");
        check((0, 1, 3), Status::Passing, "CCccc", "wwwwc");
        check((3, 0, 0), Status::Passing, "cPPPppp", "c-----p");
    }

    #[test]
    fn one_success_undoes_a_failure_that_only_extra_runs_have_seen() {
        check((3, 0, 0), Status::Passing, "CCPCp", "ccpcp");
        check((3, 1, 3), Status::Passing, "CP", "wp");
        check((3, 0, 0), Status::Critical, "CP", "cp");
        check((3, 0, 0), Status::Passing, "CcPpCpp", "cc--c-p");
    }

    #[test]
    fn a_failure_that_spares_sessions_is_a_warning_but_improves_nothing() {
        let mut counters = Thresholds::new(0, 0, 0);
        let spared = Verdict { is_extra: true, spares_sessions: true, ..Verdict::critical("refused") };

        assert_eq!(counters.pass(spared.clone(), false).unwrap().status, Status::Warning);
        assert_eq!(counters.pass(spared, true).unwrap().status, Status::Critical);
    }

    #[test]
    fn final_verdicts_pass_without_counting() {
        let mut counters = Thresholds::new(0, 0, 3);
        assert!(counters.pass(Verdict::passing(""), false).is_some());
        let timed_out = Verdict { is_final: true, ..Verdict::critical("Timed out") };
        assert_eq!(counters.pass(timed_out.clone(), false), Some(timed_out));
        assert_eq!(counters.pass(Verdict::critical(""), false), None);
    }
}
