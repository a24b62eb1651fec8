//! Starts replication from a primary datacenter. Local objects that the primary lacks would be deleted, and those with
//! the name of another one replaced. So they are reported, and replication starts only with the operator's
//! consent.
//!
//! A secondary that comes from Consul has no record of following, but needs no consent: its objects are copies, and
//! those that the primary lacks were deleted there.

use disk::ImportNote;
use net::blocking::DATA_DIRECTORY;
use state::acl::ANONYMOUS_ID;
use state::acl::replication::{Difference, Table, follow};

use super::Source;
use super::listing::Waiting;
use crate::{Error, LocalServer};

/// The maximum number of names listed per kind. The rest are only counted.
const NAMES_MAX: usize = 10;

/// Signs that a state is that of a secondary. Each alone could mislead.
struct Signs {
    /// Only a datacenter that owns its ACLs bootstraps them.
    never_bootstrapped: bool,
    /// The state has just been imported or restored into servers that are configured as a secondary.
    was_moved: bool,
    /// The primary has an object with the same generated ID.
    has_copies: bool,
}

impl Signs {
    fn are_enough(&self) -> bool {
        u8::from(self.never_bootstrapped) + u8::from(self.was_moved) + u8::from(self.has_copies) >= 2
    }
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
async fn is_freshly_imported(server: &LocalServer) -> bool {
    if server.stage().is_some() {
        return true;
    }
    let Some(dir) = server.config().data_dir.clone() else { return false };
    matches!(DATA_DIRECTORY.run(move || ImportNote::Fresh.read(&dir)).await, Ok(Some(_)))
}

/// Records that the import no longer explains where the objects of this datacenter come from.
#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
pub(crate) async fn forget_import(server: &LocalServer) {
    let Some(dir) = server.config().data_dir.clone() else { return };
    if let Err(error) = DATA_DIRECTORY.run(move || ImportNote::Fresh.remove(&dir)).await {
        tracing::warn!(target: "agent.server.replication", %error, "cannot remove the note of the import");
    }
}

impl Source<'_> {
    /// Returns once this cluster follows the primary datacenter.
    pub(super) async fn join(&self, tables: &[Table], was_restored: bool) -> Result<(), Error> {
        if self.server.state().acl_follows() == Some(self.primary) {
            return Ok(());
        }
        if self.server.acls_enabled() && self.server.replication_token().is_empty() {
            return Err(refuse(
                "there is no replication token: set acl.tokens.replication, or use \
                               `acl set-agent-token replication`"
                    .to_owned(),
            ));
        }
        let mut lost = Vec::new();
        let mut signs = Signs {
            never_bootstrapped: self.server.state().acl_bootstrapped().is_none(),
            was_moved: was_restored || is_freshly_imported(self.server).await,
            has_copies: false,
        };
        for table in tables {
            let there = self.list(*table, Waiting::default()).await?;
            let here = table.rows(&self.server.state());
            // An operator can create a token of this datacenter in the primary, with the same ID.
            if matches!(table, Table::Policies | Table::Roles) || *table == Table::Tokens && signs.never_bootstrapped {
                signs.has_copies |= here.ids().intersection(&there.rows.ids()).any(|id| id != ANONYMOUS_ID);
            }
            let Difference { mut surplus, wanted } = here.difference(&there.rows);
            // These tables have no generated IDs, so an object that differs need not be an older copy.
            if matches!(table, Table::AuthMethods | Table::ConfigEntries) && self.server.state().acl_follows().is_none()
            {
                let own = here.ids();
                surplus.extend(wanted.into_iter().filter(|id| own.contains(id)));
            }
            if !surplus.is_empty() {
                let names: Vec<&str> = surplus.iter().take(NAMES_MAX).map(|id| here.name(id)).collect();
                let more = surplus.len().saturating_sub(NAMES_MAX);
                let more = if more > 0 { format!(" and {more} more") } else { String::new() };
                lost.push(format!("{} {} ({}{more})", surplus.len(), table.plural(), names.join(", ")));
            }
        }
        let was_secondary = self.server.state().acl_follows().is_none() && signs.are_enough();
        if !lost.is_empty() && !was_secondary && !self.server.replaces_own() {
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
