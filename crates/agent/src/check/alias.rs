//! Alias checks: they copy the health of another service or node.
//!
//! Invariants: the verdict is the worst status among the target's own checks and its node's; a change is noticed at
//! once when it is announced, and within [`REFRESH`] when the announcement was lost.
//! Not here: reading the local state and the catalog; both are passed in as functions.

use std::time::Duration;

use cluster::follow::Follow;
use cluster::{Backoff, Error};
use state::Index;
use tokio::sync::{Notify, mpsc};

use super::{Report, Status, Verdict};

/// A local target is rechecked at this interval, even without a change notification.
pub const REFRESH: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::millis(100, 60_000);

/// What an alias check follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alias {
    /// Empty for the agent's own node.
    pub node: String,
    pub service_id: String,
}

/// The fields of a check on the target's node that an alias needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetCheck {
    pub node: String,
    /// Empty for a check of the node itself.
    pub service_id: String,
    pub name: String,
    pub status: Status,
    pub output: String,
}

impl Alias {
    /// Whether the target has checks. If it has none, its health depends on whether it exists.
    pub fn has_target(&self, checks: &[TargetCheck]) -> bool {
        checks.iter().any(|check| self.is_on_node(check) && check.service_id == self.service_id)
    }

    pub fn judge(&self, checks: &[TargetCheck], service_exists: bool) -> Verdict {
        if !service_exists && !self.has_target(checks) {
            return Verdict::critical(format!("Service {} could not be found on node {}", self.service_id, self.node));
        }
        let relevant = checks.iter().filter(|check| {
            self.is_on_node(check) && (check.service_id.is_empty() || check.service_id == self.service_id)
        });
        let mut verdict = Verdict::passing("No checks found.");
        for check in relevant {
            if check.status == Status::Passing {
                if verdict.status == Status::Passing {
                    verdict = Verdict::passing("All checks passing.");
                }
                continue;
            }
            let name = go::quote(&check.name);
            let output = format!("Aliased check {name} failing: {}", check.output);
            verdict = Verdict::new(check.status, output);
            if check.status == Status::Critical {
                break;
            }
        }
        verdict
    }

    fn is_on_node(&self, check: &TargetCheck) -> bool {
        self.node.is_empty() || self.node.to_lowercase() == check.node.to_lowercase()
    }
}

/// Reported when the catalog cannot be queried, from the second failure in a row.
pub fn failure(error: &str) -> Verdict {
    Verdict::critical(format!("Failure checking aliased node or service: {error}"))
}

/// Follows a target on this agent until the receiver of reports is dropped. `look` returns the agent's checks and
/// whether the service exists, or `None` while a check of the target has no result yet; `changed` is notified of every
/// change that may matter.
pub async fn follow_local(
    alias: Alias,
    check_id: String,
    changed: &Notify,
    look: impl Fn() -> Option<(Vec<TargetCheck>, bool)>,
    reports: mpsc::Sender<Report>,
) {
    loop {
        // Subscribe before reading, so that no change is missed.
        let announced = changed.notified();
        if let Some((checks, service_exists)) = look() {
            let verdict = alias.judge(&checks, service_exists);
            if !report(&reports, &check_id, verdict).await {
                return;
            }
        }
        let _ = tokio::time::timeout(REFRESH, announced).await;
    }
}

/// Follows a target on another node. `query` blocks until the node's checks changed since the index it is given;
/// `service_exists` asks the catalog, and an error there counts as yes.
pub async fn follow_remote<Q, E>(
    alias: Alias,
    check_id: String,
    mut query: impl FnMut(Index) -> Q,
    mut service_exists: impl FnMut() -> E,
    reports: mpsc::Sender<Report>,
) where
    Q: Future<Output = Result<(Index, Vec<TargetCheck>), Error>>,
    E: Future<Output = Result<bool, Error>>,
{
    let mut follow = Follow::new(BACKOFF);
    loop {
        let verdict = match follow.next(&mut query).await {
            Ok(checks) => {
                let exists = alias.has_target(&checks) || service_exists().await.unwrap_or(true);
                alias.judge(&checks, exists)
            }
            Err(failed) if failed.count < 2 => continue,
            Err(failed) => failure(&failed.error.to_string()),
        };
        if !report(&reports, &check_id, verdict).await {
            return;
        }
    }
}

