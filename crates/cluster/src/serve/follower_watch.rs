//! Lets a follower wait for a change of a large service, instead of forwarding each watcher's query to the leader.
//!
//! Invariants:
//! - The answer is linearizable. The follower reads its state only after it has applied an index that the leader has
//!   named since the query arrived. The watchers of one change share that call.
//! - The follower only ever returns a response. After any error or doubt, the query goes to the leader.

use std::time::Duration;

use server::{ReadMode, ReadOptions, Server};
use tokio::time::{Instant, timeout};

use super::Call;
use super::audit::audits_calls;
use super::reuse::{Admission, run_reads};
use super::views::Viewed;
use crate::rpc::decoder_of_reused;
use crate::rpc::reuse::{Reply, Request};

/// The time for asking the leader, and for applying the index that it names.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers a blocking call of `Internal.ReadMany` in the default mode. `None` if the leader must answer it.
pub(super) async fn answer(call: &Call) -> Option<Reply> {
    let arrived = Instant::now();
    let server = call.server();
    let request: Request = call.read().ok()?;
    let options = ReadOptions { mode: ReadMode::Stale, ..call.options.read_options() };

    await_change(call, &request, &options).await?;
    timeout(CATCH_UP_TIMEOUT, server.catch_up_since(arrived)).await.ok()?.ok()?;

    let reply = run_reads(call, &request, &options.at_once(), Admission::Done).await.ok()?;
    let has_responses = reply.results.iter().all(|result| !result.digest.0.is_empty());
    has_responses.then_some(Reply { known_leader: true, last_contact: 0, ..reply })
}

/// Returns when the service has changed at this server, or the wait is over. `None` if this server cannot wait for the
/// query, or loses its leader.
async fn await_change(call: &Call, request: &Request, options: &ReadOptions) -> Option<()> {
    let server = call.server();
    let mut position = server.position();
    let leader = server.leader()?;

    let [read] = &request.reads[..] else { return None };
    let waits_for_index = request.takes_patches && read.follows.is_none() && read.cached.is_none();
    let is_behind_agent = server.state().applied() < options.min_index;
    if !waits_for_index || is_behind_agent || audits_calls(server) || server.must_fetch(&read.token) {
        return None;
    }

    let may = server.authorizer(read.token.expose()).ok()?;
    let query = decoder_of_reused(&read.method)?(&read.args.0).ok()?;
    let viewed = Viewed::of(&*query, server, &*may)?;
    server.admit(query.spec()).ok()?;

    tokio::select! {
        _ = position.wait_for(|view| view.leader.as_ref() != Some(&leader)) => None,
        changed = Server::read_shared(server, &viewed, options, &may, None) => changed.ok().map(drop),
    }
}
