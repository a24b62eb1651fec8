//! How many results in a row it takes before a status changes.
//!
//! Invariants: a success resets the failures and the other way round; failures count from zero, also after a
//! registration or a start; the first success applies at once; a failure never makes a critical check look better.

use super::{Status, Verdict};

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
        if verdict.status != Status::Critical {
            let is_enough = self.success_before_passing <= 1;
            // A crash loop must still reach the threshold for failures.
            if is_enough && is_critical {
                self.failures = 0;
            }
            return is_enough.then_some(verdict);
        }

        let status = match self.failures_before_critical {
            ..=1 => Status::Critical,
            _ if self.failures_before_warning <= 1 && !is_critical => Status::Warning,
            _ => return None,
        };
        self.successes = 0;
        Some(Verdict { status, ..verdict })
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
        check((3, 0, 0), Status::Passing, "CPPPppp", "c-----p");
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
