//! Reads tokens and config entries in today's form, also from a primary datacenter that runs an old Consul.

use std::collections::BTreeSet;
use std::sync::Arc;

use go::Case as _;
use state::Index;
use state::acl::replication::{BATCH, Object, Rows, Table};
use state::acl::{Token, TokenBatchRead};
use state::config_entry::{ConfigEntryListAll, Entry, KINDS};
use state::intention::{IntentionList, as_entries};

use super::Source;
use super::listing::{Listing, Waiting};
use crate::Error;
use crate::features::readable::{doubt_about, require_readable};
use crate::rpc::versions::Version;

/// Older versions may still be moving their intentions into config entries, after an upgrade.
const INTENTIONS_MOVED_SINCE: Version = Version::new(1, 11, 0);

/// Since 1.9, the list of intentions fails if the mesh is turned off. Any other failure says nothing about them.
fn means_no_intentions(error: &Error, has_table: bool) -> bool {
    !has_table && error.is_mesh_disabled()
}

impl Source<'_> {
    /// All config entries, including those for intentions.
    pub(super) async fn config_entries(&self, Waiting { known, wait, previous }: Waiting) -> Result<Listing, Error> {
        let listing = |index, entries: Vec<Arc<Entry>>| {
            Listing::whole(index, Rows::of_config_entries(&entries), entries.into_iter().map(Object::ConfigEntry))
        };
        let all = ConfigEntryListAll { kinds: KINDS.iter().map(|kind| (*kind).to_owned()).collect() };
        let version = self.server.client().versions.oldest_in(self.primary).ok_or(Error::NoPath)?.version;
        if version >= INTENTIONS_MOVED_SINCE {
            return self.watch(&all, known, wait).await.map(|found| listing(found.meta.index, found.answer));
        }
        let has_table = version < Version::INTENTION_ENTRIES;
        // Both lists are read after this index is known, so they have every change up to it.
        let (part, index) = tokio::select! {
            found = self.watch(&all, known, wait) => (0, found?.meta.index),
            found = self.watch(&IntentionList {}, known, wait), if has_table => (1, found?.meta.index),
        };
        if let Some(previous) = previous.filter(|previous| previous.parts[part] == index && index <= known) {
            return Ok(previous);
        }
        let listed = self.read(&all).await?;
        let (of_intentions, intentions) = match self.read(&IntentionList {}).await {
            Ok(found) => (found.meta.index, found.answer),
            Err(error) if means_no_intentions(&error, has_table) => (Index(0), Vec::new()),
            Err(error) => return Err(error),
        };
        let (parts, newest) = ([listed.meta.index, of_intentions], listed.meta.index.max(of_intentions));
        let key = |entry: &Entry| (entry.kind(), entry.name().lower_case());
        let mut entries = listed.answer;
        let present: BTreeSet<_> = entries.iter().map(|entry| key(entry)).collect();
        entries.extend(as_entries(intentions).into_iter().filter(|entry| !present.contains(&key(entry))));
        Ok(Listing { parts, ..listing(index.max(known).min(newest), entries) })
    }

    /// Replaces listed tokens that have no hash by whole ones, so that a change of their rules is noticed.
    pub(super) async fn with_hashes(&self, mut listed: Vec<Arc<Token>>) -> Result<Vec<Arc<Token>>, Error> {
        // The primary gives a new legacy token its accessor a moment later.
        listed.retain(|token| !token.accessor_id.is_empty());
        let unhashed: Vec<String> =
            listed.extract_if(.., |token| token.hash.0.is_empty()).map(|token| token.accessor_id.clone()).collect();
        for ids in unhashed.chunks(BATCH) {
            listed.extend(self.tokens(ids).await?);
        }
        Ok(listed)
    }

    pub(super) async fn tokens(&self, ids: &[String]) -> Result<Vec<Arc<Token>>, Error> {
        let mut tokens = self.read(&TokenBatchRead { accessor_ids: ids.to_vec() }).await?.answer;
        for token in tokens.iter_mut().filter(|token| token.is_legacy()) {
            Arc::make_mut(token).complete_legacy();
        }
        Ok(tokens)
    }

    /// Fails if these rows may be missing from a listing only because the token cannot read them.
    pub(super) async fn require_visible(&self, table: Table, ids: &[String]) -> Result<(), Error> {
        let rows = ids.iter().filter_map(|id| table.guard(id)).collect();
        require_readable(self.server, self.primary, self.server.replication_token(), rows).await
    }

    /// Why a listing may be incomplete without saying so: no rule for all names lets the token read this table.
    pub(super) async fn doubt(&self, table: Table) -> Result<Option<String>, Error> {
        let all = ["service-defaults/", "service-intentions/", "jwt-provider/"];
        let rows = all.iter().filter_map(|id| table.guard(id)).collect();
        doubt_about(self.server, self.primary, self.server.replication_token(), rows).await
    }
}

#[cfg(test)]
mod tests {
    use super::{Error, means_no_intentions};

    #[test]
    fn only_a_disabled_mesh_counts_as_no_intentions() {
        let disabled = Error::from_text("rpc error making call: Connect must be enabled in order to use this endpoint");
        assert!(means_no_intentions(&disabled, false));
        assert!(!means_no_intentions(&Error::from_text("Not ready to serve consistent reads"), false));
    }
}
