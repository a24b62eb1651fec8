//! Resolves tokens against the replicated state.
//!
//! Invariants: cached results match the given state; an expired token grants nothing, even if it is cached; the cache
//! is bounded.
//!
//! Not here: token resolution on client agents, and the recovery token's permissions (`agent`).

mod table;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use acl::{AllowAll, Authorizer, DefaultPolicy, Grants, Secret, TokenAuthorizer};
use arc_swap::ArcSwapOption;
use parking_lot::RwLock;
use state::acl::{AclVersion, Basis, Refused, last_changed, resolve};
use state::{Index, ReadSet, State};
use wire::time::GoTime;

pub use self::table::TokenTable;
use crate::monitoring::TOKENS;
use crate::{Error, Registration, Server};

const CACHED_TOKENS_MAX: usize = 16_384;

/// The current wall-clock time.
#[must_use]
pub fn wall_clock() -> GoTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    GoTime::from_unix(i64::try_from(since.as_secs()).unwrap_or(i64::MAX), since.subsec_nanos())
}

/// Resolves tokens and caches the results.
pub(crate) struct Tokens {
    datacenter: String,
    is_secondary: bool,
    /// `None` while ACLs are off.
    default: Option<DefaultPolicy>,
    everybody: Arc<dyn Authorizer>,
    /// The next authorizer id.
    next: AtomicU64,
    /// A reader-writer lock, since looking up is the common case by far.
    kept: RwLock<ResolvedTokens>,
    /// This agent's recovery token. It is not stored in the state, so it works even if all other tokens are lost.
    recovery: ArcSwapOption<TokenAuthorizer>,
    /// Tokens that are not in the state and were resolved by another datacenter.
    told: RwLock<TokenTable<Told>>,
    /// Stands for the rules of a token that has none.
    no_rules: Arc<Grants>,
}

/// A token that another datacenter has resolved.
pub struct RemoteToken {
    pub may: Arc<dyn Authorizer>,
    pub expires: Option<GoTime>,
}

struct Told {
    may: Arc<dyn Authorizer>,
    expires: Option<GoTime>,
    /// The index at which this server first saw these read permissions.
    since: Index,
}

struct ResolvedTokens {
    rights: AclVersion,
    /// Rises whenever `rights` is replaced.
    epoch: u64,
    /// Each with the last epoch in which its basis was checked.
    by_secret: TokenTable<(u64, Resolved)>,
}

impl ResolvedTokens {
    fn epoch_of(&mut self, state: &State) -> u64 {
        if !self.rights.are_of(state) {
            self.rights = state.acl_version();
            self.epoch += 1;
        }
        self.epoch
    }
}

#[derive(Clone)]
struct Resolved {
    may: Arc<dyn Authorizer>,
    ends: Option<GoTime>,
    basis: Arc<Basis>,
}

impl Resolved {
    fn has_ended(&self) -> bool {
        self.ends.is_some_and(|ends| ends <= wall_clock())
    }
}

