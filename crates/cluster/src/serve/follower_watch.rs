//! Lets a follower wait for a change of a large service, instead of forwarding each watcher's query to the leader.
//!
//! Invariants:
//! - The answer is linearizable. The follower reads its state only after it has applied an index that the leader has
//!   named since the query arrived. The watchers of one change share that call.
//! - The follower only ever returns a response. After any error or doubt, the query goes to the leader.

use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use server::{ReadMode, ReadOptions, Server};
use state::Index;
use tokio::time::{Instant, timeout};

use super::Call;
use super::audit::audits_calls;
use super::reuse::{Admission, run_reads};
use super::views::Viewed;
use crate::rpc::decoder_of_reused;
use crate::rpc::reuse::{Reply, Request};

/// The time for asking the leader, and for applying the index that it names.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// A blocking call of `Internal.ReadMany` in the default mode, for which this follower waits.
pub(super) struct FollowerWatch {
    call: Call,
    request: Request,
    viewed: Viewed,
    may: Arc<dyn Authorizer>,
}

impl FollowerWatch {
    /// Counts the query against the rate limit. `None` if this server cannot wait for it.
    pub(super) fn accept(call: Call) -> Option<Box<Self>> {
        let server = call.server();
        let request: Request = call.read().ok()?;

        let [read] = &request.reads[..] else { return None };
        let waits_for_index = request.takes_patches && read.follows.is_none() && read.cached.is_none();
        let is_current = server.leader().is_some() && server.state().applied() >= Index(request.min_query_index);
        if !waits_for_index || !is_current || audits_calls(server) || server.is_remote_token(&read.token) {
            return None;
        }

        let may = server.authorizer(read.token.expose()).ok()?;
        let query = decoder_of_reused(&read.method)?(&read.args.0).ok()?;
        let viewed = Viewed::of(&*query, server, &*may)?;
        server.admit(query.spec()).ok()?;
        Some(Box::new(FollowerWatch { call, request, viewed, may }))
    }

    /// `None` if the leader must answer after all.
    pub(super) async fn answer(&self) -> Option<Reply> {
        let arrived = Instant::now();
        let options = ReadOptions { mode: ReadMode::Stale, ..self.call.options.read_options() };

        self.await_change(&options).await?;
        timeout(CATCH_UP_TIMEOUT, self.call.server().catch_up_since(arrived)).await.ok()?.ok()?;

        let reply = run_reads(&self.call, &self.request, &options.at_once(), Admission::Done).await.ok()?;
        let has_responses = reply.results.iter().all(|result| !result.digest.0.is_empty());
        has_responses.then_some(Reply { known_leader: true, last_contact: 0, ..reply })
    }

    /// Returns when the service has changed at this server, or the wait is over. `None` if this server loses its leader.
    async fn await_change(&self, options: &ReadOptions) -> Option<()> {
        let server = self.call.server();
        let mut position = server.position();
        let leader = server.leader()?;

        tokio::select! {
            _ = position.wait_for(|view| view.leader.as_ref() != Some(&leader)) => None,
            changed = Server::read_shared(server, &self.viewed, options, &self.may, None) => changed.ok().map(drop),
        }
    }
}
