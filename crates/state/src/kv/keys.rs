//! Lists the names of keys, as a whole or in pages.
//!
//! A listing costs what it returns, plus the keys in its range that the token must be checked for one by one.

use acl::{AllowAll, Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::query::prefix_index;
use super::{Key, end_of};
use crate::{Error, Found, Query, ReadSet, State};

/// The fields of `structs.KeyListRequest`, without the common read options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KeyList {
    pub prefix: Key,
    /// Consul's own spelling.
    #[serde(rename = "Seperator")]
    pub separator: Key,
    /// Lists only the names after this one. Other servers may ignore it: see [`KeyList::page`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Key>,
    /// Lists at most this many names. Other servers may ignore it, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// The keys below a prefix, each truncated after the first separator that follows the prefix.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KvKeys(pub KeyList);

impl Query for KvKeys {
    const METHOD: &'static str = "KVS.ListKeys";
    type Answer = Vec<Key>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn listed_prefix(&self) -> Option<&[u8]> {
        Some(&self.0.prefix)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        self.run_for(state, seen, &AllowAll)
    }

    fn run_for(&self, state: &State, seen: &mut ReadSet, may: &dyn Authorizer) -> Result<Found<Self::Answer>, Error> {
        let list = &self.0;
        let reads_all = |prefix: &[u8]| may.allows(Need::read(Resource::KeyPrefix(prefix)));
        let sees_all = reads_all(&list.prefix);
        let mut found = Found::new(prefix_index(state, seen, &list.prefix), Vec::<Key>::new());
        let mut entries = state.kv.by_key.starting_at(list.after.as_ref().unwrap_or(&list.prefix).max(&list.prefix));
        while found.answer.len() < list.limit.unwrap_or(usize::MAX)
            && let Some((key, entry)) = entries.next().filter(|(key, _)| key.starts_with(&list.prefix))
        {
            if !sees_all && !may.allows(Need::read(Resource::Key(key))) {
                found.filtered = true;
                continue;
            }
            let folder = list.folder_of(key);
            let name = folder.unwrap_or(key);
            if found.answer.last().or(list.after.as_ref()).is_none_or(|last| **last < *name) {
                found.answer.push(folder.map_or_else(|| entry.key.clone(), Key::from));
            }
            if let Some(folder) = folder.filter(|folder| sees_all || reads_all(folder)) {
                let Some(end) = end_of(folder) else { break };
                entries = state.kv.by_key.starting_at(&end);
            }
        }
        Ok(found)
    }

    /// A folder is listed if the token may read some key in it. Only `run_for` sees these keys.
    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}

impl KeyList {
    /// Applies `after` and `limit` to the answer of a server that may have ignored them.
    pub fn page(&self, names: &mut Vec<Key>) {
        names.retain(|name| Some(name) > self.after.as_ref());
        names.truncate(self.limit.unwrap_or(usize::MAX));
    }

    /// The key up to the first separator that follows the prefix.
    fn folder_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let (start, separator) = (self.prefix.len(), Some(&*self.separator).filter(|bytes| !bytes.is_empty())?);
        let at = key[start..].windows(separator.len()).position(|part| part == separator)?;
        Some(&key[..start + at + separator.len()])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use proptest::prelude::*;

    use super::*;
    use crate::kv::Entry;

    /// May read all keys but those below one prefix. Counts its decisions.
    struct Hiding(String, AtomicUsize);

    impl Authorizer for Hiding {
        fn allows(&self, need: Need<'_>) -> bool {
            self.1.fetch_add(1, Ordering::Relaxed);
            let hidden = self.0.as_bytes();
            match need.resource {
                Resource::Key(key) => !key.starts_with(hidden),
                Resource::KeyPrefix(prefix) => !prefix.starts_with(hidden) && !hidden.starts_with(prefix),
                _ => false,
            }
        }

        fn accessor(&self) -> Option<&str> {
            None
        }
    }

    fn state_with(keys: impl IntoIterator<Item = impl AsRef<str>>) -> State {
        let mut state = State::default();
        for key in keys {
            let key = key.as_ref();
            state.kv.by_key.insert(key.as_bytes(), Arc::new(Entry { key: key.into(), ..Entry::default() }));
        }
        state
    }

    fn list(state: &State, list: KeyList, may: &Hiding) -> Found<Vec<Key>> {
        crate::execute(&KvKeys(list), state, &mut ReadSet::default(), may).unwrap()
    }

    proptest! {
        #[test]
        fn a_page_is_a_part_of_the_whole_listing(
            keys in prop::collection::btree_set("[ab/]{1,5}", 0..60),
            (prefix, separator, hidden) in ("[ab/]{0,2}", "|/|/a", "[abc/]{1,3}"),
            (after, limit) in (prop::option::of("[ab/]{0,4}"), prop::option::of(1..6_usize)),
        ) {
            let below = || keys.iter().filter(|key| key.starts_with(&prefix));
            let cut = |key: &String| match key[prefix.len()..].find(&separator).filter(|_| !separator.is_empty()) {
                Some(at) => Key::from(&key[..prefix.len() + at + separator.len()]),
                None => Key::from(key.as_str()),
            };
            let names: BTreeSet<Key> = below().filter(|key| !key.starts_with(&hidden)).map(cut).collect();
            let mut expected: Vec<Key> = names.into_iter().collect();
            let (state, may) = (state_with(&keys), Hiding(hidden.clone(), AtomicUsize::new(0)));
            let whole = KeyList { prefix: prefix.as_str().into(), separator: separator.as_str().into(), ..KeyList::default() };
            let found = list(&state, whole.clone(), &may);
            prop_assert_eq!((&found.answer, found.filtered), (&expected, below().any(|key| key.starts_with(&hidden))));
            let page = KeyList { after: after.as_deref().map(Key::from), limit, ..whole };
            page.page(&mut expected);
            prop_assert_eq!(list(&state, page, &may).answer, expected);
        }
    }

    #[test]
    fn a_page_does_not_visit_the_other_keys() {
        let state = state_with((0..10_000).map(|at| format!("{}/{at}", at % 100)));
        for separator in ["", "/"] {
            let may = Hiding("99/".to_owned(), AtomicUsize::new(0));
            let page =
                KeyList { separator: separator.into(), after: Some("5".into()), limit: Some(10), ..KeyList::default() };
            assert_eq!(list(&state, page, &may).answer.len(), 10);
            assert!(may.1.into_inner() < 30);
        }
    }
}