impl Tokens {
    pub(crate) fn new(datacenter: &str, is_secondary: bool, default: Option<DefaultPolicy>) -> Self {
        let datacenter = datacenter.to_owned();
        Tokens {
            datacenter,
            is_secondary,
            default,
            everybody: Arc::new(AllowAll),
            next: AtomicU64::new(0),
            kept: RwLock::new(ResolvedTokens {
                rights: AclVersion::default(),
                epoch: 0,
                by_secret: TokenTable::new(CACHED_TOKENS_MAX),
            }),
            recovery: ArcSwapOption::empty(),
            told: RwLock::new(TokenTable::new(CACHED_TOKENS_MAX)),
            no_rules: Arc::new(Grants::compile(&[], DefaultPolicy::Deny)),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        let local = self.kept.read().by_secret.bytes();
        local + self.told.read().bytes()
    }

    /// Stores a token resolved by another datacenter; `None` means that it is unknown there.
    pub(crate) fn told(&self, token: &Secret, resolved: Option<RemoteToken>, applied: Index) {
        let mut told = self.told.write();
        match resolved {
            Some(RemoteToken { may, expires }) => {
                let same =
                    told.peek(token.expose()).filter(|told| told.may.read_fingerprint() == may.read_fingerprint());
                let since = same.map_or(applied, |told| told.since);

                let rules = Arc::clone(may.compiled_rules().unwrap_or(&self.no_rules));
                told.put(token.expose(), &rules, Told { may, expires, since });
            }
            None => told.remove(token.expose()),
        }
    }

    /// Resolves a secret in this state. An empty secret selects the anonymous token.
    pub(crate) fn authorizer(&self, state: &State, secret: &str) -> Result<Arc<dyn Authorizer>, Error> {
        let Some(default) = self.default else { return Ok(Arc::clone(&self.everybody)) };
        let started = Instant::now();
        let cached = self.cached(state, secret, |known| Arc::clone(&known.may));
        let may = cached.map_or_else(|| Ok(self.resolved(state, secret, default)?.may), Ok);
        TOKENS.resolve.record(net::meter::millis(started.elapsed()));
        may
    }

    /// Like `authorizer`, but also records in `seen` the topics that the result depends on.
    pub(crate) fn watched(
        &self,
        state: &State,
        secret: &str,
        seen: &mut ReadSet,
    ) -> Result<Arc<dyn Authorizer>, Error> {
        let Some(default) = self.default else { return Ok(Arc::clone(&self.everybody)) };
        let resolved =
            self.cached(state, secret, Resolved::clone).map_or_else(|| self.resolved(state, secret, default), Ok)?;
        resolved.basis.topics().for_each(|topic| seen.note(topic.clone()));
        Ok(resolved.may)
    }

    fn cached<T>(&self, state: &State, secret: &str, copy: fn(&Resolved) -> T) -> Option<T> {
        let kept = self.kept.read();
        let (epoch, known) = kept.by_secret.peek(secret).filter(|(_, known)| !known.has_ended())?;
        if *epoch == kept.epoch && kept.rights.are_of(state) {
            TOKENS.hits.increment(1);
            return Some(copy(known));
        }

        drop(kept);
        self.revalidate(state, secret).as_ref().map(copy).inspect(|_| TOKENS.hits.increment(1))
    }

    /// Some token, role or policy has changed. Keeps this token unless that concerns it.
    fn revalidate(&self, state: &State, secret: &str) -> Option<Resolved> {
        let mut kept = self.kept.write();
        let current = kept.epoch_of(state);

        let (epoch, known) = kept.by_secret.get(secret)?;
        if known.basis.holds_in(state) {
            *epoch = current;
            return Some(known.clone());
        }
        kept.by_secret.remove(secret);
        None
    }

    fn resolved(&self, state: &State, secret: &str, default: DefaultPolicy) -> Result<Resolved, Error> {
        TOKENS.misses.increment(1);
        let told = || {
            let told = self.told.read();
            let told = told.peek(secret).filter(|told| told.expires.is_none_or(|end| wall_clock() < end))?;
            Some(Resolved { may: Arc::clone(&told.may), ends: told.expires, basis: Arc::default() })
        };
        let mut seen = ReadSet::default();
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
                let may = own.ok_or_else(|| self.refusal(unknown))?;
                return Ok(Resolved { may, ends: None, basis: Arc::default() });
            }
        };

        let may = found.shared_authorizer(default, |digest| self.kept.read().by_secret.grants(digest));
        let grants = Arc::clone(may.grants());
        let resolved = Resolved {
            ends: found.token.as_ref().and_then(|token| token.expires()),
            may: Arc::new(may.numbered(self.next.fetch_add(1, Ordering::Relaxed))),
            basis: Arc::new(Basis::new(state, &seen)),
        };

