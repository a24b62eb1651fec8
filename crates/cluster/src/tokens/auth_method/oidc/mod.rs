//! Auth methods of type `oidc`: the authorization code flow of OpenID Connect, with PKCE.
//!
//! Invariants: the browser is sent back only to an allowed URI. An ID token counts only if it is for this client and
//! this login.
//!
//! Not here: verifying the ID token's signature and mapping its claims, which `jwt` does.

pub(crate) mod flow;

use std::time::Duration;

use acl::Secret;
use serde::Deserialize;
use serde_json::{Map, Value};
use state::acl::AuthMethod;
use url::{Host, Url, form_urlencoded};

use self::flow::Flow;
use super::identity::Identity;
use super::issuer::{Issuer, Issuers, Provider};
use super::jwt;
use super::outside::OutboundRequests;
use super::signed::object;

/// The settings that `jwt` does not have. The Go client sends them without a value for both types.
pub const OIDC_KEYS: [&str; 10] = [
    "AllowedRedirectURIs",
    "OIDCACRValues",
    "OIDCClientAssertion",
    "OIDCClientID",
    "OIDCClientSecret",
    "OIDCClientUsePKCE",
    "OIDCLogoutURL",
    "OIDCPostLogoutRedirectURIs",
    "OIDCScopes",
    "VerboseOIDCLogging",
];

#[derive(Default, Deserialize)]
#[serde(default, rename = "Config!")]
struct RawConfig {
    #[serde(rename = "AllowedRedirectURIs")]
    redirect_uris: Vec<String>,
    #[serde(rename = "OIDCACRValues")]
    acr_values: Vec<String>,
    #[serde(rename = "OIDCClientID")]
    client_id: String,
    #[serde(rename = "OIDCClientSecret")]
    client_secret: String,
    #[serde(rename = "OIDCClientUsePKCE")]
    uses_pkce: Option<bool>,
    #[serde(rename = "OIDCScopes")]
    scopes: Vec<String>,
    #[serde(rename = "VerboseOIDCLogging")]
    logs_claims: bool,
}

pub(super) struct Method {
    pub tokens: jwt::Method,
    config: RawConfig,
}

