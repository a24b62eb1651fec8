//! The calls of anti-entropy to the servers, and the events that make it compare the catalog.
//!
//! `observe/src/logbook/module.rs` maps this module's path to `agent.anti_entropy` in the log.
//!
//! Not here: what is written, and when (`local::sync`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use acl::Authorizer;
use cluster::Error;
use cluster::rpc::Stamp;
use futures_util::future::OptionFuture;
use local::Source;
use local::owner::Input;
use local::sync::{Action, Call, Listing, Outcome, Token};
use server::{ReadMode, ReadOptions, Registration};
use state::Command;
use state::catalog::{CatalogNodeServiceList, NodeQuery};
use state::health::HealthNodeChecks;
use state::txn::TxnResponse;

use crate::Agent;

/// A follower's answer that is older than this is not used for the comparison. Compat: as in Consul.
const STALE_MAX: Duration = Duration::from_secs(2);
/// The gossip event that tells client agents of a restore. Consul and older versions ignore it.
pub(crate) const RESTORED: &str = "curule:restored";

/// Starts anti-entropy once a server is known, and passes on the reasons for a comparison until the agent stops.
pub(crate) async fn run(agent: Agent) {
    let following = async {
        agent.cluster().any_server().await;
        let mut restore = agent.cluster().watch_restore();
        agent.tell_owner(Input::StartSync).await;
        loop {
            let input = tokio::select! {
                () = agent.shared.compare.notified() => Input::CompareSoon,
                () = agent.shared.server_up.notified() => Input::ServerUp,
                // The servers may have restarted without their data before gossip noticed that they were down.
                Some(()) = OptionFuture::from(agent.cluster().offline_answers().map(|own| own.ended.notified())) => Input::ServerUp,
                () = touched(restore.as_ref()) => {
                    // A snapshot was restored: our writes may be gone, and the catalog may hold outdated records.
                    restore = agent.cluster().watch_restore();
                    agent.announce_restore().await;
                    Input::CompareSoon
                }
            };
            agent.tell_owner(input).await;
        }
    };
    tokio::select! {
        () = following => {}
        () = agent.stopped() => {}
    }
}

impl Agent {
    /// Updates the list of live servers. A new one may lack what this agent has written, because it was away or
    /// belonged to another cluster: then the catalog is compared again.
    pub(crate) fn note_servers_up(&self, known: &mut BTreeSet<String>, up: BTreeSet<String>) {
        if !up.is_subset(known) {
            self.shared.server_up.notify_one();
        }
        *known = up;
    }

    /// Only a hint: an agent that misses it compares at its usual time.
    async fn announce_restore(&self) {
        // A follower's state is also replaced when it catches up.
        if self.cluster().server().is_some_and(|server| server.is_leader())
            && let Err(error) = self.gossip_event(RESTORED.to_owned(), bytes::Bytes::new()).await
        {
            tracing::debug!(%error, "failed to announce the restore");
        }
    }

    fn acting_as(&self, token: &Token) -> Result<Arc<dyn Authorizer>, Error> {
        match token {
            Token::Agent => self.acting(),
            Token::Given(token) => self.acting_with(token),
            Token::Fallback(Source::Api) => self.acting_with(""),
            Token::Fallback(Source::Config) => {
                self.acting_with(self.with_own_tokens(|own| own.config_file_registration.clone()).expose())
            }
        }
    }
}

/// Reads this node's records.
pub(crate) async fn compare(agent: Agent, latest: bool) -> Input {
    Input::Compared(list(&agent, latest).await.map_err(|error| {
        tracing::warn!(%error, "failed to compare local state with the catalog");
        outcome_of(&error)
    }))
}