        let mut kept = self.kept.write();
        let epoch = kept.epoch_of(state);
        kept.by_secret.put(secret, &grants, (epoch, resolved.clone()));
        Ok(resolved)
    }

    /// A secondary datacenter is never bootstrapped itself, so its refusal of a token must not ask for that.
    fn refusal(&self, refused: Refused) -> state::Error {
        match refused {
            Refused::NotBootstrapped if self.is_secondary => Refused::NotFound.into(),
            other => other.into(),
        }
    }
}

impl Server {
    /// Whether ACLs are on.
    #[must_use]
    pub fn acls_enabled(&self) -> bool {
        self.shared.tokens.default.is_some()
    }

    /// Like `authorizer`, for this state. Records in `seen` the topics that the result depends on.
    pub fn watched_authorizer(
        &self,
        state: &State,
        secret: &str,
        seen: &mut ReadSet,
    ) -> Result<Arc<dyn Authorizer>, Error> {
        self.shared.tokens.watched(state, secret, seen)
    }

    /// Watches the permissions of a token. `None` if they are not part of this server's state.
    pub fn watch_token(&self, secret: &str) -> Result<Option<Registration>, Error> {
        let (state, mut seen) = (self.state(), ReadSet::default());
        self.shared.tokens.watched(&state, secret, &mut seen)?;
        Ok((!self.acls_enabled() || seen.topics().next().is_some()).then(|| self.watch(&seen, &state)))
    }

    /// Stores a token resolved by another datacenter; `None` means that it is unknown there.
    pub fn set_remote_token(&self, token: &Secret, resolved: Option<RemoteToken>) {
        self.shared.tokens.told(token, resolved, self.shared.state.load().applied());
    }

    /// See [`state::watch::Source::readable_since`]. Call it after resolving the token.
    #[must_use]
    pub fn readable_since(&self, secret: &str) -> Index {
        if !self.acls_enabled() {
            return Index(0);
        }
        let told = || self.shared.tokens.told.read().peek(secret).map(|told| told.since);
        last_changed(&self.shared.state.load(), secret).or_else(told).unwrap_or_default()
    }

    #[must_use]
    pub fn has_remote_tokens(&self) -> bool {
        !self.shared.tokens.told.read().is_empty()
    }

    /// Drops all tokens that another datacenter has resolved.
    pub fn forget_remote_tokens(&self) {
        *self.shared.tokens.told.write() = TokenTable::new(CACHED_TOKENS_MAX);
    }

    /// Sets this agent's recovery token, replacing any previous one.
    pub fn set_recovery_token(&self, may: Option<TokenAuthorizer>) {
        self.shared.tokens.recovery.store(may.map(Arc::new));
    }

    /// Resolves a secret. An empty secret selects the anonymous token. If ACLs are disabled, everything is allowed.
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

    use acl::{AllowAll, DefaultPolicy, Grants, Named, Need, Resource, Rules, Secret, TokenAuthorizer};
    use serde_json::json;
    use state::acl::{AclCommand, Token, TokenBatchDelete, TokenBatchSet};
    use state::{Command, Index, ReadSet, State};
    use wire::time::GoTime;

    use super::{CACHED_TOKENS_MAX, RemoteToken, Tokens};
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
    fn cached_tokens_follow_the_state() {
        let tokens = Tokens::new("dc1", false, Some(DefaultPolicy::Deny));
        let mut state = State::default();
        assert!(tokens.authorizer(&state, "s").is_err_and(|error| is_unknown(&error)));
        assert!(!tokens.authorizer(&state, "").unwrap().allows(Need::read(Resource::Key(b"a"))));
        state.apply(Index(1), management("s", None));
        let before = state.clone();
        let mut seen = ReadSet::default();
        tokens.watched(&state, "s", &mut seen).unwrap();
        let token_ids = vec!["00000000-1111-0000-0000-000000000000".to_owned()];
        let deleted = state.apply(Index(2), Command::Acl(AclCommand::TokenDelete(TokenBatchDelete { token_ids })));
        assert!(deleted.touched.topics().any(|topic| seen.concerns(topic)), "the watcher is woken");
        assert!(tokens.authorizer(&state, "s").is_err_and(|error| is_unknown(&error)));
        assert!(tokens.authorizer(&before, "s").is_ok(), "an older state says what it said");
    }

