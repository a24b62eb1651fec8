//! Retentions, purges and rollbacks of the history of keys.

use std::sync::Arc;

use acl::Authorizer;
use state::kv::history::{HistoryRequest, RolledBack, Verb};
use state::receipt::Recalled;
use state::{Command, Level, Outcome, State};

use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec};

impl Endpoint for HistoryRequest {
    const SPEC: MethodSpec =
        MethodSpec::once("KVS.HistoryApply", Level::HISTORY).only_in_curule("the history of keys").naming_key();
    type Part = LocalServer;
    /// Only a rollback names keys.
    type Answer = RolledBack;

    fn object(&self) -> Option<Object> {
        let (keys, name) = (if self.recurse { "prefix" } else { "key" }, self.key.to_string());
        Some(match self.op {
            Verb::SetRetention => Object::set("retention", name),
            Verb::DeleteRetention => Object::delete("retention", name),
            Verb::Purge => Object::new("purge", keys, name),
            Verb::Rollback if !self.is_dry_run => Object::new("rollback", keys, name),
            Verb::Rollback | Verb::Upkeep | Verb::Unknown => return None,
        })
    }

    fn recall(&self, _state: &State, first: Recalled) -> Result<RolledBack, Error> {
        Ok(rolled_back(first.outcome))
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<RolledBack, Error> {
        if self.is_dry_run {
            let state = server.state();
            Command::KeyHistory(self.clone()).authorize(&state, &**may)?;
            return Ok(self.dry_run(&state)?);
        }
        // This is no rule of `apply`, so entries in the log keep their meaning.
        if self.has_undone_condition(&server.state()) {
            Command::KeyHistory(self).authorize(&server.state(), &**may)?;
            return Ok(RolledBack::default());
        }
        server.commit(Command::KeyHistory(self), &(), &**may).await.map(rolled_back)
    }
}

fn rolled_back(outcome: Outcome) -> RolledBack {
    match outcome {
        Outcome::RolledBack(keys) => keys,
        _ => RolledBack { applied: true, ..RolledBack::default() },
    }
}
