//! Translates intentions for and from older versions of Consul.
//!
//! Invariants: a translation never allows what the original denies. A rule that the peer cannot check becomes `deny`.

use std::sync::Arc;

use super::{Intention, KIND, restore_legacy};
use crate::State;
use crate::acl::hash::{Content, as_uuid};
use crate::config_entry::service_intentions::{HeaderPermission, JwtRequirement, Permission};
use crate::config_entry::{Body, Entry};

/// The config entries for the intentions of Consul 1.8 or older.
#[must_use]
pub fn as_entries(intentions: Vec<Intention>) -> Vec<Arc<Entry>> {
    let mut state = State::default();
    restore_legacy(&mut state, intentions);
    state.config_entry.of_kind(KIND).cloned().collect()
}

/// What a peer is sure to understand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Before Consul 1.9: an intention has an ID, and allows or denies whole connections.
    Connections,
    /// Since 1.9: rules for HTTP requests.
    Http,
    /// Since 1.16: also JWT requirements and peers, but no `Contains` and `IgnoreCase` for headers.
    Jwt,
}

impl Dialect {
    #[must_use]
    pub fn list(self, mut intentions: Vec<Intention>) -> Vec<Intention> {
        intentions.retain(|intention| self.knows_source(&intention.source_peer));
        for intention in &mut intentions {
            self.translate(&mut intention.action, &mut intention.permissions, intention.jwt.as_ref());
            if self != Dialect::Connections {
                continue;
            }
            if intention.id.is_empty() {
                let mut names = Content::default();
                names.add(&go::quote(&intention.source_name)).add(&intention.destination_name);
                intention.id = as_uuid(&names.hash());
            }
            intention.hash = intention.content_hash();
        }
        intentions
    }

    /// `None` if no source is left. Entries of other kinds stay as they are.
    #[must_use]
    pub fn entry(self, mut entry: Arc<Entry>) -> Option<Arc<Entry>> {
        if entry.kind() == KIND
            && let Body::ServiceIntentions(body) = &mut Arc::make_mut(&mut entry).body
        {
            let sources = body.sources.as_mut()?;
            sources.retain(|source| self.knows_source(&source.peer));
            if sources.is_empty() {
                return None;
            }
            for source in sources {
                self.translate(&mut source.action, &mut source.permissions, body.jwt.as_ref());
            }
        }
        Some(entry)
    }

    /// Without its peer, a source would be taken for the local service of that name.
    fn knows_source(self, peer: &str) -> bool {
        self == Dialect::Jwt || peer.is_empty()
    }

    fn translate(self, action: &mut String, permissions: &mut Vec<Permission>, jwt: Option<&JwtRequirement>) {
        let mut requirements = permissions.iter().filter_map(|permission| permission.jwt.as_ref()).chain(jwt);
        let needs_jwt = requirements.any(|jwt| !jwt.providers.is_empty());
        if (needs_jwt && self != Dialect::Jwt) || (!permissions.is_empty() && self == Dialect::Connections) {
            "deny".clone_into(action);
            permissions.clear();
        }
        let rules = permissions.iter_mut().filter_map(|permission| permission.http.as_mut());
        rules.flat_map(|http| &mut http.header).for_each(use_regex);
    }
}

/// Replaces `Contains` and `IgnoreCase` by a regular expression for the whole value.
fn use_regex(header: &mut HeaderPermission) {
    if header.contains.is_empty() && !header.ignore_case {
        return;
    }
    // In Envoy's RE2, `\C` is any byte. A dot would let a value that is not UTF-8 slip past a rule that denies.
    const ANY: &str = r"\C*";
    let forms =
        [("", &header.exact, ""), ("", &header.prefix, ANY), (ANY, &header.suffix, ""), (ANY, &header.contains, ANY)];
    let Some((before, text, after)) = forms.into_iter().find(|(_, text, _)| !text.is_empty()) else { return };
    let regex = format!("{}{before}{}{after}", if header.ignore_case { "(?i)" } else { "" }, regex::escape(text));
    *header =
        HeaderPermission { name: header.name.clone(), invert: header.invert, regex, ..HeaderPermission::default() };
}
