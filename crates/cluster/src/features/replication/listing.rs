//! How the tables of the primary datacenter are listed and fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use go::Case as _;
use state::Index;
use state::acl::replication::{BATCH, Object, Rows, Table};
use state::acl::{AuthMethodList, AuthMethodRead, BindingRuleList, PolicyBatchRead, PolicyList, RoleList, TokenList};

use super::Source;
use crate::Error;

/// The listing of a table in the primary datacenter.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub index: Index,
    pub rows: Rows,
    /// Full objects by id, for tables whose listings include them.
    pub objects: BTreeMap<String, Object>,
    /// The indexes of config entries and of intentions, if the primary keeps them apart.
    pub parts: [Index; 2],
}

/// How a listing blocks. The default does not.
#[derive(Default)]
pub(super) struct Waiting {
    pub known: Index,
    pub wait: Duration,
    /// The listing at `known`. After a timeout it saves further calls.
    pub previous: Option<Listing>,
}

impl Listing {
    pub(super) fn whole(index: Index, rows: Rows, objects: impl IntoIterator<Item = Object>) -> Listing {
        let objects = objects.into_iter().map(|object| (object.id(), object)).collect();
        Listing { index, rows, objects, ..Listing::default() }
    }
}

impl Source<'_> {
    /// Lists a table, blocking until its index exceeds the known one.
    pub(super) async fn list(&self, table: Table, waiting: Waiting) -> Result<Listing, Error> {
        let Waiting { known, wait, previous } = waiting;
        Ok(match table {
            Table::Policies => {
                let found = self.watch(&PolicyList {}, known, wait).await?;
                Listing::whole(found.meta.index, Rows::of_policies(&found.answer), [])
            }
            Table::Tokens => {
                let query = TokenList { include_global: true, ..TokenList::default() };
                let found = self.watch(&query, known, wait).await?;
                let lacks_hashes = || found.answer.iter().any(|token| token.hash.0.is_empty());
                if let Some(previous) = previous.filter(|_| found.meta.index == known && lacks_hashes()) {
                    return Ok(previous);
                }
                Listing::whole(found.meta.index, Rows::of_tokens(&self.with_hashes(found.answer).await?), [])
            }
            Table::Roles => {
                let found = self.watch(&RoleList::default(), known, wait).await?;
                let rows = Rows::of_roles(&found.answer);
                Listing::whole(found.meta.index, rows, found.answer.into_iter().map(Object::Role))
            }
            Table::AuthMethods => {
                let found = self.watch(&AuthMethodList {}, known, wait).await?;
                if let Some(previous) = previous.filter(|_| found.meta.index == known) {
                    return Ok(previous);
                }
                let mut methods = Vec::new();
                // Listings omit the configuration. Auth methods are few, so fetch each one.
                for method in found.answer.iter().filter(|method| method.makes_global_tokens()) {
                    let query = AuthMethodRead { auth_method_name: method.name.clone() };
                    methods.extend(self.read(&query).await?.answer);
                }
                let rows = Rows::of_auth_methods(&methods);
                Listing::whole(found.meta.index, rows, methods.into_iter().map(Object::AuthMethod))
            }
            Table::BindingRules => {
                let found = self.watch(&BindingRuleList::default(), known, wait).await?;
                if let Some(previous) = previous.filter(|_| found.meta.index == known) {
                    return Ok(previous);
                }
                let methods = self.read(&AuthMethodList {}).await?.answer;
                let global = methods.iter().filter(|method| method.makes_global_tokens());
                let methods: BTreeSet<String> = global.map(|method| method.name.lower_case()).collect();
                let rows = Rows::of_binding_rules(&found.answer, &methods);
                Listing::whole(found.meta.index, rows, found.answer.into_iter().map(Object::BindingRule))
            }
            Table::ConfigEntries => self.config_entries(Waiting { known, wait, previous }).await?,
        })
    }

    /// Fetches these rows.
    pub(super) async fn fetch(&self, table: Table, there: &Listing, ids: &[String]) -> Result<Vec<Object>, Error> {
        let mut objects = Vec::new();
        for ids in ids.chunks(BATCH) {
            match table {
                Table::Policies => {
                    let found = self.read(&PolicyBatchRead { policy_ids: ids.to_vec() }).await?;
                    objects.extend(found.answer.into_iter().map(Object::Policy));
                }
                Table::Tokens => objects.extend(self.tokens(ids).await?.into_iter().map(Object::Token)),
                _ => objects.extend(ids.iter().filter_map(|id| there.objects.get(id)).cloned()),
            }
        }
        Ok(objects)
    }
}
