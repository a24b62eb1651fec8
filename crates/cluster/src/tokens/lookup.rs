//! Resolves tokens for agents that do not store them: client agents ask a server, and secondary datacenters ask the
//! primary. Results are cached, and `acl.down_policy` applies if no server responds.
//!
//! Invariants: a token that a server does not know grants nothing, whatever was cached; cached responses older than
//! `acl.token_ttl` are used only while no server answers in time, and only if the down policy allows it; a cached token
//! is refused from its expiration time on, under every down policy. One token has one fetch under way.

mod fetch;
mod parsed;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use acl::rules::Digest;
use acl::{
    AllowAll, Authorizer, DefaultPolicy, Denied, DiscoveryRules, ForwardedToken, Secret, TokenAuthorizer,
    UnresolvedToken,
};
use answers::Rights;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use state::acl::{Policy, Resolved, Token, TokenAnswer};
use tokio::time::{Instant, timeout_at};
use wire::time::GoTime;

pub(crate) use self::fetch::fetch_token;
use self::parsed::ParsedRules;
use crate::rpc::{Fields, unfit};
use crate::{Error, MethodSpec};
use server::{RemoteToken, TOKENS, TokenTable};

/// How many tokens are cached, and how many are fetched in the background.
const TOKENS_MAX: usize = 4096;
/// How long a request waits for a fetch, if it can do without.
const PATIENCE: Duration = Duration::from_secs(1);
/// For this long after a failed fetch, the servers count as down, unless they answer.
const FAILURE_MEMORY: Duration = Duration::from_secs(120);

/// The behavior when no server responds (`acl.down_policy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DownPolicy {
    Allow,
    Deny,
    /// Use the cached result regardless of its age, or the default policy if there is none.
    #[default]
    ExtendCache,
    /// The same, but a request with a cached token never waits.
    AsyncCache,
}

/// ACL settings for remote token resolution.
#[derive(Debug, Clone, Copy, Default)]
pub struct LookupSettings {
    /// If false, this agent allows everything. Servers may still deny requests.
    pub enabled: bool,
    pub default: DefaultPolicy,
    pub down: DownPolicy,
    /// The shortest of `acl.token_ttl`, `policy_ttl` and `role_ttl`: a token is cached with its policies and roles.
    pub ttl: Duration,
}

/// Where tokens are looked up.
pub trait Source: Clone + Send + Sync + 'static {
    /// The datacenter in which the permissions are needed.
    fn datacenter(&self) -> &str;
    /// Calls a method that only reads. Must fail fast, so that the caller can fall back to the cache.
    fn call(
        &self,
        spec: &'static MethodSpec,
        args: &Fields,
        may: &Arc<dyn Authorizer>,
    ) -> impl Future<Output = Result<Fields, Error>> + Send;
    /// Returns when the caller prefers the down policy to a call that is still under way.
    fn until_given_up(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
    /// A policy that the servers did not send, because it does not apply in their datacenter. `None` if it does not
    /// apply here either.
    fn withheld_policy(&self, id: &str) -> Result<Option<Arc<Policy>>, Error>;
}

/// Cached token lookups.
#[derive(Clone, Default)]
pub struct TokenCache {
    settings: LookupSettings,
    lookups: Arc<Mutex<Lookups>>,
    parsed: Arc<ParsedRules>,
}

type Fetch = Shared<BoxFuture<'static, Result<LookupResult, Error>>>;

struct Lookups {
    kept: TokenTable<CachedToken>,
    /// Each with its start.
    fetches: HashMap<Box<str>, (Instant, Fetch)>,
    failed_at: Option<Instant>,
    /// The last permissions version number.
    number: u64,
}

impl Default for Lookups {
    fn default() -> Self {
        Lookups { kept: TokenTable::new(TOKENS_MAX), fetches: HashMap::new(), failed_at: None, number: 0 }
    }
}

#[derive(Clone)]
struct CachedToken {
    may: Arc<dyn Authorizer>,
    until: Instant,
    expires: Option<GoTime>,
    /// That of the servers' response. The version of the rights changes with it.
    digest: Digest,
    rights: Rights,
}

struct Fetched {
    may: TokenAuthorizer,
    expires: Option<GoTime>,
    digest: Digest,
    discovery: Option<Arc<DiscoveryRules>>,
}

