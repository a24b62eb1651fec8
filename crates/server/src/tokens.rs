//! What tokens may do, as the state has it.
//!
//! Always true: what is kept is what the state at hand would give; a token whose life is over gives nothing, whatever is
//! kept; what is kept has a bound.
//!
//! Not here: how a client agent finds out, and what its recovery token may do (`agent`).

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use acl::{AllowAll, Authorizer, DefaultPolicy, Secret, TokenAuthorizer};
use arc_swap::ArcSwapOption;
use parking_lot::RwLock;
use state::acl::{Rights, resolve};
use state::{Seen, State, Topic};
use wire::time::GoTime;

use crate::monitoring::TOKENS;
use crate::{Error, Server};

/// So many resolved tokens are kept; beyond it all are forgotten, which costs each its next look-up.
const KEPT_MAX: usize = 16_384;

/// The time of day.
#[must_use]
pub fn wall_clock() -> GoTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    GoTime::from_unix(i64::try_from(since.as_secs()).unwrap_or(i64::MAX), since.subsec_nanos())
}

/// Resolves tokens, and keeps what they came to.
pub(crate) struct Tokens {
    datacenter: String,
    /// `None` while ACLs are off.
    default: Option<DefaultPolicy>,
    everybody: Arc<dyn Authorizer>,
    /// Numbers the authorizers.
    next: AtomicU64,
    /// A reader-writer lock, since looking up is the common case by far.
    kept: RwLock<Kept>,
    /// The one token that no state holds: with this agent's recovery token an operator gets in whatever has become of the
    /// others.
    recovery: ArcSwapOption<TokenAuthorizer>,
    /// What another datacenter said of tokens that are not in the state.
    told: RwLock<HashMap<Box<str>, Arc<dyn Authorizer>>>,
}

/// Tokens by secret, as one version of the tables resolves them.
#[derive(Default)]
struct Kept {
    rights: Rights,
    by_secret: HashMap<Box<str>, Resolved>,
}

#[derive(Clone)]
struct Resolved {
    may: Arc<dyn Authorizer>,
    ends: Option<GoTime>,
    /// What it depends on.
    topics: Arc<[Topic]>,
}

impl Tokens {
    pub fn new(datacenter: &str, default: Option<DefaultPolicy>) -> Self {
        let datacenter = datacenter.to_owned();
        Tokens {
            datacenter,
            default,
            everybody: Arc::new(AllowAll),
            next: AtomicU64::new(0),
            kept: RwLock::default(),
            recovery: ArcSwapOption::empty(),
            told: RwLock::default(),
        }
    }

    /// Takes over what another datacenter says of a token; `None` if it does not know it.
    pub fn told(&self, token: &Secret, may: Option<Arc<dyn Authorizer>>) {
        let mut told = self.told.write();
        match may {
            Some(may) => {
                if told.len() >= KEPT_MAX {
                    told.clear();
                }
                told.insert(token.expose().into(), may);
            }
            None => drop(told.remove(token.expose())),
        }
    }

    /// What a secret may do in this state; the empty one is the anonymous token's.
    pub fn authorizer(&self, state: &State, secret: &str) -> Result<Arc<dyn Authorizer>, Error> {
        let Some(default) = self.default else { return Ok(Arc::clone(&self.everybody)) };
        let started = Instant::now();
        let resolved = self.resolved(state, secret, default);
        TOKENS.resolve.record(net::meter::millis(started.elapsed()));
        resolved.map(|resolved| resolved.may)
    }

    /// The same, and notes in `seen` what would change it.
    pub fn watched(&self, state: &State, secret: &str, seen: &mut Seen) -> Result<Arc<dyn Authorizer>, Error> {
        let Some(default) = self.default else { return Ok(Arc::clone(&self.everybody)) };
        let resolved = self.resolved(state, secret, default)?;
        resolved.topics.iter().for_each(|topic| seen.note(topic.clone()));
        Ok(resolved.may)
    }

    fn resolved(&self, state: &State, secret: &str, default: DefaultPolicy) -> Result<Resolved, Error> {
        {
            let kept = self.kept.read();
            if let Some(known) = kept.by_secret.get(secret)
                && kept.rights.are_of(state)
                && known.ends.is_none_or(|ends| wall_clock() < ends)
            {
                TOKENS.hits.increment(1);
                return Ok(known.clone());
            }
        }
        TOKENS.misses.increment(1);
        let told = || {
            let may = self.told.read().get(secret).cloned()?;
            Some(Resolved { may, ends: None, topics: Arc::default() })
        };
        let mut seen = Seen::default();
        let found = match resolve(state, secret, &self.datacenter, wall_clock(), &mut seen) {
            Ok(found)
                if found.token.is_none()
                    && let Some(told) = told() =>
            {
                return Ok(told);
            }
            Ok(found) => found,
            Err(unknown) => {
                if let Some(told) = told() {
                    return Ok(told);
                }
                let own = self.recovery.load_full().filter(|own| own.secret().is_some_and(|own| own.matches(secret)));
                let may = own.ok_or(state::Error::from(unknown))?;
                return Ok(Resolved { may, ends: None, topics: Arc::default() });
            }
        };
        let resolved = Resolved {
            ends: found.token.as_ref().and_then(|token| token.expires()),
            may: Arc::new(found.authorizer(default).numbered(self.next.fetch_add(1, Ordering::Relaxed))),
            topics: seen.topics().cloned().collect(),
        };
        let mut kept = self.kept.write();
        if !kept.rights.are_of(state) || kept.by_secret.len() >= KEPT_MAX {
            *kept = Kept { rights: state.acl_rights(), by_secret: HashMap::new() };
        }
        kept.by_secret.insert(secret.into(), resolved.clone());
        Ok(resolved)
    }
}

