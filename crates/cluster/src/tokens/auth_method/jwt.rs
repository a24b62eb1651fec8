//! Auth methods of type `jwt`: JSON web tokens verified with configured keys or an issuer's published keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use go::quote;
use serde::Deserialize;
use serde_json::{Map, Value};
use state::acl::AuthMethod;
use wire::duration::GoDuration;

use super::claims::{self, Registered, Rules, check_of_provider};
use super::identity::{Claims, Fields, Identity};
use super::issuer::{Issuer, Issuers, KeySource, KeySourceKind};
use super::key::Key;
use super::outside::OutboundRequests;
use super::signed::{SignedToken, object};

/// The signature algorithms that a configuration may allow.
const ALGORITHMS: [&str; 9] = ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512"];

/// The configuration as written by the user.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename = "Config!")]
struct RawConfig {
    #[serde(rename = "JWTSupportedAlgs")]
    algorithms: Vec<String>,
    #[serde(rename = "BoundAudiences")]
    audiences: Vec<String>,
    #[serde(rename = "ClaimMappings")]
    claim_mappings: BTreeMap<String, String>,
    #[serde(rename = "ListClaimMappings")]
    list_claim_mappings: BTreeMap<String, String>,
    #[serde(rename = "OIDCDiscoveryURL")]
    discovery_url: String,
    #[serde(rename = "OIDCDiscoveryCACert")]
    discovery_ca_cert: String,
    #[serde(rename = "JWKSURL")]
    jwks_url: String,
    #[serde(rename = "JWKSCACert")]
    jwks_ca_cert: String,
    #[serde(rename = "JWTValidationPubKeys")]
    keys: Vec<String>,
    #[serde(rename = "BoundIssuer")]
    issuer: String,
    #[serde(rename = "ExpirationLeeway", with = "wire::weak::span")]
    expiration_leeway: GoDuration,
    #[serde(rename = "NotBeforeLeeway", with = "wire::weak::span")]
    not_before_leeway: GoDuration,
    #[serde(rename = "ClockSkewLeeway", with = "wire::weak::span")]
    clock_skew_leeway: GoDuration,
}

/// The parsed configuration.
pub(super) struct Method {
    trust: TrustedKeys,
    /// If empty, every algorithm that the key supports is allowed.
    algorithms: Vec<String>,
    rules: Rules,
    claim_mappings: BTreeMap<String, String>,
    list_claim_mappings: BTreeMap<String, String>,
}

/// The keys that may sign tokens.
enum TrustedKeys {
    Keys(Vec<Key>),
    Issuer(KeySource),
}

impl Method {
    pub(super) fn read(method: &AuthMethod) -> Result<Method, String> {
        let written: RawConfig = super::written(method)?;
        let trust = written.trust()?;
        if let Some(unknown) = written.algorithms.iter().find(|name| !ALGORITHMS.contains(&name.as_str())) {
            return Err(format!("Invalid supported algorithm: {unknown}"));
        }
        check_mappings("ClaimMappings", &written.claim_mappings)?;
        check_mappings("ListClaimMappings", &written.list_claim_mappings)?;
        let rules = Rules {
            issuer: written.issuer,
            audiences: written.audiences,
            expiration_leeway: written.expiration_leeway,
            not_before_leeway: written.not_before_leeway,
            clock_skew_leeway: written.clock_skew_leeway,
        };
        let (claim_mappings, list_claim_mappings) = (written.claim_mappings, written.list_claim_mappings);
        Ok(Method { trust, algorithms: written.algorithms, rules, claim_mappings, list_claim_mappings })
    }

    /// This is not part of reading the configuration: methods restored from an archive may have a weak key beside good
    /// ones, which must keep working.
    pub(super) fn check_key_sizes(&self) -> Result<(), String> {
        let TrustedKeys::Keys(keys) = &self.trust else { return Ok(()) };
        let weak = keys.iter().position(|key| !key.is_strong());
        weak.map_or(Ok(()), |at| Err(bad_key(at, "RSA keys have 2048 to 8192 bits here")))
    }