/// The result of looking up a token.
#[derive(Clone)]
enum LookupResult {
    /// A result younger than `acl.token_ttl`, or one that is being fetched again.
    Fresh(CachedToken),
    /// No server answers. The last cached response, if any.
    Down(Option<CachedToken>),
}

impl TokenCache {
    #[must_use]
    pub fn new(settings: LookupSettings) -> Self {
        TokenCache { settings, ..TokenCache::default() }
    }

    pub(crate) fn bytes(&self) -> usize {
        let tokens = self.lookups.lock().kept.bytes();
        tokens + self.parsed.bytes()
    }

    /// An empty cache with the same settings.
    pub(crate) fn another(&self) -> Self {
        TokenCache::new(self.settings)
    }

    /// The default policy and the down policy, as the configuration spells them.
    pub(crate) fn policy_words(&self) -> (&'static str, &'static str) {
        let down = match self.settings.down {
            DownPolicy::Allow => "allow",
            DownPolicy::Deny => "deny",
            DownPolicy::ExtendCache => "extend-cache",
            DownPolicy::AsyncCache => "async-cache",
        };
        (if self.settings.default == DefaultPolicy::Allow { "allow" } else { "deny" }, down)
    }

    pub(crate) fn default_policy(&self) -> DefaultPolicy {
        self.settings.default
    }

    /// Whether ACLs are enabled on this agent.
    #[must_use]
    pub fn enabled(&self) -> bool {
        self.settings.enabled
    }

    /// How long a token is cached. `None` without ACLs.
    pub(crate) fn ttl(&self) -> Option<Duration> {
        self.settings.enabled.then_some(self.settings.ttl)
    }

    /// Whether this token can be resolved without asking a server.
    pub(crate) fn is_fresh(&self, token: &Secret) -> bool {
        self.lookups.lock().kept.peek(token.expose()).is_some_and(|known| Instant::now() < known.until)
    }

    /// Makes the next request with this token ask a server. The cached answer remains for an outage.
    pub(crate) fn expire(&self, token: &Secret) {
        if let Some(known) = self.lookups.lock().kept.get(token.expose()) {
            known.until = Instant::now();
        }
    }

    /// An authorizer that passes the token on to a server.
    #[must_use]
    pub fn carrier(&self, token: &Secret) -> Arc<dyn Authorizer> {
        let token = token.clone();
        Arc::new(if self.settings.enabled { ForwardedToken::refusing(token) } else { ForwardedToken::granting(token) })
    }

    /// Resolves a token to its authorizer.
    pub async fn authorizer(&self, cluster: &impl Source, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        Ok(self.resolve(cluster, token).await?.may)
    }

    /// Like `authorizer`, for callers that keep the result.
    pub(crate) async fn resolve(&self, cluster: &impl Source, token: &Secret) -> Result<RemoteToken, Error> {
        if !self.settings.enabled {
            return Ok(RemoteToken { may: self.carrier(token), expires: None });
        }
        let _timer = net::meter::Timer::start(TOKENS.resolve.clone());
        Ok(match self.look_up(cluster, token).await? {
            LookupResult::Fresh(known) => RemoteToken { expires: known.expires, may: known.may },
            LookupResult::Down(known) => {
                let expires = known.as_ref().and_then(|known| known.expires);
                RemoteToken { may: self.while_down(token, known), expires }
            }
        })
    }

    /// The token's permissions, if they are known. Fails for unknown tokens, and for all tokens if the down policy denies them.
    pub async fn rights(&self, cluster: &impl Source, token: Option<&Secret>) -> Result<Option<Rights>, Error> {
        let Some(token) = token.filter(|_| self.settings.enabled) else { return Ok(Some(Rights::default())) };

        match self.look_up(cluster, token).await? {
            LookupResult::Fresh(known) => Ok(Some(known.rights)),
            LookupResult::Down(_) if self.denies_while_down() => Err(denied_while_down()),
            LookupResult::Down(known) => Ok(known.map(|known| known.rights)),
        }
    }

    pub(crate) fn denies_while_down(&self) -> bool {
        self.settings.enabled && self.settings.down == DownPolicy::Deny
    }

