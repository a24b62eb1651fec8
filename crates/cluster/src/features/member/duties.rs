//! Runs the leader's duties (`state::member::Duties`).

use std::sync::Arc;
use std::time::Duration;

use state::member::{Duties, Duty, MemberCommand, NewTokens};
use tokio::time::{Instant, sleep};

use super::{change, new_keys, new_token_ids, now};
use crate::features::backups::Backups;
use crate::{Error, LocalServer};

const TICK: Duration = Duration::from_millis(500);

/// Returns at once in a cluster that is not managed.
pub(crate) async fn maintain_members(server: LocalServer, backups: Arc<Backups>) {
    let Some(mut root) = server.state().authority().map(|authority| authority.root.clone()) else { return };
    let started = Instant::now();
    let mut duties = Duties::default();

    loop {
        sleep(TICK).await;
        let state = server.state();

        // Hosts that know the new root would not trust a server that is restored from an earlier backup.
        if let Some(authority) = state.authority().filter(|authority| authority.root != root) {
            root.clone_from(&authority.root);
            backups.hurry();
        }
        if let Some(duty) = duties.next(&state, started.elapsed(), now())
            && let Err(error) = carry_out(&server, duty).await
        {
            tracing::warn!(target: "agent.server.cluster", %error, "failed to update the members or their keys");
        }
    }
}

pub(super) async fn carry_out(server: &LocalServer, duty: Duty) -> Result<(), Error> {
    let state = server.state();
    let command = match duty {
        Duty::Advance { generation } => MemberCommand::Advance(generation),
        Duty::Forget { key } => {
            let node = state.member(&key).map(|member| member.name.clone());
            tracing::info!(target: "agent.server.cluster", node, "forgetting a member that was off for too long");
            MemberCommand::Forget(key)
        }
        Duty::Reissue { keys } => {
            tracing::info!(target: "agent.server.cluster", members = keys.len(), "replacing deleted tokens");
            let datacenter = &state.require_authority()?.datacenter;
            let tokens = |member| NewTokens::new(datacenter, member, [new_token_ids(), new_token_ids()], now());
            MemberCommand::Reissue(keys.iter().filter_map(|key| state.member(key)).map(tokens).collect())
        }
        Duty::Rotate => {
            tracing::info!(target: "agent.server.cluster", "the root is five years old: rotating the keys");
            MemberCommand::Rotate(Box::new(new_keys(state.require_authority()?).await?))
        }
    };
    change(server, command).await
}
