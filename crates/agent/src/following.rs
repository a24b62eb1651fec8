//! Tasks of a server in a secondary datacenter. It replicates from the primary datacenter with the replication token,
//! and resolves the agent's own tokens there if tokens are not replicated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use cluster::ReplicationSettings;

use crate::Agent;

/// How often this agent looks up the permissions of its own tokens. Answers are cached for `acl.token_ttl`.
const TOKEN_REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Settings for replication from the primary datacenter.
#[derive(Debug, Clone, Copy)]
pub struct FollowSettings {
    /// Whether ACLs are on.
    pub acls: bool,
    /// `acl.replace_on_join`
    pub replaces_own: bool,
}

impl Agent {
    /// Replicates from the primary datacenter whenever this server is the leader, until the agent stops.
    pub async fn keep_following(self, settings: FollowSettings) {
        let Some(server) = self.cluster().server().filter(|server| server.remote_primary().is_some()) else {
            return;
        };
        let agent = self.clone();
        let settings = ReplicationSettings {
            token: Arc::new(move || agent.with_own_tokens(|own| own.replication.clone())),
            acls: settings.acls,
            replaces_own: settings.replaces_own,
        };
        tokio::select! {
            () = server.clone().replicate(settings) => {}
            () = self.keep_own_tokens_known() => {}
            () = self.stopped() => {}
        }
    }

    /// Replicates keys from other datacenters whenever this server is the leader, until the agent stops.
    pub async fn keep_mirroring(self) {
        let Some(server) = self.cluster().server().cloned() else { return };
        tokio::select! {
            () = server.mirror_keys() => {}
            () = self.stopped() => {}
        }
    }

    async fn keep_own_tokens_known(&self) {
        loop {
            let own = self.with_own_tokens(|own| {
                [&own.default, &own.agent, &own.config_file_registration, &own.dns]
                    .map(|token| token.expose().to_owned())
            });
            let registered: BTreeSet<String> = self.with_local(|local| {
                let services = local.services().map(|local| local.token.clone());
                services.chain(local.checks().map(|local| local.token.clone())).collect()
            });
            // The empty string is the anonymous token.
            for token in registered.into_iter().chain(own).chain([String::new()]).collect::<BTreeSet<_>>() {
                self.cluster().learn(&Secret::new(token)).await;
            }
            tokio::time::sleep(TOKEN_REFRESH_INTERVAL).await;
        }
    }
}
