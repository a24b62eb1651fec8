//! Follows the target of an alias check on another node.
//!
//! Not here: the verdict (`local::check::alias`), and reading the catalog, which is passed in as functions.

use cluster::follow::Follow;
use cluster::{Backoff, Error};
use local::check::alias::{Alias, TargetCheck};
use state::Index;

use super::{Reporter, Verdict};

const BACKOFF: Backoff = Backoff::millis(100, 60_000);

/// Reported when the catalog cannot be queried, from the second failure in a row.
fn failure(error: &str) -> Verdict {
    Verdict::critical(format!("Failure checking aliased node or service: {error}"))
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
    let mut follow = Follow::new(BACKOFF);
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
            Ok(verdict) => verdict,
            Err(failed) if failed.count < 2 => continue,
            Err(failed) => failure(&failed.error.to_string()),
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
