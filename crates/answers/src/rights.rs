//! What an edit of a token means for its cached answers.

use std::sync::Arc;

use acl::DiscoveryRules;

use crate::Found;

/// What the agent knows about a token's permissions.
#[derive(Debug, Clone, Default)]
pub struct Rights {
    /// A counter that rises whenever the token's permissions change.
    pub version: u64,
    /// The token's rules for service discovery. `None` if the query also depends on other rules.
    pub discovery: Option<Arc<DiscoveryRules>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Edit {
    /// It cannot change the answer.
    Unrelated,
    /// The answer is still allowed, but may lack something.
    Gain,
    /// The answer may show too much.
    Loss,
}

impl Rights {
    /// `found` was cached under the `old` rights. A followed answer may have been refreshed under any rights in between.
    pub(crate) fn edit_since(&self, old: &Rights, found: &Found, is_followed: bool) -> Edit {
        let Some(new) = self.discovery.as_ref().filter(|new| new.covers(old.discovery.as_deref())) else {
            return Edit::Loss;
        };
        let is_same = old.discovery.as_ref().is_some_and(|old| old.hash == new.hash);
        // Older servers do not say that they have filtered an answer.
        let is_complete = !found.meta.filtered && !found.response.is_empty;

        if !is_followed && (is_same || is_complete) { Edit::Unrelated } else { Edit::Gain }
    }
}