async fn list(agent: &Agent, latest: bool) -> Result<Listing, Error> {
    let may = agent.acting()?;
    let mode = if latest { ReadMode::Default } else { ReadMode::Stale };
    let options = ReadOptions { mode, max_stale: Some(STALE_MAX), ..ReadOptions::default() };
    let node = NodeQuery { node: agent.settings().node_name.clone(), ..NodeQuery::default() };
    let cluster = agent.cluster().clone().urgent();
    let services = cluster.read(&CatalogNodeServiceList(node.clone()), &options, &may).await?;
    let checks = cluster.read(&HealthNodeChecks(node), &options, &may).await?;
    let is_filtered = services.meta.filtered || checks.meta.filtered;
    if !agent.shared.sees_too_little.swap(is_filtered, Ordering::Relaxed) && is_filtered {
        tracing::warn!(
            "the agent's token may not read all services of its node. They are written again at each comparison, and \
             records that others have added are not removed. Give it node:write and service:read"
        );
    }
    Ok(Listing { node: services.answer.node, services: services.answer.services, checks: checks.answer })
}

/// Makes one write.
pub(crate) async fn write(agent: Agent, call: Call) -> Input {
    let Call { number, epoch, action, command, token, second_token } = call;
    let cluster = agent.cluster().clone().urgent();
    let stamp = Some(Stamp { writer: agent.shared.stamp_writer, epoch });
    let send = async |command, token| cluster.write_stamped(command, stamp, &agent.acting_as(&token)?).await;
    let second_token =
        second_token.or_else(|| (agent.is_managed() && is_own_node_check(&command, &token)).then_some(Token::Agent));
    let second = second_token.map(|token| (command.clone(), token));
    let written = match (send(command, token).await, second) {
        (Err(error), Some((command, token))) if outcome_of(&error) == Outcome::Denied => send(command, token).await,
        (written, _) => written,
    };
    let outcome = match written {
        Ok(state::Outcome::Txn(TxnResponse { errors: Some(errors), .. })) if !errors.is_empty() => {
            tracing::info!(step = %action, error = %errors[0].what, "not synced; comparing with the catalog again");
            Outcome::Conflict
        }
        Ok(_) => {
            tracing::info!(step = %action, "synced");
            Outcome::Done
        }
        Err(Error::Refused(state::Error::Denied(denied))) => {
            tracing::warn!(step = %action, %denied, "blocked by ACLs");
            metrics::counter!(blocked_metric(&action)).increment(1);
            Outcome::Denied
        }
        Err(error) => {
            tracing::warn!(step = %action, %error, "could not be synced");
            outcome_of(&error)
        }
    };
    Input::Written { number, outcome }
}

/// A check of the node that has no token comes from the configuration or from the owner. A member's default token may not
/// write it.
fn is_own_node_check(command: &Command, token: &Token) -> bool {
    let Command::Register(request) = command else { return false };
    let is_of_node = request.service.is_none() && request.checks.iter().all(|check| check.service_id.is_empty());

    is_of_node && matches!(token, Token::Fallback(_))
}

fn outcome_of(error: &Error) -> Outcome {
    match error {
        Error::Refused(state::Error::Denied(_)) => Outcome::Denied,
        Error::Busy | Error::RateLimited(_) => Outcome::Busy,
        Error::NoLeader | Error::Unreachable(_) | Error::Stopping | Error::AuditFailed => Outcome::Unreachable,
        Error::Interrupted(_) | Error::TimedOut | Error::LeadershipLost => Outcome::NoResponse,
        _ if error.is_unknown_record() => Outcome::UnknownRecord,
        _ => Outcome::Rejected,
    }
}

fn blocked_metric(action: &Action) -> &'static str {
    match action {
        Action::Node => "consul.acl.blocked.node.registration",
        Action::Service(_) => "consul.acl.blocked.service.registration",
        Action::Check(_) => "consul.acl.blocked.check.registration",
        Action::RemoveService(_) => "consul.acl.blocked.service.deregistration",
        Action::RemoveCheck(_) => "consul.acl.blocked.check.deregistration",
    }
}

/// Returns when the watched state changes; never if there is nothing to watch.
async fn touched(watched: Option<&Registration>) {
    match watched {
        Some(watched) => watched.touched().await,
        None => std::future::pending().await,
    }
}