fn is_set(value: &Value) -> bool {
    !(value.is_null() || *value == "" || *value == false || value.as_array().is_some_and(Vec::is_empty))
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// Parses a URL that a browser is sent to.
fn web_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

impl Method {
    pub(super) fn read(method: &AuthMethod) -> Result<Method, String> {
        let is_one_of = |names: &[&str], key: &str| names.iter().any(|name| name.eq_ignore_ascii_case(key));
        let settings = method.config.clone().unwrap_or_default().into_iter();
        let (own, shared): (Map<_, _>, Map<_, _>) = settings.partition(|(key, _)| is_one_of(&OIDC_KEYS, key));
        let unbuilt = ["OIDCClientAssertion", "OIDCLogoutURL", "OIDCPostLogoutRedirectURIs"];
        let for_jwt = ["JWKSURL", "JWKSCACert", "JWTValidationPubKeys", "BoundIssuer"];
        for (key, _) in own.iter().chain(&shared).filter(|(_, value)| is_set(value)) {
            if is_one_of(&unbuilt, key) {
                return Err(format!("'{key}' is not supported yet"));
            } else if is_one_of(&for_jwt, key) {
                return Err(format!("'{key}' must not be set for type \"oidc\""));
            }
        }
        if !shared.iter().any(|(key, value)| is_one_of(&["OIDCDiscoveryURL"], key) && is_set(value)) {
            return Err("'OIDCDiscoveryURL' must be set for type \"oidc\"".to_owned());
        }
        let with = |config| AuthMethod { config: Some(config), ..AuthMethod::default() };
        let own = own.into_iter().filter(|(key, value)| !is_one_of(&unbuilt, key) && !value.is_null());
        let config: RawConfig = super::written(&with(own.collect()))?;
        config.check()?;
        Ok(Method { tokens: jwt::Method::read(&with(shared))?, config })
    }

    /// Also checks that the provider offers this flow.
    pub(super) async fn check(&self, outside: &OutboundRequests, issuers: &Issuers) -> Result<(), String> {
        self.tokens.check(outside, issuers).await?;
        let issuer = self.tokens.issuer(outside, issuers).await?;
        let Provider { authorization_url, token_url, .. } = provider(&issuer)?;
        let is_complete = web_url(authorization_url).and(web_url(token_url)).is_some();
        is_complete.then_some(()).ok_or_else(|| "the provider has no authorization or token endpoint".to_owned())
    }

    /// A URI must match exactly. Only the port of a loopback address may differ (RFC 8252, 7.3).
    fn allows(&self, uri: &str) -> bool {
        let without_port = |text: &str| {
            let mut url = web_url(text).filter(|url| is_loopback(url) && url.as_str() == text)?;
            url.set_port(None).ok().map(|()| url)
        };
        let asked = without_port(uri);
        self.config
            .redirect_uris
            .iter()
            .any(|allowed| allowed == uri || (asked.is_some() && without_port(allowed) == asked))
    }

    fn require_allowed(&self, flow: &Flow) -> Result<(), String> {
        let uri = flow.redirect_uri();
        self.allows(uri).then_some(()).ok_or_else(|| format!("the redirect URI {uri:?} is not in AllowedRedirectURIs"))
    }

    /// Where the browser has to go.
    pub(super) async fn begin(
        &self,
        outside: &OutboundRequests,
        issuers: &Issuers,
        flow: &Flow,
    ) -> Result<String, String> {
        self.require_allowed(flow)?;
        let issuer = self.tokens.issuer(outside, issuers).await?;
        let mut url =
            web_url(&provider(&issuer)?.authorization_url).ok_or("the provider has no authorization endpoint")?;
        let config = &self.config;
        let scopes = config.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        let scopes = ["openid"].into_iter().chain(scopes).collect::<Vec<_>>().join(" ");
        let mut query = url.query_pairs_mut();
        query.extend_pairs([("response_type", "code"), ("client_id", &config.client_id), ("scope", &scopes)]);
        query.extend_pairs([("redirect_uri", flow.redirect_uri()), ("state", flow.state()), ("nonce", &flow.nonce())]);
        if config.uses_pkce() {
            query.extend_pairs([("code_challenge", &*flow.challenge()), ("code_challenge_method", "S256")]);
        }
        if !config.acr_values.is_empty() {
            query.append_pair("acr_values", &config.acr_values.join(" "));
        }
        drop(query);
        Ok(url.into())
    }

    /// Sends the authorization code to the provider, and returns the user's identity and name from its ID token.
    pub(super) async fn finish(
        &self,
        outside: &OutboundRequests,
        issuers: &Issuers,
        (flow, code): (&Flow, &Secret),
        now: Duration,
    ) -> Result<(Identity, String), String> {
        self.require_allowed(flow)?;
        let issuer = self.tokens.issuer(outside, issuers).await?;
        let tokens = self.exchange(&issuer, flow, code).await?;
        let token = |name| tokens.get(name).and_then(Value::as_str);
        let id_token = token("id_token").ok_or("the provider has sent no ID token")?;
        let mut claims = self.tokens.signed_by_provider(&issuer, id_token, now).await?;
        self.config.check_claims(&claims, &flow.nonce())?;
        if let Some(access_token) = token("access_token") {
            // Compat: many providers have claims only here, but some refuse the request. That does not fail the login.
            match user_info(&issuer, access_token, &claims).await {
                Ok(more) => claims.extend(more),
                Err(error) => tracing::warn!(target: "agent.server.oidc", error, "failed to read the user's claims"),
            }
        }
        if self.config.logs_claims {
            tracing::debug!(target: "agent.server.oidc", claims = %serde_json::Value::Object(claims.clone()), "verified a login");
        }
        Ok((self.tokens.identity_of(&claims)?, subject_of(&claims)))
    }

    async fn exchange(&self, issuer: &Issuer, flow: &Flow, code: &Secret) -> Result<Map<String, Value>, String> {
        let (provider, RawConfig { client_id, client_secret, .. }) = (provider(issuer)?, &self.config);
        let verifier = flow.verifier();
        let mut form =
            vec![("grant_type", "authorization_code"), ("code", code.expose()), ("redirect_uri", flow.redirect_uri())];
        form.extend(self.config.uses_pkce().then_some(("code_verifier", verifier.expose())));
        let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let pair = format!("{}:{}", encoded(client_id), encoded(client_secret));
        let basic = format!("Basic {}", wire::base64::encode(pair.as_bytes()));

        let send = async |is_basic: bool| {
            let mut headers =
                vec![("Content-Type", "application/x-www-form-urlencoded"), ("Accept", "application/json")];
            let mut form = form.clone();
            if is_basic {
                headers.push(("Authorization", &basic));
            } else {
                form.push(("client_id", client_id));
                form.extend((!client_secret.is_empty()).then_some(("client_secret", client_secret.as_str())));
            }
            let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
            let answer = issuer.peer.ask("POST", &provider.token_url, &headers, body.into()).await?;
            Ok::<_, String>((object(&answer.body, "oauth2.Token").unwrap_or_default(), answer))
        };
        // A provider that has both ways expects the one that was registered, and does not tell which one that is.
        let is_basic = !client_secret.is_empty() && !provider.wants_secret_in_body;
        let (mut fields, mut answer) = send(is_basic).await?;
        if is_basic && matches!(answer.status, 400 | 401 | 403) {
            let is_about_code = fields.get("error").is_some_and(|error| error == "invalid_grant");
            let second = send(false).await?;
            if second.1.status == 200 || !is_about_code {
                (fields, answer) = second;
            }
        }
        if answer.status == 200 {
            return Ok(fields);
        }
        let field = |name| fields.get(name).and_then(Value::as_str).unwrap_or_default();
        let (status, error, reason) = (answer.status_line, field("error"), field("error_description"));
        Err(format!("the provider has refused the code: {status}, {error:.100} ({reason:.300})"))
    }
}

impl RawConfig {
    fn uses_pkce(&self) -> bool {
        self.uses_pkce.unwrap_or(true)
    }

    fn check(&self) -> Result<(), String> {
        if self.client_id.is_empty() || self.redirect_uris.is_empty() {
            return Err("'OIDCClientID' and 'AllowedRedirectURIs' must be set for type \"oidc\"".to_owned());
        }
        if self.client_secret.is_empty() && !self.uses_pkce() {
            return Err("without 'OIDCClientSecret', 'OIDCClientUsePKCE' cannot be turned off".to_owned());
        }
        match self.redirect_uris.iter().find(|uri| web_url(uri).is_none()) {
            Some(uri) => Err(format!("{uri:?} in 'AllowedRedirectURIs' is not an HTTP or HTTPS URL")),
            None => Ok(()),
        }
    }

    /// The checks of OpenID Connect Core 3.1.3.7 that a plain JWT does not get.
    fn check_claims(&self, claims: &Map<String, Value>, nonce: &str) -> Result<(), String> {
        let claim = |name| claims.get(name).unwrap_or(&Value::Null);
        let is_ours = |value: &Value| *value == *self.client_id;
        let is_audience = claim("aud").as_array().map_or_else(|| is_ours(claim("aud")), |all| all.iter().any(is_ours));
        if !is_audience || !(claim("azp").is_null() || is_ours(claim("azp"))) {
            return Err("the ID token is for another client".to_owned());
        }
        if claim("nonce") != nonce {
            return Err("the ID token is for another login".to_owned());
        }
        claim("sub")
            .as_str()
            .filter(|subject| !subject.is_empty())
            .map(drop)
            .ok_or_else(|| "the ID token has no subject".to_owned())
    }
}

/// Names a person for the audit log and the history of keys. The provider's `sub` never changes, but few can read it.
fn subject_of(claims: &Map<String, Value>) -> String {
    let claim = |name: &str| claims.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let id = claim("sub").unwrap_or_default();
    let subject = match ["email", "preferred_username", "name"].into_iter().find_map(claim) {
        Some(name) if name != id => format!("{name:.100} ({id:.255})"),
        _ => format!("{id:.255}"),
    };
    subject.replace(char::is_control, "?")
}

fn provider(issuer: &Issuer) -> Result<&Provider, String> {
    issuer.provider.as_ref().ok_or_else(|| "the issuer is not an OIDC provider".to_owned())
}

async fn user_info(
    issuer: &Issuer,
    access_token: &str,
    known: &Map<String, Value>,
) -> Result<Map<String, Value>, String> {
    let url = &provider(issuer)?.user_info_url;
    if url.is_empty() {
        return Ok(Map::new());
    }
    let answer = issuer
        .peer
        .ask("GET", url, &[("Authorization", &format!("Bearer {access_token}"))], Default::default())
        .await?;
    if answer.status != 200 {
        return Err(answer.status_line);
    }
    let claims = object(&answer.body, "oidc.UserInfo")?;
    if claims.get("sub") == known.get("sub") { Ok(claims) } else { Err("they are about another subject".to_owned()) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn a_person_is_named_by_what_the_provider_has() {
        for (claims, expected) in [
            (json!({"sub": "4711", "email": "a@example.com", "name": "A"}), "a@example.com (4711)"),
            (json!({"sub": "4711", "email": "", "preferred_username": "a\nb"}), "a?b (4711)"),
            (json!({"sub": "a", "name": "a"}), "a"),
        ] {
            assert_eq!(super::subject_of(claims.as_object().unwrap()), expected);
        }
    }
}
