//! Runs one attempt at another server, and ends it on the verdict of `servers/waiting.rs`.
//!
//! Invariants: an attempt that was abandoned says whether it may have been sent.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::OptionFuture;
use metrics::counter;
use net::rpc::Sent;

use super::path::Path;
use super::router::{Router, blames_server};
use super::servers::{FORWARD_TIMEOUT, SLOW, Verdict, Vetting, Waiting};
use crate::{Error, Route};

/// An attempt at the server with this address.
pub(super) struct Sending<'a> {
    pub route: &'a Route,
    pub path: &'a Path<'a>,
    pub router: &'a Router,
    pub address: SocketAddr,
    /// Only a write has it.
    pub sent: Option<Sent>,
}

/// Keeps the server of an attempt probed.
struct Probed<'a> {
    sending: &'a Sending<'a>,
    since: Duration,
}

impl<'a> Probed<'a> {
    fn new(sending: &'a Sending<'a>, since: Duration) -> Self {
        let Sending { path, router, address, .. } = *sending;
        if let Path::Server(server) = path {
            server.list_peers();
        }

        path.servers().tell(|detector, now| detector.begin_waiting(address, router.plan().needs_leader, now));
        Probed { sending, since }
    }
}

impl Drop for Probed<'_> {
    fn drop(&mut self) {
        let Sending { path, router, address, .. } = *self.sending;
        path.servers().update(|detector, _| detector.end_waiting(address, router.plan().needs_leader));
    }
}

impl Sending<'_> {
    /// Reports a failure to the server's list. `None` if the router should simply choose again.
    pub(super) async fn run<T>(
        &self,
        vetting: Option<Vetting>,
        attempt: impl Future<Output = Result<T, Error>>,
    ) -> Option<Result<T, Error>> {
        let Sending { route, path, router, address, .. } = *self;
        if let Path::Datacenter(datacenter) = path {
            counter!("consul.rpc.cross-dc", "datacenter" => datacenter.client.datacenter.to_string()).increment(1);
        }

        let vetted = async {
            let leader = router.is_late().then(|| Box::pin(route.client.leader_named_by(address, FORWARD_TIMEOUT)));
            if OptionFuture::from(leader).await.flatten().is_some_and(|leader| leader.is_empty()) {
                return Err(Error::NoLeader);
            }
            OptionFuture::from(vetting).await.transpose()?;
            attempt.await
        };
        let result = tokio::select! {
            biased;
            result = vetted => result,
            (verdict, waiting) = self.until_verdict() => match (verdict, waiting.sent_bytes) {
                (Verdict::Move, None) => return None,
                (_, None) if self.sent.is_some() || !waiting.is_connected => {
                    Err(Error::Unreachable(format!("{address} does not answer")))
                }
                _ => Err(Error::abandoned()),
            },
        };

        match (path, result.as_ref().err().filter(|error| blames_server(error))) {
            (Path::Datacenter(datacenter), Some(error)) => datacenter.failed(address, error),
            (_, Some(_)) => path.servers().failed(address),
            (_, None) => {}
        }
        Some(result)
    }

    /// Returns when the attempt does not stay.
    async fn until_verdict(&self) -> (Verdict, Waiting) {
        let Sending { route, path, router, address, .. } = *self;
        let servers = path.servers();
        let began = servers.now();
        // Gossip between datacenters needs a minute to notice a failure, so their blocking queries count as slow.
        let may_block = route.is_quiet || !matches!(path, Path::Datacenter(_));
        let slow_at = began + SLOW + if may_block { router.longest_block() } else { Duration::ZERO };

        // Most attempts end before this.
        servers.sleep_until(Some(began + SLOW / 8)).await;
        let mut changes = path.changes();
        let mut probed = None;

        loop {
            let now = servers.now();
            let is_in_doubt = path.view(|view| router.is_lost(view, address) || router.watches_lost_leader(view));
            let mut look_at = Some(slow_at);

            if is_in_doubt || now >= slow_at || servers.detector().concerns(address, began) {
                let waiting = Waiting {
                    server: address,
                    began,
                    since: probed.get_or_insert_with(|| Probed::new(self, now)).since,
                    sent_bytes: self.sent.as_ref().and_then(Sent::bytes),
                    is_connected: !path.pool(route).is_connecting(address),
                    // The fallback of a token lookup is a refusal, so it does not count.
                    has_fallback: route.is_prompt && !route.is_token_lookup,
                };
                match path.verdict(&waiting, router) {
                    Verdict::Stay(until) => look_at = until,
                    verdict => return (verdict, waiting),
                }
            } else {
                probed = None;
            }

            tokio::select! {
                () = changes.next() => {}
                () = servers.sleep_until(look_at) => {}
            }
        }
    }
}
