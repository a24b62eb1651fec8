//! Follows one resource of the agent with blocking queries.

use std::time::Duration;

use cli::client::{Client, Failure, Path, Request};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

/// The shortest time between two requests, in case the agent answers without blocking.
const PACE: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(1);
const WAIT: &str = "60s";
/// A request that takes this much longer than [`WAIT`] is on a dead connection.
const TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct Followed {
    client: Client,
    path: Path,
    /// The parameter that makes the next request block: `index` or `hash`.
    seen: Option<(&'static str, String)>,
    not_before: Instant,
}

impl Followed {
    pub(super) fn new(client: &Client, path: Path) -> Self {
        Followed { client: client.clone(), path, seen: None, not_before: Instant::now() }
    }

    /// Waits for an agent or a cluster that is still starting, but fails if the request is refused.
    pub(super) async fn first<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        loop {
            match self.fetch().await {
                Err(failure) if failure.is_passing() => {}
                result => return result.map_err(|failure| failure.to_string()),
            }
        }
    }

    /// The next value, which may equal the last. Cancelling this loses no change.
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> T {
        loop {
            if let Ok(value) = self.fetch().await {
                return value;
            }
        }
    }

    async fn fetch<T: DeserializeOwned>(&mut self) -> Result<T, Failure> {
        tokio::time::sleep_until(self.not_before).await;
        let mut request = Request::get(self.path.clone());
        if let Some((name, value)) = &self.seen {
            request = request.with(name, value).with("wait", WAIT);
        }
        let answer = tokio::time::timeout(TIMEOUT, self.client.ask(request)).await;
        let answer = answer.unwrap_or_else(|_| Err(Failure::Transport("the agent does not answer".to_owned())));
        // After a failure the agent may be a new process with other indexes, so the next request must not block.
        self.seen = answer.as_ref().ok().map(|answer| match answer.headers.get("x-consul-contenthash") {
            Some(hash) => ("hash", hash.to_str().unwrap_or_default().to_owned()),
            None => ("index", answer.index().to_string()),
        });
        self.not_before = Instant::now() + if answer.is_ok() { PACE } else { RETRY };
        let value = answer.and_then(|answer| answer.json());
        value.inspect_err(|error| tracing::warn!(target: "proxy", %error, "request to the agent failed"))
    }
}
