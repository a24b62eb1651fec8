//! How the tables of the primary datacenter are listed and fetched.

use std::collections::{BTreeMap, BTreeSet};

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
}

impl Listing {
    fn whole(index: Index, rows: Rows, objects: impl IntoIterator<Item = Object>) -> Listing {
        Listing { index, rows, objects: objects.into_iter().map(|object| (object.id(), object)).collect() }
    }
}

impl Source<'_> {
    /// Lists a table, blocking until its index exceeds `known`.
    pub(super) async fn list(&self, table: Table, known: Index) -> Result<Listing, Error> {
        Ok(match table {
            Table::Policies => {
                let found = self.read(&PolicyList {}, known).await?;
                Listing::whole(found.meta.index, Rows::of_policies(&found.answer), [])
            }
            Table::Tokens => {
                let query = TokenList { include_global: true, ..TokenList::default() };
                let found = self.read(&query, known).await?;
                Listing::whole(found.meta.index, Rows::of_tokens(&self.with_hashes(found.answer).await?), [])
            }
            Table::Roles => {
                let found = self.read(&RoleList::default(), known).await?;
                let rows = Rows::of_roles(&found.answer);
                Listing::whole(found.meta.index, rows, found.answer.into_iter().map(Object::Role))
            }
            Table::AuthMethods => {
                let found = self.read(&AuthMethodList {}, known).await?;
                let mut methods = Vec::new();
                // Listings omit the configuration. Auth methods are few, so fetch each one.
                for method in found.answer.iter().filter(|method| method.makes_global_tokens()) {
                    let query = AuthMethodRead { auth_method_name: method.name.clone() };
                    methods.extend(self.read(&query, Index(0)).await?.answer);
                }
                let rows = Rows::of_auth_methods(&methods);
                Listing::whole(found.meta.index, rows, methods.into_iter().map(Object::AuthMethod))
            }
            Table::BindingRules => {
                let found = self.read(&BindingRuleList::default(), known).await?;
                let methods = self.read(&AuthMethodList {}, Index(0)).await?.answer;
                let global = methods.iter().filter(|method| method.makes_global_tokens());
                let methods: BTreeSet<String> = global.map(|method| method.name.to_lowercase()).collect();
                let rows = Rows::of_binding_rules(&found.answer, &methods);
                Listing::whole(found.meta.index, rows, found.answer.into_iter().map(Object::BindingRule))
            }
            Table::ConfigEntries => {
                let (index, entries) = self.config_entries(known).await?;
                let rows = Rows::of_config_entries(&entries);
                Listing::whole(index, rows, entries.into_iter().map(Object::ConfigEntry))
            }
        })
    }

    /// Fetches these rows.
    pub(super) async fn fetch(&self, table: Table, there: &Listing, ids: &[String]) -> Result<Vec<Object>, Error> {
        let mut objects = Vec::new();
        for ids in ids.chunks(BATCH) {
            match table {
                Table::Policies => {
                    let found = self.read(&PolicyBatchRead { policy_ids: ids.to_vec() }, Index(0)).await?;
                    objects.extend(found.answer.into_iter().map(Object::Policy));
                }
                Table::Tokens => {
                    let tokens = self.tokens(ids).await?;
                    if tokens.iter().any(|token| token.secret_id.is_placeholder()) {
                        let text = "the replication token may not read secrets: it needs acl = \"write\"";
                        return Err(Error::Refused(state::Error::failed(text)));
                    }
                    objects.extend(tokens.into_iter().map(Object::Token));
                }
                _ => objects.extend(ids.iter().filter_map(|id| there.objects.get(id)).cloned()),
            }
        }
        Ok(objects)
    }
}
