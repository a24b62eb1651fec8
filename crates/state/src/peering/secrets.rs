//! The secrets of a peering.
//!
//! A token carries an establishment secret. The dialer exchanges it once for a stream secret. That one is pending until
//! the dialer first uses it, so a stream with the previous one works until then.

use std::fmt;

use acl::Secret;
use prost::{Message, Oneof};
use serde::Serialize;

use super::Peering;

/// Snapshot record type 40.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
#[prost(skip_debug)]
#[serde(rename_all = "PascalCase")]
pub struct Secrets {
    #[prost(string, tag = "1")]
    #[serde(rename = "PeerID")]
    pub peering_id: String,
    #[prost(message, optional, tag = "2")]
    establishment: Option<SecretPair>,
    /// The active secret, and the pending one.
    #[prost(message, optional, tag = "3")]
    stream: Option<SecretPair>,
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").field("peering_id", &self.peering_id).finish_non_exhaustive()
    }
}

/// Log message type 40.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SecretsWrite {
    #[prost(string, tag = "1")]
    pub peering_id: String,
    #[prost(oneof = "SecretChange", tags = "2, 3, 4, 5")]
    pub change: Option<SecretChange>,
}

#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum SecretChange {
    /// A new establishment secret.
    #[prost(message, tag = "2")]
    Generate(SecretPair),
    /// The establishment secret, and the pending one that replaces it.
    #[prost(message, tag = "3")]
    Exchange(SecretPair),
    /// The pending secret becomes the active one.
    #[prost(message, tag = "4")]
    Promote(SecretPair),
    /// The dialer's stream secret.
    #[prost(message, tag = "5")]
    Establish(SecretPair),
}

/// Only an exchange and a stream have the second field.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
#[prost(skip_debug)]
pub struct SecretPair {
    #[prost(string, tag = "1")]
    pub secret: String,
    #[prost(string, tag = "2")]
    pub pending: String,
}

impl SecretPair {
    #[must_use]
    pub fn one(secret: &str) -> Self {
        SecretPair { secret: secret.to_owned(), pending: String::new() }
    }
}

impl fmt::Debug for SecretPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretPair").finish_non_exhaustive()
    }
}

fn is_same(stored: &str, shown: &str) -> bool {
    !stored.is_empty() && Secret::new(stored).matches(shown)
}

impl Secrets {
    #[must_use]
    pub fn establishes(&self, shown: &str) -> bool {
        self.establishment.as_ref().is_some_and(|stored| is_same(&stored.secret, shown))
    }

    #[must_use]
    pub fn is_pending(&self, shown: &str) -> bool {
        self.stream.as_ref().is_some_and(|stored| is_same(&stored.pending, shown))
    }

    /// The secret that opens a stream.
    #[must_use]
    pub fn active(&self) -> Option<Secret> {
        self.stream.as_ref().map(|stream| Secret::new(&stream.secret)).filter(|secret| !secret.is_empty())
    }

    /// The secrets of a peering after a change.
    pub(super) fn changed(mut self, peering: &Peering, change: &SecretChange) -> Result<Secrets, &'static str> {
        let only = |active: &str| Some(SecretPair::one(active));
        match (change, peering.dials()) {
            (SecretChange::Establish(new), true) if !new.secret.is_empty() => self.stream = only(&new.secret),
            (SecretChange::Generate(new), false) if !new.secret.is_empty() => {
                self.establishment = Some(SecretPair::one(&new.secret));
            }
            (SecretChange::Exchange(new), false) if self.establishes(&new.secret) && !new.pending.is_empty() => {
                self.establishment = None;
                self.stream.get_or_insert_default().pending.clone_from(&new.pending);
            }
            (SecretChange::Promote(new), false) if self.is_pending(&new.secret) => self.stream = only(&new.secret),
            (SecretChange::Exchange(_), false) => return Err("invalid establishment secret"),
            (SecretChange::Promote(_), false) => return Err("invalid pending stream secret"),
            _ => return Err("this change of secrets does not fit the peering"),
        }
        Ok(Secrets { peering_id: peering.id.clone(), ..self })
    }
}
