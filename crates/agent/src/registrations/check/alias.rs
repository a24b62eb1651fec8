//! Follows the target of an alias check on another node.
//!
//! Not here: the verdict (`local::check::alias`), and reading the catalog, which is passed in as functions.

use std::time::Duration;

use cluster::route::follow::Follow;
use cluster::{Backoff, Error};
use local::check::alias::{Alias, TargetCheck};
use state::Index;
use tokio::time::Instant;

use super::{Reporter, Verdict};

pub(super) const BACKOFF: Backoff = Backoff::millis(100, 60_000);
/// The check keeps its status this long while no server answers, so that a restart or an election ends no session.
const OUTAGE_PATIENCE: Duration = Duration::from_secs(10);

/// Reported when the catalog cannot be queried, from the second failure in a row.
fn failure(error: &str) -> Verdict {
    Verdict::critical(format!("Failure checking aliased node or service: {error}"))
}

fn is_outage(error: &Error) -> bool {
    matches!(error, Error::NoLeader | Error::Unreachable(_) | Error::Interrupted(_) | Error::TimedOut)
}

/// Follows a target on another node. `query` blocks until the node's checks changed since the index it is given;
/// `service_exists` asks the catalog.
pub(super) async fn follow_remote<Q, E>(
    alias: Alias,
    mut query: impl FnMut(Index) -> Q,
    service_exists: impl Fn() -> E,
    reporter: Reporter,
) where
    Q: Future<Output = Result<(Index, Vec<TargetCheck>), Error>>,
    E: Future<Output = Result<bool, Error>>,
{
    let (mut follow, mut failing_since) = (Follow::new(BACKOFF), None);
    loop {
        let judge = |index| {
            let (checks, alias, service_exists) = (query(index), &alias, &service_exists);
            async move {
                let (index, checks) = checks.await?;
                let exists = alias.has_target(&checks) || service_exists().await?;
                Ok((index, alias.judge(&checks, exists)))
            }
        };
        let verdict = match follow.next(judge).await {
            Ok(verdict) => {
                failing_since = None;
                verdict
            }
            Err(failed) => {
                let since = *failing_since.get_or_insert_with(Instant::now);
                if failed.count < 2 || (is_outage(&failed.error) && since.elapsed() < OUTAGE_PATIENCE) {
                    continue;
                }
                failure(&failed.error.to_string())
            }
        };
        if !reporter.report(verdict).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::StreamExt;

    use super::{Alias, Error, Index, Reporter, follow_remote};

    #[tokio::test]
    async fn remote_failures_are_reported_from_the_second_on() {
        let (reporter, mut reports) = Reporter::for_test();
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
        let alias = Alias { node: "n".to_owned(), service_id: "web".to_owned() };
        let following = follow_remote(alias, query, || async { Ok(false) }, reporter);
        let observing = async {
            let first = reports.next().await.unwrap();
            assert_eq!(first.output, "Failure checking aliased node or service: b");
            let second = reports.next().await.unwrap();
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

    #[tokio::test]
    async fn a_short_outage_is_not_reported() {
        let (reporter, mut reports) = Reporter::for_test();
        let alias = Alias { node: "n".to_owned(), service_id: "web".to_owned() };
        let mut failures = 0..3;
        let query =
            |_| std::future::ready(failures.next().map_or(Ok((Index(1), Vec::new())), |_| Err(Error::NoLeader)));
        tokio::select! {
            () = follow_remote(alias, query, || async { Ok(true) }, reporter) => panic!("following ended"),
            first = reports.next() => assert_eq!(first.unwrap().output, "No checks found."),
        }
    }

    #[tokio::test]
    async fn a_service_that_cannot_be_looked_up_does_not_pass() {
        let (reporter, mut reports) = Reporter::for_test();
        let alias = Alias { node: "n".to_owned(), service_id: "web".to_owned() };
        let (query, exists) = (|_| async { Ok((Index(1), Vec::new())) }, || async { Err(Error::other("down")) });
        tokio::select! {
            () = follow_remote(alias, query, exists, reporter) => panic!("following ended"),
            first = reports.next() => assert_eq!(first.unwrap().output, "Failure checking aliased node or service: down"),
        }
    }
}
