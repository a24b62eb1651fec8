//! Issuers of tokens, and the keys that they publish.
//!
//! Invariants: if no cached key verifies a token, the issuer's keys are refetched in case they were rotated. This
//! happens at most once per [`PAUSE`], and concurrent logins share the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use go::quote;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::key::Key;
use super::outside::{HttpResponse, OutboundRequests, Peer};
use super::signed::{SignedToken, kind, object};

/// The minimum interval between requests to an issuer. Consul sends one for every invalid token, so unauthenticated
/// clients can trigger them at will.
const PAUSE: Duration = Duration::from_secs(1);
/// The key cache TTL, which limits how long a revoked key is accepted.
const KEYS_TTL: Duration = Duration::from_secs(3600);
/// The maximum number of cached issuers. When it is reached, the cache is cleared.
const ISSUERS_MAX: usize = 256;
/// The maximum number of keys per issuer, far above real usage. A token without a key id is checked against all of
/// them.
const KEYS_MAX: usize = 64;
/// The signature algorithm if the provider names none.
const DEFAULT_ALGORITHM: &str = "RS256";
/// The algorithms that a provider may announce. Others are ignored.
const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA"];

/// Where the keys of an issuer are found.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeySource {
    pub kind: KeySourceKind,
    pub url: String,
    /// PEM CA certificates for this URL. If empty, the system roots are used.
    pub authorities: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeySourceKind {
    /// The URL of a key set.
    Keys,
    /// The issuer's name, under which the URL of its keys can be discovered (OpenID Connect Discovery).
    Provider,
}

/// The issuer cache, shared between clones.
#[derive(Clone, Default)]
pub(super) struct Issuers {
    known: Arc<Mutex<BTreeMap<KeySource, Arc<Issuer>>>>,
    patience: RefreshIntervals,
}

/// How often an issuer's keys are fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RefreshIntervals {
    pub pause: Duration,
    pub keys_good_for: Duration,
}

pub(super) struct Issuer {
    /// The provider's name and algorithms; `None` if only a key set is configured.
    pub provider: Option<Provider>,
    pub peer: Peer,
    keys_url: String,
    patience: RefreshIntervals,
    keys: Mutex<Keys>,
    /// Locked while the keys are fetched.
    asked: tokio::sync::Mutex<Option<LastFetch>>,
}

pub(super) struct Provider {
    pub name: String,
    pub algorithms: Vec<String>,
    /// Like the next two, empty if the provider has none.
    pub authorization_url: String,
    pub token_url: String,
    pub user_info_url: String,
    /// Whether it has announced that it takes a client's secret in the body, but not in a header.
    pub wants_secret_in_body: bool,
}

#[derive(Clone, Default)]
struct Keys {
    keys: Arc<Vec<Key>>,
    /// When the keys were last fetched, if ever.
    since: Option<Instant>,
}

struct LastFetch {
    at: Instant,
    failure: Option<String>,
}

impl Default for RefreshIntervals {
    fn default() -> Self {
        RefreshIntervals { pause: PAUSE, keys_good_for: KEYS_TTL }
    }
}

impl Issuers {
    #[cfg(test)]
    pub(super) fn with(patience: RefreshIntervals) -> Issuers {
        Issuers { patience, ..Issuers::default() }
    }

    /// Evicts the issuer from the cache.
    pub(super) fn forget(&self, place: &KeySource) {
        self.known.lock().remove(place);
    }

    /// Returns the issuer for this URL. A provider's discovery document is fetched only once.
    pub(super) async fn at(&self, place: &KeySource, outside: &OutboundRequests) -> Result<Arc<Issuer>, String> {
        if let Some(issuer) = self.known.lock().get(place) {
            return Ok(Arc::clone(issuer));
        }
        let issuer = Arc::new(Issuer { patience: self.patience, ..Issuer::find(place, outside).await? });
        let mut known = self.known.lock();
        if known.len() >= ISSUERS_MAX {
            known.clear();
        }
        Ok(Arc::clone(known.entry(place.clone()).or_insert(issuer)))
    }
}

impl Issuer {
    /// Fetches a provider's discovery document. Does not fetch any keys.
    pub(super) async fn find(place: &KeySource, outside: &OutboundRequests) -> Result<Issuer, String> {
        let peer = outside.trusting(&place.authorities)?;
        let (provider, keys_url) = match place.kind {
            KeySourceKind::Keys => (None, place.url.clone()),
            KeySourceKind::Provider => {
                let (provider, keys_url) = discover(&peer, &place.url).await?;
                (Some(provider), keys_url)
            }
        };
        Ok(Issuer {
            provider,
            peer,
            keys_url,
            patience: RefreshIntervals::default(),
            keys: Mutex::default(),
            asked: tokio::sync::Mutex::default(),
        })
    }

    /// Fails unless this issuer signed the token.
    pub(super) async fn check_signature(&self, token: &SignedToken) -> Result<(), String> {
        let known = self.keys.lock().clone();
        let are_good = known.since.is_some_and(|since| since.elapsed() < self.patience.keys_good_for);
        if are_good && signed_by_one(token, &known.keys) {
            return Ok(());
        }
        let keys = self.newer_keys(&known.keys).await.map_err(|reason| format!("fetching keys {reason}"))?;
        if signed_by_one(token, &keys) { Ok(()) } else { Err("failed to verify id token signature".to_owned()) }
    }