async fn report(reports: &mpsc::Sender<Report>, check_id: &str, verdict: Verdict) -> bool {
    let report = Report { check_id: check_id.to_owned(), status: verdict.status, output: verdict.output };
    reports.send(report).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::{Alias, Error, Index, TargetCheck, follow_local, follow_remote};
    use crate::check::Status;
    use std::sync::Mutex;
    use std::time::Duration;
    use tokio::sync::{Notify, mpsc};

    fn seen(service_id: &str, name: &str, status: Status) -> TargetCheck {
        TargetCheck {
            node: "N".to_owned(),
            service_id: service_id.to_owned(),
            name: name.to_owned(),
            status,
            output: "out".to_owned(),
        }
    }

    fn alias(node: &str) -> Alias {
        Alias { node: node.to_owned(), service_id: "web".to_owned() }
    }

    #[test]
    fn the_worst_status_is_copied() {
        fn check(checks: &[TargetCheck], exists: bool, expect: &str) {
            let verdict = alias("n").judge(checks, exists);
            assert_eq!(format!("{}|{}", verdict.status, verdict.output), expect);
        }
        let other = seen("db", "c", Status::Critical);
        let well = seen("web", "a", Status::Passing);
        let node_warns = seen("", "node \"x\"", Status::Warning);
        let ill = seen("web", "b", Status::Critical);
        check(&[], true, "passing|No checks found.");
        check(&[], false, "critical|Service web could not be found on node n");
        check(std::slice::from_ref(&node_warns), false, "critical|Service web could not be found on node n");
        check(&[other.clone(), well.clone()], false, "passing|All checks passing.");
        check(&[node_warns.clone(), well.clone()], true, "warning|Aliased check \"node \\\"x\\\"\" failing: out");
        check(&[node_warns, ill, well], true, "critical|Aliased check \"b\" failing: out");
        let elsewhere = alias("m").judge(&[other], true);
        assert_eq!(elsewhere.output, "No checks found.");
    }

    #[tokio::test]
    async fn local_changes_are_followed() {
        let checks = Mutex::new(None);
        let changed = Notify::new();
        let (sender, mut reports) = mpsc::channel(8);
        let look = || checks.lock().unwrap().clone().map(|checks| (checks, true));
        let following = follow_local(alias(""), "c".to_owned(), &changed, look, sender);
        let observing = async {
            // Nothing is reported while the target has no result.
            tokio::task::yield_now().await;
            assert!(reports.try_recv().is_err());
            *checks.lock().unwrap() = Some(vec![seen("web", "a", Status::Passing)]);
            changed.notify_waiters();
            assert_eq!(reports.recv().await.unwrap().status, Status::Passing);
            *checks.lock().unwrap() = Some(vec![seen("web", "a", Status::Critical)]);
            changed.notify_waiters();
            assert_eq!(reports.recv().await.unwrap().status, Status::Critical);
        };
        tokio::select! {
            () = following => panic!("following ended"),
            () = observing => {}
        }
    }

    #[tokio::test]
    async fn remote_failures_are_reported_from_the_second_on() {
        let (sender, mut reports) = mpsc::channel(8);
        let mut answers = vec![Ok((Index(0), vec![])), Err(Error::other("b")), Err(Error::other("a"))];
        let mut asked = Vec::new();
        let query = |index: Index| {
            asked.push(index.0);
            let answer = answers.pop();
            async move {
                match answer {
                    Some(answer) => answer,
                    None => std::future::pending().await,
                }
            }
        };
        let following = follow_remote(alias("n"), "c".to_owned(), query, || async { Ok(false) }, sender);
        let observing = async {
            let first = reports.recv().await.unwrap();
            assert_eq!(first.output, "Failure checking aliased node or service: b");
            let second = reports.recv().await.unwrap();
            assert_eq!(second.output, "Service web could not be found on node n");
        };
        let both = async {
            tokio::select! {
                () = following => panic!("following ended"),
                () = observing => {}
            }
        };
        tokio::time::timeout(Duration::from_secs(5), both).await.unwrap();
        assert_eq!(asked[..3], [0, 0, 0]);
    }
}