    /// Refuses weak keys, and issuers that cannot be reached.
    pub(super) async fn check(&self, outside: &OutboundRequests, issuers: &Issuers) -> Result<(), String> {
        let place = match &self.trust {
            TrustedKeys::Issuer(place) => place,
            TrustedKeys::Keys(_) => return self.check_key_sizes(),
        };
        issuers.forget(place);
        let (url, ca) = match place.kind {
            KeySourceKind::Keys => ("JWKSURL", "JWKSCACert"),
            KeySourceKind::Provider => ("OIDCDiscoveryURL", "OIDCDiscoveryCACert"),
        };
        outside.trusting(&place.authorities).map_err(|reason| format!("error checking {ca}: {reason}"))?;
        let asked = async {
            let issuer = Issuer::find(place, outside).await?;
            // Compat: an OIDC provider's keys are not fetched at this point.
            if issuer.provider.is_some() { Ok(()) } else { issuer.check_keys().await }
        };
        asked.await.map_err(|reason: String| format!("error checking {url}: {reason}"))
    }

    /// Verifies a token and returns the identity of its bearer.
    pub(super) async fn verify(
        &self,
        outside: &OutboundRequests,
        issuers: &Issuers,
        bearer: &str,
        now: Duration,
    ) -> Result<Identity, String> {
        if bearer.is_empty() {
            return Err("missing jwt".to_owned());
        }
        let claims = match &self.trust {
            TrustedKeys::Keys(keys) => self.signed_by_key(keys, bearer, now)?,
            TrustedKeys::Issuer(place) => {
                let issuer = issuers.at(place, outside).await?;
                match issuer.provider {
                    Some(_) => self.signed_by_provider(&issuer, bearer, now).await?,
                    None => self.signed_by_issuer(&issuer, bearer, now).await?,
                }
            }
        };
        self.identity_of(&claims)
    }

    /// The identity that verified claims describe.
    pub(super) fn identity_of(&self, claims: &Map<String, Value>) -> Result<Identity, String> {
        let values = claims::values(claims, &self.claim_mappings)?;
        let lists = claims::lists(claims, &self.list_claim_mappings)?;
        Ok(self.identity(values, lists))
    }

    pub(super) async fn issuer(&self, outside: &OutboundRequests, issuers: &Issuers) -> Result<Arc<Issuer>, String> {
        match &self.trust {
            TrustedKeys::Issuer(place) => issuers.at(place, outside).await,
            TrustedKeys::Keys(_) => Err("the method names no issuer".to_owned()),
        }
    }

    fn signed_by_key(&self, keys: &[Key], bearer: &str, now: Duration) -> Result<Map<String, Value>, String> {
        let token = SignedToken::parse(bearer).map_err(|reason| format!("error parsing token: {reason}"))?;
        self.check_algorithm(&token).map_err(|reason| format!("error verifying token: {reason}"))?;
        // Compat: unreadable claims give the same error as an invalid signature.
        let unknown = |_| "no known key successfully validated the token signature".to_owned();
        if !keys.iter().any(|key| key.signed(&token)) {
            return Err(unknown(String::new()));
        }
        let claims = object(&token.payload, "jwt.Claims").map_err(unknown)?;
        self.rules.check(&Registered::read(&claims, "Claims").map_err(unknown)?, now)?;
        Ok(claims)
    }

    async fn signed_by_issuer(
        &self,
        issuer: &Issuer,
        bearer: &str,
        now: Duration,
    ) -> Result<Map<String, Value>, String> {
        let unverified = |reason| format!("error verifying token: {reason}");
        let token =
            SignedToken::parse(bearer).map_err(|reason| unverified(format!("oidc: malformed jwt: {reason}")))?;
        self.check_algorithm(&token).map_err(unverified)?;
        issuer.check_signature(&token).await.map_err(unverified)?;
        let unreadable = |reason| format!("failed to unmarshal claims: {reason}");
        let claims = object(&token.payload, "jwt.Claims").map_err(unreadable)?;
        self.rules.check(&Registered::read(&claims, "Claims").map_err(unreadable)?, now)?;
        Ok(claims)
    }