    fn extends(&self) -> bool {
        matches!(self.settings.down, DownPolicy::ExtendCache | DownPolicy::AsyncCache)
    }

    async fn look_up(&self, cluster: &impl Source, token: &Secret) -> Result<LookupResult, Error> {
        match self.cached_or_fetched(cluster, token).await? {
            // The entry stays in the cache. Without it, the down policy would apply to the token.
            LookupResult::Fresh(known) | LookupResult::Down(Some(known))
                if known.expires.is_some_and(|end| end < server::wall_clock()) =>
            {
                Err(state::Error::from(Denied::unknown_token()).into())
            }
            found => Ok(found),
        }
    }

    async fn cached_or_fetched(&self, cluster: &impl Source, token: &Secret) -> Result<LookupResult, Error> {
        let known = self.lookups.lock().kept.get(token.expose()).cloned();
        if let Some(known) = known.as_ref().filter(|known| Instant::now() < known.until) {
            TOKENS.hits.increment(1);
            return Ok(LookupResult::Fresh(known.clone()));
        }
        TOKENS.misses.increment(1);

        let is_failing = self.lookups.lock().failed_at.is_some_and(|at| at.elapsed() < FAILURE_MEMORY);
        let (began, fetch) = self.fetch(cluster, token);
        let otherwise = match (known, self.settings.down) {
            (Some(known), DownPolicy::AsyncCache) => return Ok(LookupResult::Fresh(known)),
            (Some(known), DownPolicy::ExtendCache) if is_failing => return Ok(LookupResult::Fresh(known)),
            (Some(known), DownPolicy::ExtendCache | DownPolicy::Allow) => LookupResult::Fresh(known),
            // Slow servers must not make a token gain anything.
            (None, _) if is_failing && self.extends() && self.settings.default == DefaultPolicy::Deny => {
                LookupResult::Down(None)
            }
            (known, _) => {
                return tokio::select! {
                    biased;
                    fetched = fetch => fetched,
                    () = cluster.until_given_up() => Ok(LookupResult::Down(known)),
                };
            }
        };
        timeout_at(began + PATIENCE, fetch).await.unwrap_or(Ok(otherwise))
    }

    /// Starts a fetch in the background, unless one is under way.
    fn fetch(&self, cluster: &impl Source, token: &Secret) -> (Instant, Fetch) {
        let mut lookups = self.lookups.lock();
        if let Some(running) = lookups.fetches.get(token.expose()) {
            return running.clone();
        }

        let fetch = self.clone().refresh(cluster.clone(), token.clone()).boxed().shared();
        if lookups.fetches.len() < TOKENS_MAX || lookups.kept.peek(token.expose()).is_some() {
            lookups.fetches.insert(token.expose().into(), (Instant::now(), fetch.clone()));
            tokio::spawn(fetch.clone());
        }
        (Instant::now(), fetch)
    }

    async fn refresh(self, cluster: impl Source, token: Secret) -> Result<LookupResult, Error> {
        let answer = self.ask(&cluster, &token).await;
        let until = Instant::now() + self.settings.ttl;

        let lookups = &mut *self.lookups.lock();
        lookups.fetches.remove(token.expose());
        lookups.failed_at = None;
        let mut known = lookups.kept.get(token.expose());

        match answer {
            Ok(Fetched { may, expires, digest, discovery }) => {
                lookups.number += 1;
                let same = known.filter(|known| known.digest == digest);
                let rights = Rights { version: same.map_or(lookups.number, |known| known.rights.version), discovery };
                let grants = Arc::clone(may.grants());
                let new = CachedToken { may: Arc::new(may), until, expires, digest, rights };

                lookups.kept.put(token.expose(), &grants, new.clone());
                Ok(LookupResult::Fresh(new))
            }
            // Compat: the error says that this agent denies access, whichever server it asked.
            Err(Error::Refused(_)) => {
                lookups.kept.remove(token.expose());
                Err(state::Error::from(Denied::unknown_token()).into())
            }
            // A client must not be able to bring the down policy into force by using up a rate limit.
            Err(error @ Error::RateLimited(_)) => Err(error),
            Err(error) => {
                tracing::warn!(target: "agent.client.acl", %error, "failed to resolve token");
                lookups.failed_at = Some(Instant::now());
                known.iter_mut().filter(|_| self.extends()).for_each(|known| known.until = until);
                Ok(LookupResult::Down(known.cloned()))
            }
        }
    }

