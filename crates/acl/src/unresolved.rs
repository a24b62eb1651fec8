//! A token that no server could be asked about.

use std::sync::Arc;

use crate::{Authorizer, DefaultPolicy, Fingerprint, Grants, Need, Secret, TokenAuthorizer};

/// Compat: the accessor ID that Consul gives such a token.
pub(crate) const UNRESOLVED_ACCESSOR: &str = "primary-dc-down";

pub struct UnresolvedToken {
    by_default: TokenAuthorizer,
    extends: bool,
}

impl UnresolvedToken {
    /// `default` is `None` if the down policy denies everything.
    #[must_use]
    pub fn new(secret: Secret, default: Option<DefaultPolicy>) -> Self {
        let accessor = (!secret.is_empty()).then(|| UNRESOLVED_ACCESSOR.into());
        let grants = Arc::new(Grants::compile(&[], default.unwrap_or(DefaultPolicy::Deny)));
        UnresolvedToken { by_default: TokenAuthorizer::new(secret, accessor, grants), extends: default.is_some() }
    }
}

impl Authorizer for UnresolvedToken {
    fn allows(&self, need: Need<'_>) -> bool {
        self.by_default.allows(need)
    }

    fn accessor(&self) -> Option<&str> {
        self.by_default.accessor()
    }

    fn read_fingerprint(&self) -> Fingerprint {
        self.by_default.read_fingerprint()
    }

    fn secret(&self) -> Option<&Secret> {
        self.by_default.secret()
    }

    fn stands_for(&self, earlier: &str) -> bool {
        self.extends && !earlier.is_empty() && self.secret() == Some(&Secret::new(earlier))
    }
}