impl Server {
    /// Whether ACLs are on.
    #[must_use]
    pub fn acls_enabled(&self) -> bool {
        self.shared.tokens.default.is_some()
    }

    /// Takes the recovery token of this server's agent for good from now on, in the place of an earlier one.
    pub fn know_recovery(&self, may: Option<TokenAuthorizer>) {
        self.shared.tokens.recovery.store(may.map(Arc::new));
    }

    /// What a token may do, by its secret; the empty one is the anonymous token's. While ACLs are off, everything.
    pub fn authorizer(&self, secret: &str) -> Result<Arc<dyn Authorizer>, Error> {
        if self.acls_enabled() {
            self.shared.tokens.authorizer(&self.shared.state.load(), secret)
        } else {
            Ok(Arc::clone(&self.shared.tokens.everybody))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use acl::{DefaultPolicy, Grants, Named, Need, Resource, Rules, Secret, TokenAuthorizer};
    use state::acl::{AclCommand, Token, TokenBatchDelete, TokenBatchSet};
    use state::{Command, Index, Seen, State};
    use wire::time::GoTime;

    use super::Tokens;
    use crate::Error;

    fn management(secret: &str, ends: Option<GoTime>) -> Command {
        let token = Token::management("00000000-1111-0000-0000-000000000000", Secret::new(secret), "", GoTime::ZERO);
        let token = Token { expiration_time: ends, ..token };
        let batch = TokenBatchSet { tokens: vec![token], allow_missing_links: true, ..TokenBatchSet::default() };
        Command::Acl(AclCommand::TokenSet(batch))
    }

    fn is_unknown(error: &Error) -> bool {
        error.to_string().ends_with("ACL not found")
    }

    #[test]
    fn what_is_kept_is_what_the_state_says() {
        let tokens = Tokens::new("dc1", Some(DefaultPolicy::Deny));
        let mut state = State::default();
        assert!(tokens.authorizer(&state, "s").is_err_and(|error| is_unknown(&error)));
        assert!(!tokens.authorizer(&state, "").unwrap().allows(Need::read(Resource::Key(b"a"))));
        state.apply(Index(1), management("s", None));
        let before = state.clone();
        let mut seen = Seen::default();
        tokens.watched(&state, "s", &mut seen).unwrap();
        let token_ids = vec!["00000000-1111-0000-0000-000000000000".to_owned()];
        let deleted = state.apply(Index(2), Command::Acl(AclCommand::TokenDelete(TokenBatchDelete { token_ids })));
        assert!(deleted.touched.topics().any(|topic| seen.concerns(topic)), "who waits hears of it");
        assert!(tokens.authorizer(&state, "s").is_err_and(|error| is_unknown(&error)));
        assert!(tokens.authorizer(&before, "s").is_ok(), "an older state says what it said");
    }

    #[test]
    fn the_recovery_token_is_good_without_a_state_and_only_while_it_is_set() {
        let tokens = Tokens::new("dc1", Some(DefaultPolicy::Deny));
        let rules = Arc::new(Rules::parse("node_prefix \"\" { policy = \"read\" }").unwrap());
        let grants = Arc::new(Grants::compile(&[Named { name: "recovery".into(), rules }], DefaultPolicy::Deny));
        let recovery = TokenAuthorizer::new(Secret::new("r"), Some("agent-recovery:n".into()), grants);
        tokens.recovery.store(Some(Arc::new(recovery)));
        let may = tokens.authorizer(&State::default(), "r").unwrap();
        assert!(may.allows(Need::read(Resource::Node("a"))) && !may.allows(Need::write(Resource::Node("a"))));
        assert!(tokens.authorizer(&State::default(), "s").is_err_and(|error| is_unknown(&error)));
        tokens.recovery.store(None);
        assert!(tokens.authorizer(&State::default(), "r").is_err_and(|error| is_unknown(&error)));
    }

    #[test]
    fn a_kept_token_ends_with_its_life() {
        let tokens = Tokens::new("dc1", Some(DefaultPolicy::Deny));
        let mut state = State::default();
        state.apply(Index(1), management("s", Some(GoTime::from_unix(1, 0))));
        assert!(tokens.authorizer(&state, "s").is_err_and(|error| is_unknown(&error)));
    }

    #[test]
    fn everybody_may_everything_while_acls_are_off() {
        let tokens = Tokens::new("dc1", None);
        assert!(tokens.authorizer(&State::default(), "nobody's").unwrap().allows_everything());
    }
}
