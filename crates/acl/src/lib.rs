//! Access control: whether a token may do what a request asks for.
//!
//! Each request states what it needs as a [`Need`]: a resource and an access. An [`Authorizer`] decides whether the
//! request's token grants it. With ACLs on, that is a [`TokenAuthorizer`] over [`Grants`], which are compiled from the
//! [`Rules`] of the token's policies. With ACLs off, it is [`AllowAll`].
//!
//! Invariants: access is refused unless a rule or the default policy grants it; adding a `deny` never allows more;
//! decisions allocate nothing.
//!
//! Not here: storage of tokens, policies and roles (`state`), and looking up the token of a request (`server`).

mod discovery;
mod fingerprint;
mod grants;
mod need;
mod recording;
pub mod rules;
pub mod secret;
mod unresolved;

use std::sync::Arc;

pub use discovery::DiscoveryRules;
pub use fingerprint::Fingerprint;
pub use grants::{Because, DefaultPolicy, Explanation, Grants, Named, TokenAuthorizer, prefixes};
pub use need::{Access, Denied, Need, Resource};
pub use recording::{Reads, record};
pub use rules::Rules;
pub use secret::Secret;
pub use unresolved::UnresolvedToken;

/// Makes authorization decisions for one token.
pub trait Authorizer: Send + Sync {
    /// Whether the token grants `need`.
    fn allows(&self, need: Need<'_>) -> bool;

    /// The accessor id to show in permission errors, or `None` for the anonymous token.
    fn accessor(&self) -> Option<&str>;

    /// Whether this is known to be the anonymous token. A token that is only forwarded has no accessor either.
    fn is_anonymous(&self) -> bool {
        false
    }

    /// The user's name, if the token came from a single sign-on.
    fn subject(&self) -> Option<&str> {
        None
    }

    /// Whether every need is granted, so that rows need not be filtered one by one.
    fn allows_everything(&self) -> bool {
        false
    }

    /// Cache id: authorizers with the same id have the same rules and may share cached responses. `None` if it has no
    /// id.
    fn number(&self) -> Option<u64> {
        None
    }

    /// A hash of the rules for reading keys, nodes and services. Unlike `number`, it is the same on every server.
    fn read_fingerprint(&self) -> Fingerprint {
        Fingerprint::EMPTY
    }

    /// The compiled rules, if it has any. Tokens with the same policies share them.
    fn compiled_rules(&self) -> Option<&Arc<Grants>> {
        None
    }

    /// The token's secret, sent along with requests to other servers and used to look the token up again later. `None`
    /// if a new lookup would change nothing: ACLs are off, or the agent acts for itself.
    fn secret(&self) -> Option<&Secret> {
        None
    }

    /// Whether the token was unknown here when it was looked up. Other servers may know it, and so may this one by now.
    fn is_undecided(&self) -> bool {
        false
    }

    /// Whether this is that token, and may go on with what it began because no server can be asked about it.
    fn stands_for(&self, _earlier: &str) -> bool {
        false
    }

    /// `Ok` when granted, else a refusal that says what was needed.
    fn require(&self, need: Need<'_>) -> Result<(), Denied> {
        if self.allows(need) { Ok(()) } else { Err(Denied::new(self.accessor(), need)) }
    }
}

/// The authorizer while ACLs are off: grants everything.
#[derive(Debug, Clone, Copy, Default)]
pub struct AllowAll;

impl Authorizer for AllowAll {
    fn allows(&self, _need: Need<'_>) -> bool {
        true
    }

    fn accessor(&self) -> Option<&str> {
        None
    }

    fn allows_everything(&self) -> bool {
        true
    }
}

/// A token that only servers can look up. The agent forwards requests to a server together with the token.
#[derive(Debug, Clone)]
pub struct ForwardedToken {
    secret: Secret,
    allows: bool,
    is_undecided: bool,
}

impl ForwardedToken {
    /// Refuses everything here, so that a request that should have been forwarded is not granted by mistake.
    #[must_use]
    pub fn refusing(secret: Secret) -> Self {
        ForwardedToken { secret, allows: false, is_undecided: false }
    }

    /// Like `refusing`, for a token that this server does not know yet: see [`Authorizer::is_undecided`].
    #[must_use]
    pub fn undecided(secret: Secret) -> Self {
        ForwardedToken { is_undecided: true, ..ForwardedToken::refusing(secret) }
    }

    /// Grants everything here, since ACLs are off on this agent. Servers may have them on and still refuse.
    #[must_use]
    pub fn granting(secret: Secret) -> Self {
        ForwardedToken { secret, allows: true, is_undecided: false }
    }
}

impl Authorizer for ForwardedToken {
    fn allows(&self, _need: Need<'_>) -> bool {
        self.allows
    }

    fn accessor(&self) -> Option<&str> {
        None
    }

    fn allows_everything(&self) -> bool {
        self.allows
    }

    fn secret(&self) -> Option<&Secret> {
        Some(&self.secret)
    }

    fn is_undecided(&self) -> bool {
        self.is_undecided
    }
}

#[cfg(test)]
mod tests {
    use super::{Authorizer, Need, Resource};

    struct Nobody;
    impl Authorizer for Nobody {
        fn allows(&self, _need: Need<'_>) -> bool {
            false
        }
        fn accessor(&self) -> Option<&str> {
            None
        }
    }

    #[test]
    fn a_refusal_names_what_was_needed() {
        let denied = Nobody.require(Need::write(Resource::Key(b"a/b"))).unwrap_err();
        assert_eq!(
            denied.to_string(),
            "Permission denied: anonymous token lacks permission 'key:write' on \"a/b\". The anonymous token is \
             used implicitly when a request does not specify a token."
        );
    }
}