    #[test]
    fn a_change_drops_only_the_tokens_that_it_concerns() {
        let set_policy = |id: &str, level: &str| {
            let policy = json!({"ID": id, "Name": id, "Rules": format!("operator = {level:?}")});
            Command::Acl(AclCommand::PolicySet(serde_json::from_value(json!({"Policies": [policy]})).unwrap()))
        };
        let [own, other] = ["00000000-2222-0000-0000-000000000000", "00000000-3333-0000-0000-000000000000"];
        let batch = json!({"Tokens": [{"AccessorID": own, "SecretID": "s", "Policies": [{"ID": own}]}]});

        let tokens = Tokens::new("dc1", false, Some(DefaultPolicy::Deny));
        let mut state = State::default();
        state.apply(Index(1), set_policy(own, "read"));
        state.apply(Index(2), Command::Acl(AclCommand::TokenSet(serde_json::from_value(batch).unwrap())));
        let first = tokens.authorizer(&state, "s").unwrap();
        assert!(first.allows(Need::read(Resource::Operator)));

        state.apply(Index(3), management("unrelated", None));
        state.apply(Index(4), set_policy(other, "deny"));
        assert_eq!(tokens.authorizer(&state, "s").unwrap().number(), first.number());

        state.apply(Index(5), set_policy(own, "deny"));
        assert!(!tokens.authorizer(&state, "s").unwrap().allows(Need::read(Resource::Operator)));
    }

    #[test]
    fn recovery_token_works_without_state_until_unset() {
        let tokens = Tokens::new("dc1", false, Some(DefaultPolicy::Deny));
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
    fn a_full_table_of_remote_tokens_drops_only_the_oldest() {
        let tokens = Tokens::new("dc1", false, Some(DefaultPolicy::Deny));
        for number in 0..=CACHED_TOKENS_MAX {
            let token = RemoteToken { may: Arc::new(AllowAll), expires: None };
            tokens.told(&Secret::new(number.to_string()), Some(token), Index(1));
        }

        let is_known = |secret| tokens.authorizer(&State::default(), secret).is_ok();
        assert_eq!(["0", "1"].map(is_known), [false, true]);
    }

    #[test]
    fn the_rules_of_remote_tokens_count_as_memory() {
        let rules = Rules::parse(&format!("key \"{}\" {{ policy = \"read\" }}", "x".repeat(100_000))).unwrap();
        let grants = Grants::compile(&[Named { name: "large".into(), rules: Arc::new(rules) }], DefaultPolicy::Deny);
        let may = Arc::new(TokenAuthorizer::new(Secret::new("s"), None, Arc::new(grants)));

        let tokens = Tokens::new("dc1", false, Some(DefaultPolicy::Deny));
        tokens.told(&Secret::new("s"), Some(RemoteToken { may, expires: None }), Index(1));
        assert!(tokens.bytes() > 100_000);
    }

    #[test]
    fn cached_tokens_expire() {
        let tokens = Tokens::new("dc1", false, Some(DefaultPolicy::Deny));
        let mut state = State::default();
        state.apply(Index(1), management("s", Some(GoTime::from_unix(1, 0))));
        assert!(tokens.authorizer(&state, "s").is_err_and(|error| is_unknown(&error)));
    }

    #[test]
    fn everything_is_allowed_when_acls_are_disabled() {
        let tokens = Tokens::new("dc1", false, None);
        assert!(tokens.authorizer(&State::default(), "nobody's").unwrap().allows_everything());
    }
}
