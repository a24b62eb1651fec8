//! Starts replication from a primary datacenter. Local objects that the primary lacks would be deleted, so they are
//! reported, and replication starts only with the operator's consent.

use acl::Secret;
use state::Index;
use state::acl::replication::{Table, follow};

use super::Source;
use crate::Error;

/// The maximum number of names listed per kind. The rest are only counted.
const NAMES_MAX: usize = 10;

impl Source<'_> {
    /// Returns once this cluster follows the primary datacenter.
    pub(super) async fn join(&self, tables: &[Table]) -> Result<(), Error> {
        if self.server.state().acl_follows() == Some(self.primary) {
            return Ok(());
        }
        if self.settings.acls && Secret::is_empty(&(self.settings.token)()) {
            return Err(refuse(
                "there is no replication token: set acl.tokens.replication, or use \
                               `acl set-agent-token replication`"
                    .to_owned(),
            ));
        }
        let mut lost = Vec::new();
        for table in tables {
            let there = self.list(*table, Index(0)).await?;
            let here = table.rows(&self.server.state());
            let surplus = here.difference(&there.rows).surplus;
            if !surplus.is_empty() {
                let names: Vec<&str> = surplus.iter().take(NAMES_MAX).map(|id| here.name(id)).collect();
                let more = surplus.len().saturating_sub(NAMES_MAX);
                let more = if more > 0 { format!(" and {more} more") } else { String::new() };
                lost.push(format!("{} {} ({}{more})", surplus.len(), table.plural(), names.join(", ")));
            }
        }
        if !lost.is_empty() && !self.settings.replaces_own {
            return Err(refuse(format!(
                "following datacenter {:?} would delete what only this one has: {}. Create it there first, or set \
                 acl.replace_on_join = true",
                self.primary,
                lost.join("; ")
            )));
        }
        for kind in &lost {
            tracing::warn!(target: "agent.server.replication", primary = self.primary, "deleting {kind}");
        }
        self.write(follow(self.primary)).await
    }
}

fn refuse(text: String) -> Error {
    Error::Refused(state::Error::failed(text))
}
