//! A server's background tasks: those of the leader, and lookups of the agent's own tokens in the primary datacenter.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use cluster::features::federation_state::follow_gateways;
use cluster::{Features, LocalServer};

use crate::Agent;

/// How often this agent looks up the permissions of its own tokens. Answers are cached for `acl.token_ttl`.
const TOKEN_REFRESH_INTERVAL: Duration = Duration::from_secs(10);

impl Agent {
    /// Runs until the agent stops.
    pub async fn run_server_tasks(self, features: Arc<Features>) {
        let server = &features.server;
        tokio::select! {
            () = features.run_leader_tasks() => {}
            () = Arc::clone(&features.migration).run_migration() => {}
            () = features.migration.refresh_migration_pool(|| self.exchange_with_consul()) => {}
            never = Arc::clone(&features.peerings).renew_peering_certificate() => match never {},
            never = follow_gateways(server.clone()) => match never {},
            () = self.keep_own_tokens_known(server), if server.remote_primary().is_some() => {}
            () = self.announce_orders(&features.orders) => {}
            () = self.stopped() => {}
        }
    }

    async fn keep_own_tokens_known(&self, server: &LocalServer) {
        loop {
            let own = self.with_own_tokens(|own| {
                [&own.default, &own.agent, &own.config_file_registration, &own.dns]
                    .map(|token| token.expose().to_owned())
            });
            let local = self.local();
            let registered = local.services().map(|own| &own.token).chain(local.checks().map(|own| &own.token));
            let registered: BTreeSet<String> = registered.cloned().collect();
            // The empty string is the anonymous token.
            for token in registered.into_iter().chain(own).chain([String::new()]).collect::<BTreeSet<_>>() {
                // The server keeps the result. An unknown token is reported where it is used.
                drop(server.resolve(&Secret::new(token)).await);
            }
            tokio::time::sleep(TOKEN_REFRESH_INTERVAL).await;
        }
    }
}
