//! Questions about indexes: the leader's newest one, and when others were applied.

use std::sync::Arc;

use acl::Authorizer;
use serde::{Deserialize, Serialize};
use server::ReadMode;
use state::{Index, Level};

use super::endpoint::Endpoint;
use crate::{Error, LocalServer, MethodSpec};

/// Asks the leader for an index that covers all acknowledged writes. Every read shows indexes, so this needs no
/// permission.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LeaderIndex {
    pub require_consistent: bool,
}

impl Endpoint for LeaderIndex {
    /// The follower that asks has counted this call, or the queries that share it. A refusal would waste those queries.
    const SPEC: MethodSpec = MethodSpec::read("Curule.LeaderIndex", Level::MESH).exempt();
    type Part = LocalServer;
    type Answer = Index;

    async fn run(self, server: &LocalServer, _may: &Arc<dyn Authorizer>) -> Result<Index, Error> {
        server.prove(if self.require_consistent { ReadMode::Consistent } else { ReadMode::Default }).await?;
        Ok(server.state().applied())
    }
}

/// Asks any server for an index that new writes can name. `None` if it keeps no receipts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ReceiptIndex {}

impl Endpoint for ReceiptIndex {
    /// The write that follows is counted and audited.
    const SPEC: MethodSpec = MethodSpec::read("Curule.ReceiptIndex", Level::RECEIPTS)
        .only_in_curule("the identity of a write")
        .on_any_server()
        .without_token()
        .never_relayed()
        .never_audited()
        .exempt();
    type Part = LocalServer;
    type Answer = Option<Index>;

    async fn run(self, server: &LocalServer, _may: &Arc<dyn Authorizer>) -> Result<Option<Index>, Error> {
        if server.has_caught_up() || server.relays() { Ok(server.receipt_index()) } else { Err(Error::NoLeader) }
    }
}

/// Asks any server when the changes with these indexes were applied. Curule extension.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ChangeTimesOf {
    pub indexes: Vec<u64>,
}

impl Endpoint for ChangeTimesOf {
    const SPEC: MethodSpec = MethodSpec::read("Curule.ChangeTimes", Level::MESH).on_any_server();
    type Part = LocalServer;
    /// Seconds since 1970, in the order of the indexes; zero where the time is not known.
    type Answer = Vec<i64>;

    async fn run(self, server: &LocalServer, _may: &Arc<dyn Authorizer>) -> Result<Vec<i64>, Error> {
        Ok(self.indexes.into_iter().map(|index| server.change_time(Index(index)).unwrap_or(0)).collect())
    }
}
