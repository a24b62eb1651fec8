//! The stored records from which a token's permissions were resolved. A cache keeps the result while they stay.

use std::any::Any;
use std::sync::{Arc, Weak};

use crate::{ReadSet, State, Topic};

/// Its address identifies one version of a record. It does not keep the record's texts in memory.
type Version = Weak<dyn Any + Send + Sync>;

/// A link to a deleted policy or role has no version.
#[derive(Debug, Default)]
pub struct Basis(Vec<(Topic, Option<Version>)>);

impl Basis {
    /// `seen` has what [`super::resolve`] has read in this state.
    #[must_use]
    pub fn new(state: &State, seen: &ReadSet) -> Self {
        Basis(seen.topics().map(|topic| (topic.clone(), version(state, topic))).collect())
    }

    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.0.iter().map(|(topic, _)| topic)
    }

    /// Whether the token is stored in this state, with the same roles and policies.
    #[must_use]
    pub fn holds_in(&self, state: &State) -> bool {
        self.0.iter().all(|(topic, known)| match (known, version(state, topic)) {
            (Some(known), Some(current)) => known.ptr_eq(&current),
            (None, None) => matches!(topic, Topic::AclRole(_) | Topic::AclPolicy(_)),
            _ => false,
        })
    }
}

fn version(state: &State, topic: &Topic) -> Option<Version> {
    let record: Arc<dyn Any + Send + Sync> = match topic {
        Topic::AclToken(accessor) => state.acl.stored_token(accessor)?.clone(),
        Topic::AclRole(id) => state.acl.stored_role(id)?.clone(),
        Topic::AclPolicy(id) => state.acl.policy(id)?.clone(),
        _ => return None,
    };
    Some(Arc::downgrade(&record))
}
