//! Reads tokens and config entries in today's form, also from a primary datacenter that runs an old Consul.

use std::collections::BTreeSet;
use std::sync::Arc;

use state::Index;
use state::acl::replication::{BATCH, Table};
use state::acl::{Token, TokenBatchRead};
use state::config_entry::{ConfigEntryListAll, Entry, KINDS};
use state::intention::{IntentionList, as_entries};

use super::Source;
use crate::Error;
use crate::versions::Version;

/// Older versions may still be moving their intentions into config entries, after an upgrade.
const INTENTIONS_MOVED_SINCE: Version = Version::new(1, 11, 0);

impl Source<'_> {
    /// All config entries, including those for intentions. Blocks until their index exceeds `known`.
    pub(super) async fn config_entries(&self, known: Index) -> Result<(Index, Vec<Arc<Entry>>), Error> {
        let all = ConfigEntryListAll { kinds: KINDS.iter().map(|kind| (*kind).to_owned()).collect() };
        let version = self.server.parts.client.versions.oldest_in(self.primary).ok_or(Error::NoPath)?.version;
        if version >= INTENTIONS_MOVED_SINCE {
            return self.read(&all, known).await.map(|found| (found.meta.index, found.answer));
        }
        let has_table = version < Version::INTENTION_ENTRIES;
        // Both lists are read after this index is known, so they have every change up to it.
        let index = tokio::select! {
            found = self.read(&all, known) => found?.meta.index,
            found = self.read(&IntentionList {}, known), if has_table => found?.meta.index,
        };
        let listed = self.read(&all, Index(0)).await?;
        let (newest, intentions) = match self.read(&IntentionList {}, Index(0)).await {
            Ok(found) => (found.meta.index.max(listed.meta.index), found.answer),
            // Since 1.9, this call fails if the mesh is turned off.
            Err(Error::Other(_)) if !has_table => (listed.meta.index, Vec::new()),
            Err(error) => return Err(error),
        };
        let key = |entry: &Entry| (entry.kind(), entry.name().to_lowercase());
        let mut entries = listed.answer;
        let present: BTreeSet<_> = entries.iter().map(|entry| key(entry)).collect();
        entries.extend(as_entries(intentions).into_iter().filter(|entry| !present.contains(&key(entry))));
        Ok((index.max(known).min(newest), entries))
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
        let mut tokens = self.read(&TokenBatchRead { accessor_ids: ids.to_vec() }, Index(0)).await?.answer;
        for token in tokens.iter_mut().filter(|token| token.is_legacy()) {
            Arc::make_mut(token).complete_legacy();
        }
        Ok(tokens)
    }

    /// Fails if these rows may be missing from a listing only because the token cannot read them.
    pub(super) async fn require_visible(&self, table: Table, ids: &[String]) -> Result<(), Error> {
        if table != Table::ConfigEntries {
            return Ok(());
        }
        let rows = ids
            .iter()
            .filter_map(|id| match id.split_once('/')? {
                ("proxy-defaults" | "mesh", _) => None,
                ("service-intentions", name) => Some(("intention", name.to_owned())),
                (_, name) => Some(("service", name.to_owned())),
            })
            .collect();
        self.server.require_readable(self.primary, self.server.replication_token(), rows).await
    }

    /// Fails unless a rule for all names lets the token read this table.
    pub(super) async fn require_complete(&self, table: Table) -> Result<(), Error> {
        self.require_visible(table, &["service-defaults/".to_owned(), "service-intentions/".to_owned()]).await
    }
}