    fn while_down(&self, token: &Secret, known: Option<CachedToken>) -> Arc<dyn Authorizer> {
        match (self.settings.down, known) {
            (DownPolicy::Allow, _) => Arc::new(AllowAll),
            (DownPolicy::Deny, _) => Arc::new(UnresolvedToken::new(token.clone(), None)),
            (_, Some(known)) => known.may,
            (_, None) => Arc::new(UnresolvedToken::new(token.clone(), Some(self.settings.default))),
        }
    }

    async fn ask(&self, cluster: &impl Source, token: &Secret) -> Result<Fetched, Error> {
        let answer = fetch_token(cluster, token).await?;
        let digest = digest_of(&answer)?;
        let discovery = self.discovery_rules(&answer);
        let expires = answer.token.as_deref().and_then(Token::expires);

        let resolved =
            Resolved::told_with(answer, cluster.datacenter(), server::wall_clock(), |text| self.parsed.parse(text));
        let resolved = resolved.map_err(state::Error::from)?;
        let may = resolved.shared_authorizer(self.settings.default, |digest| self.lookups.lock().kept.grants(digest));
        Ok(Fetched { may, expires, digest, discovery })
    }

    pub(crate) fn discovery_rules(&self, answer: &TokenAnswer) -> Option<Arc<DiscoveryRules>> {
        self.parsed.summary(answer)
    }
}

fn digest_of(TokenAnswer { token, expanded }: &TokenAnswer) -> Result<Digest, Error> {
    let linked = expanded.as_ref().map(|expanded| (&expanded.policies, &expanded.roles));
    let encoded = wire::msgpack::to_vec(&(token, linked)).map_err(|error| unfit(&error))?;
    Ok(answers::digest(&[&encoded]))
}

pub(crate) fn denied_while_down() -> Error {
    let reason = "Permission denied: no server can be asked about the token (acl.down_policy)";
    state::Error::from(Denied::quoted(reason.to_owned())).into()
}

#[cfg(test)]
mod tests {
    use super::{
        AllowAll, Arc, Authorizer, CachedToken, DownPolicy, Duration, Error, Fields, GoTime, Instant, LookupSettings,
        MethodSpec, Policy, Secret, Source, TokenCache,
    };

    #[derive(Clone)]
    struct NoServers;

    impl Source for NoServers {
        fn datacenter(&self) -> &'static str {
            "dc1"
        }

        async fn call(&self, _: &'static MethodSpec, _: &Fields, _: &Arc<dyn Authorizer>) -> Result<Fields, Error> {
            Err(Error::NoLeader)
        }

        fn withheld_policy(&self, _id: &str) -> Result<Option<Arc<Policy>>, Error> {
            Ok(None)
        }
    }

    #[tokio::test]
    async fn a_cached_token_keeps_its_expiration_time() {
        let (secret, past) = (Secret::new("secret"), GoTime::from_unix(1, 0));
        let future = GoTime::from_unix(1 << 35, 0);
        for down in [DownPolicy::ExtendCache, DownPolicy::Allow] {
            for ttl in [Duration::ZERO, Duration::from_secs(3600)] {
                let cache = TokenCache::new(LookupSettings { enabled: true, down, ttl, ..LookupSettings::default() });
                for (end, expected) in [(future, Some(future)), (past, None)] {
                    let until = Instant::now() + ttl;
                    let known = CachedToken {
                        may: Arc::new(AllowAll),
                        until,
                        expires: Some(end),
                        digest: [0; _],
                        rights: answers::Rights::default(),
                    };
                    let grants = Arc::new(acl::Grants::compile(&[], acl::DefaultPolicy::Deny));
                    cache.lookups.lock().kept.put("secret", &grants, known);
                    let resolved = cache.resolve(&NoServers, &secret).await;
                    assert_eq!(resolved.ok().map(|token| token.expires), expected.map(Some), "{down:?} {ttl:?}");
                    assert_eq!(cache.rights(&NoServers, Some(&secret)).await.is_ok(), expected.is_some());
                }
            }
        }
    }
}