    pub(super) async fn signed_by_provider(
        &self,
        issuer: &Issuer,
        bearer: &str,
        now: Duration,
    ) -> Result<Map<String, Value>, String> {
        let unverified = |reason| format!("error validating signature: {reason}");
        let token =
            SignedToken::parse(bearer).map_err(|reason| unverified(format!("oidc: malformed jwt: {reason}")))?;
        let unreadable = |reason| unverified(format!("oidc: failed to unmarshal claims: {reason}"));
        let claims = object(&token.payload, "oidc.idToken").map_err(unreadable)?;
        let registered = Registered::read(&claims, "idToken").map_err(unreadable)?;
        let Some(provider) = &issuer.provider else { return Err("the issuer is not an OIDC provider".to_owned()) };
        // Claims are checked first, since checking the signature may need a request for keys.
        check_of_provider(&provider.name, &registered, now).map_err(unverified)?;
        let algorithms = if self.algorithms.is_empty() { provider.algorithms() } else { self.algorithms.clone() };
        check_algorithm(&token, &algorithms).map_err(unverified)?;
        let signature = issuer.check_signature(&token).await;
        signature.map_err(|reason| unverified(format!("failed to verify signature: {reason}")))?;
        self.rules.check_audience(&registered)?;
        Ok(claims)
    }

    /// Enforces `JWTSupportedAlgs`. Consul does so only for OIDC providers.
    fn check_algorithm(&self, token: &SignedToken) -> Result<(), String> {
        if self.algorithms.is_empty() { Ok(()) } else { check_algorithm(token, &self.algorithms) }
    }

    /// An identity with these claims. Mapped names without a claim have an empty value.
    pub(super) fn identity(&self, values: BTreeMap<String, String>, lists: BTreeMap<String, Vec<String>>) -> Identity {
        let fill = |name: &String| (format!("value.{name}"), values.get(name).cloned().unwrap_or_default());
        Identity {
            values: self.claim_mappings.values().map(fill).collect(),
            fields: Fields::Claims { value: Claims(values), list: Claims(lists) },
        }
    }
}

impl RawConfig {
    fn trust(&self) -> Result<TrustedKeys, String> {
        let given = [!self.discovery_url.is_empty(), !self.keys.is_empty(), !self.jwks_url.is_empty()];
        if given.iter().filter(|given| **given).count() != 1 {
            let ways = "'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL'";
            return Err(format!("exactly one of {ways} must be set for type \"jwt\""));
        }
        let place = |kind, url: &str, authorities: &str| {
            TrustedKeys::Issuer(KeySource { kind, url: url.to_owned(), authorities: authorities.to_owned() })
        };
        if !self.jwks_ca_cert.is_empty() && self.jwks_url.is_empty() {
            return Err("'JWKSCACert' should not be set unless 'JWKSURL' is set".to_owned());
        }
        if !self.discovery_ca_cert.is_empty() && self.discovery_url.is_empty() {
            return Err("'OIDCDiscoveryCACert' should not be set unless 'OIDCDiscoveryURL' is set".to_owned());
        }
        if !self.jwks_url.is_empty() {
            return Ok(place(KeySourceKind::Keys, &self.jwks_url, &self.jwks_ca_cert));
        }
        if !self.discovery_url.is_empty() {
            return Ok(place(KeySourceKind::Provider, &self.discovery_url, &self.discovery_ca_cert));
        }
        let key = |(at, pem): (usize, &String)| Key::from_pem(pem).map_err(|reason| bad_key(at, reason));
        self.keys.iter().enumerate().map(key).collect::<Result<_, _>>().map(TrustedKeys::Keys)
    }
}

fn bad_key(at: usize, reason: &str) -> String {
    format!("error parsing public key JWTValidationPubKeys[{at}]: {reason}")
}

/// Rejects mappings that give two claims the same name.
fn check_mappings(what: &str, mappings: &BTreeMap<String, String>) -> Result<(), String> {
    let mut names = BTreeSet::new();
    match mappings.values().find(|name| !names.insert(*name)) {
        Some(name) => Err(format!("{what} contains multiple mappings for key {}", quote(name))),
        None => Ok(()),
    }
}

fn check_algorithm(token: &SignedToken, supported: &[String]) -> Result<(), String> {
    if supported.contains(&token.algorithm) {
        return Ok(());
    }
    let (names, got) =
        (supported.iter().map(|name| quote(name)).collect::<Vec<_>>().join(" "), quote(&token.algorithm));
    Err(format!("oidc: id token signed with unsupported algorithm, expected [{names}] got {got}"))
}