    /// Refreshes the keys, unless a concurrent login already did. Within [`PAUSE`] of the last fetch, returns `known`
    /// again.
    async fn newer_keys(&self, known: &Arc<Vec<Key>>) -> Result<Arc<Vec<Key>>, String> {
        let mut asked = self.asked.lock().await;
        let present = Arc::clone(&self.keys.lock().keys);
        if !Arc::ptr_eq(&present, known) {
            return Ok(present);
        }
        if let Some(asked) = &*asked
            && asked.at.elapsed() < self.patience.pause
        {
            return asked.failure.clone().map_or(Ok(present), Err);
        }
        let answer = fetch_keys(&self.peer, &self.keys_url).await;
        *asked = Some(LastFetch { at: Instant::now(), failure: answer.as_ref().err().cloned() });
        let keys = Arc::new(answer?);
        *self.keys.lock() = Keys { keys: Arc::clone(&keys), since: Some(Instant::now()) };
        Ok(keys)
    }

    /// Checks that the keys can be fetched.
    pub(super) async fn check_keys(&self) -> Result<(), String> {
        fetch_keys(&self.peer, &self.keys_url).await.map(|_| ()).map_err(|reason| format!("fetching keys {reason}"))
    }
}

impl Provider {
    /// The allowed signature algorithms, unless the auth method configures them.
    pub(super) fn algorithms(&self) -> Vec<String> {
        if self.algorithms.is_empty() { vec![DEFAULT_ALGORITHM.to_owned()] } else { self.algorithms.clone() }
    }
}

fn signed_by_one(token: &SignedToken, keys: &[Key]) -> bool {
    keys.iter().any(|key| (token.key.is_empty() || key.is_called(&token.key)) && key.signed(token))
}

async fn fetch_keys(peer: &Peer, url: &str) -> Result<Vec<Key>, String> {
    let answer = peer.get(url).await.map_err(|reason| format!("oidc: get keys failed {reason}"))?;
    if answer.status != 200 {
        return Err(format!("oidc: get keys failed: {} {}", answer.status_line, answer.shown()));
    }
    let undecodable = |reason| format!("oidc: failed to decode keys: {reason} {}", answer.shown());
    let document = document(&answer, "jose.JSONWebKeySet").map_err(undecodable)?;
    match document.get("keys") {
        None | Some(Value::Null) => Ok(Vec::new()),
        Some(Value::Array(keys)) => Ok(keys.iter().filter_map(Key::from_jwk).take(KEYS_MAX).collect()),
        Some(other) => {
            let (kind, field) = (kind(other), "JSONWebKeySet.keys of type []jose.JSONWebKey");
            Err(undecodable(format!("json: cannot unmarshal {kind} into Go struct field {field}")))
        }
    }
}

/// Asks a provider for its name and the URL of its keys.
async fn discover(peer: &Peer, issuer: &str) -> Result<(Provider, String), String> {
    let url = format!("{}/.well-known/openid-configuration", issuer.strip_suffix('/').unwrap_or(issuer));
    let answer = peer.get(&url).await?;
    if answer.status != 200 {
        return Err(format!("{}: {}", answer.status_line, answer.shown()));
    }
    let undecodable = |reason| format!("oidc: failed to decode provider discovery object: {reason}");
    let document = document(&answer, "oidc.providerJSON").map_err(undecodable)?;
    let text = |name: &str| document.get(name).and_then(Value::as_str).unwrap_or_default();
    if text("issuer") != issuer {
        let (wanted, got) = (quote(issuer), quote(text("issuer")));
        return Err(format!("oidc: issuer did not match the issuer returned by provider, expected {wanted} got {got}"));
    }
    let announced = document.get("id_token_signing_alg_values_supported").and_then(Value::as_array);
    let announced = announced.into_iter().flatten().filter_map(Value::as_str);
    let algorithms = announced.filter(|name| ALGORITHMS.contains(name)).map(str::to_owned).collect();
    let [authorization_url, token_url, user_info_url, keys_url] =
        ["authorization_endpoint", "token_endpoint", "userinfo_endpoint", "jwks_uri"].map(|name| text(name).to_owned());
    let methods = document.get("token_endpoint_auth_methods_supported").and_then(Value::as_array);
    let takes = |method: &str| methods.is_some_and(|methods| methods.iter().any(|own| own == method));
    let (name, wants_secret_in_body) =
        (issuer.to_owned(), takes("client_secret_post") && !takes("client_secret_basic"));
    Ok((Provider { name, algorithms, authorization_url, token_url, user_info_url, wants_secret_in_body }, keys_url))
}

fn document(answer: &HttpResponse, go_type: &str) -> Result<Map<String, Value>, String> {
    object(&answer.body, go_type).map_err(|reason| {
        let media_type = answer.content_type.split(';').next().unwrap_or_default().trim();
        if media_type.eq_ignore_ascii_case("application/json") {
            format!("got Content-Type = application/json, but could not unmarshal as JSON: {reason}")
        } else {
            format!("expected Content-Type = application/json, got {}: {reason}", quote(&answer.content_type))
        }
    })
}
