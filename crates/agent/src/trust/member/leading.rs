//! The leader keeps the gossip pool in step with the list of members. Each pass is repeated, so no step must succeed.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use gossip::serf::consul;
use gossip::serf::member::{Member, MemberStatus};
use rand::seq::IteratorRandom as _;
use state::State;
use state::catalog::{Node, SERF_HEALTH};

use super::HINT;
use crate::Agent;

/// The node metadata in which a client agent names its gossip port, so that the leader and a backup have it.
pub const GOSSIP_PORT_KEY: &str = "consul-gossip-port";
/// This port is left out, because DNS answers carry node metadata.
pub const DEFAULT_GOSSIP_PORT: u16 = 8301;

/// Where the client agent of this node gossips.
#[must_use]
pub fn gossip_address(node: &Node) -> Option<SocketAddr> {
    let stored = node.meta.as_ref().and_then(|meta| meta.get(GOSSIP_PORT_KEY)?.parse().ok());
    Some(SocketAddr::new(node.address.parse().ok()?, stored.unwrap_or(DEFAULT_GOSSIP_PORT)))
}

pub(super) async fn tend_pool(agent: &Agent, state: &State) {
    let Some(authority) = state.authority() else { return };
    let gossiped = agent.lan_view().unwrap_or_default();

    if state.members_behind().next().is_some() {
        let _ = agent.gossip_event(HINT.to_owned(), authority.generation.to_be_bytes().to_vec().into()).await;
    }
    hint_unlisted(agent, state, &gossiped).await;
    remove_gone(agent, state, &gossiped, authority.gossip.is_rotating()).await;
    call_unseen(agent, state);
}

/// A host that was forgotten may return without having noticed anything.
async fn hint_unlisted(agent: &Agent, state: &State, gossiped: &[Member]) {
    let known: BTreeSet<_> = state.members().chain(state.expelled_members()).map(|it| it.node_id.as_str()).collect();
    let alive = gossiped.iter().filter(|member| member.status == MemberStatus::Alive).map(|member| member.tag("id"));
    let unlisted = alive.filter(|id| !id.is_empty() && !known.contains(id)).choose(&mut rand::rng());

    if let Some(id) = unlisted {
        let _ = agent.gossip_event(HINT.to_owned(), id.as_bytes().to_vec().into()).await;
    }
}

async fn remove_gone(agent: &Agent, state: &State, gossiped: &[Member], is_rotating: bool) {
    let expelled: BTreeSet<_> = state.expelled_members().map(|gone| gone.node_id.to_ascii_lowercase()).collect();
    let is_expelled = |id: &str| !id.is_empty() && expelled.contains(&id.to_ascii_lowercase());

    // A host that was forgotten is gone too, and must not be reported as failed for days.
    let listed: BTreeSet<_> = state.members().map(|member| member.node_id.to_ascii_lowercase()).collect();
    let is_forgotten = |member: &Member| {
        let id = member.tag("id");
        let is_failed_client = member.status == MemberStatus::Failed && consul::server(member).is_none();
        is_failed_client && !id.is_empty() && !listed.contains(&id.to_ascii_lowercase())
    };

    for member in gossiped.iter().filter(|member| is_expelled(member.tag("id")) || is_forgotten(member)) {
        // To gossip, a name in another case is another member.
        let has_successor = state.members().any(|successor| successor.name == member.name);
        match member.status {
            // During the rotation, the hints still tell the host to ask the leader.
            MemberStatus::Alive if has_successor || !is_rotating => agent.evict(member).await,
            // A successor takes the entry over by itself, and must not be removed with it.
            MemberStatus::Failed if !has_successor => {
                let agent = agent.clone();
                let name = member.name.clone();
                tokio::spawn(async move { agent.force_leave(&name, true, false).await });
            }
            _ => {}
        }
    }
}

/// Gossip has refused a successor that came before its name was free. Until it is admitted, its death would go unnoticed.
fn call_unseen(agent: &Agent, state: &State) {
    let freed: BTreeSet<_> = state.expelled_members().map(|gone| &gone.name).collect();
    let successors = state.members().filter(|member| freed.contains(&member.name) || !member.group.is_empty());
    let unseen = successors.filter(|member| state.check_on(&member.name, SERF_HEALTH).is_none());

    let addresses = unseen.filter_map(|member| {
        if member.is_server {
            member.addresses.gossip.parse().ok()
        } else {
            gossip_address(state.node_by_name(&member.name)?)
        }
    });
    if let Some(address) = addresses.choose(&mut rand::rng()) {
        let agent = agent.clone();
        tokio::spawn(async move { agent.join(&[address.to_string()], false).await });
    }
}
