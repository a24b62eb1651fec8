//! Servers for the tests of this crate.

use std::sync::Arc;
use std::time::Duration;

use acl::AllowAll;
use net::rpc::Pool;
use server::{Config, Server};
use state::Command;

use crate::rpc::RpcClient;
use crate::{Error, Features, LocalServer};

/// One server that leads at once.
pub(crate) fn config() -> Config {
    Config {
        node_name: "n1".into(),
        node_id: "id".into(),
        datacenter: "dc1".into(),
        address: "127.0.0.1:8300".into(),
        data_dir: None,
        snapshot_threshold: 50,
        snapshot_interval: Duration::ZERO,
        trailing_logs: 10,
        state_quota: None,
        limits: state::Limits::default(),
        timing: server::Timing::of_multiplier(1),
        acls: None,
        key_list_policy: false,
        is_secondary: false,
        bootstrap: true,
        joins_others: false,
        dialer: Default::default(),
        tasks: Default::default(),
    }
}

pub(crate) fn start(config: Config) -> LocalServer {
    start_with_features(config).server.clone()
}

pub(crate) fn start_with_features(config: Config) -> Arc<Features> {
    let client = RpcClient::new(Pool::new(Default::default()), "dc1", Duration::ZERO);
    Features::new(Server::start(config).unwrap(), client, Default::default())
}

impl LocalServer {
    /// Creates the built-in policies and the first tokens, as the leader's tasks would.
    pub(crate) async fn settle_acls(&self, initial_management: &acl::Secret) -> Result<(), Error> {
        let accessor = || uuid::Uuid::new_v4().to_string();
        let now = server::wall_clock();
        while let Some(step) = state::acl::duty::next_acl_task(&self.state(), initial_management, &accessor(), now) {
            self.write(Command::Acl(step), &AllowAll).await?;
        }
        Ok(())
    }
}
