//! Validates the claims of a token whose signature was verified, and extracts those that identify the bearer.
//!
//! Invariants: if a rule needs a claim that is missing or has the wrong type, the rule fails. The time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use go::quote;
use serde_json::{Map, Value};
use wire::duration::GoDuration;
use wire::time::GoTime;

use super::signed::kind;

/// The default lifetime of a token that has no expiry, or no start.
const HALF_OPEN_LEEWAY: GoDuration = GoDuration::from_secs(150);
/// The default tolerance for clock differences.
const SKEW_LEEWAY: GoDuration = GoDuration::from_secs(60);
/// The tolerance for tokens of an OIDC provider, which is not configurable and applies to `nbf` only.
const PROVIDER_LEEWAY: GoDuration = GoDuration::from_secs(300);
const GOOGLE: [&str; 2] = ["https://accounts.google.com", "accounts.google.com"];

/// The registered claims of RFC 7519. Times are Unix seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Registered {
    pub issuer: String,
    pub audiences: Vec<String>,
    pub expires: Option<i64>,
    pub begins: Option<i64>,
    pub issued: Option<i64>,
}

/// Validation rules for the registered claims. A zero leeway selects the default; a negative one disables it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Rules {
    /// If empty, any issuer is accepted.
    pub issuer: String,
    /// The token must be for one of these.
    pub audiences: Vec<String>,
    pub expiration_leeway: GoDuration,
    pub not_before_leeway: GoDuration,
    pub clock_skew_leeway: GoDuration,
}

impl Registered {
    /// `of` is Go's name for the struct, for error messages.
    pub(super) fn read(claims: &Map<String, Value>, of: &str) -> Result<Registered, String> {
        let misfit = |value: &Value, name: &str, wanted: &str| {
            format!("json: cannot unmarshal {} into Go struct field {of}.{name} of type {wanted}", kind(value))
        };
        let text = |name: &str| match claims.get(name) {
            None | Some(Value::Null) => Ok(String::new()),
            Some(Value::String(text)) => Ok(text.clone()),
            Some(other) => Err(misfit(other, name, "string")),
        };
        let time = |name: &str| match claims.get(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::Number(number)) => Ok(Some(whole(number.as_f64().unwrap_or_default()))),
            Some(_) => Err("go-jose/go-jose/jwt: expected number value to unmarshal NumericDate".to_owned()),
        };
        let no_audience = || "go-jose/go-jose/jwt: expected string or array value to unmarshal to Audience".to_owned();
        let audiences = match claims.get("aud") {
            None => Vec::new(),
            Some(Value::String(one)) => vec![one.clone()],
            Some(Value::Array(several)) => several
                .iter()
                .map(|one| one.as_str().map(str::to_owned).ok_or_else(no_audience))
                .collect::<Result<_, _>>()?,
            Some(_) => return Err(no_audience()),
        };
        text("sub")?;
        text("jti")?;
        Ok(Registered {
            issuer: text("iss")?,
            audiences,
            expires: time("exp")?,
            begins: time("nbf")?,
            issued: time("iat")?,
        })
    }
}

impl Rules {
    /// Checks issuer, audience and validity period of a token with a valid signature.
    pub(super) fn check(&self, claims: &Registered, now: Duration) -> Result<(), String> {
        let invalid = |reason: &str| Err(format!("error validating claims: {reason}"));
        let [expires, begins, issued] = [claims.expires, claims.begins, claims.issued].map(Option::unwrap_or_default);
        if [expires, begins, issued] == [0, 0, 0] {
            return Err("no issue time, notbefore, or expiration time encoded in token".to_owned());
        }
        // Without an expiry, a token expires soon after its start. Without a start, it is valid from shortly before its
        // expiry.
        let half_open = |configured| leeway(configured, HALF_OPEN_LEEWAY).0 / GoDuration::from_secs(1).0;
        let expires =
            if expires == 0 { issued.max(begins).saturating_add(half_open(self.expiration_leeway)) } else { expires };
        let begins = match (begins, issued) {
            (0, 0) => expires.saturating_sub(half_open(self.not_before_leeway)),
            (0, issued) => issued,
            (begins, _) => begins,
        };
        if !self.issuer.is_empty() && self.issuer != claims.issuer {
            return invalid("go-jose/go-jose/jwt: validation failed, invalid issuer claim (iss)");
        }
        let (now, skew) = (nanos(now), i128::from(leeway(self.clock_skew_leeway, SKEW_LEEWAY).0));
        if now + skew < moment(begins) {
            return invalid("go-jose/go-jose/jwt: validation failed, token not valid yet (nbf)");
        }
        if now - skew > moment(expires) {
            return invalid("go-jose/go-jose/jwt: validation failed, token is expired (exp)");
        }
        if now + skew < moment(issued) {
            return invalid("go-jose/go-jose/jwt: validation field, token issued in the future (iat)");
        }
        if self.audiences.is_empty() && !claims.audiences.is_empty() {
            return invalid("audience claim found in JWT but no audiences are bound");
        }
        self.check_audience(claims)
    }

    /// Checks the audience. Compat: OIDC provider tokens are only checked if audiences are configured.
    pub(super) fn check_audience(&self, claims: &Registered) -> Result<(), String> {
        if self.audiences.is_empty() || self.audiences.iter().any(|one| claims.audiences.contains(one)) {
            return Ok(());
        }
        Err("error validating claims: aud claim does not match any bound audience".to_owned())
    }
}

/// Checks that the token is from this provider and valid now. It must have an expiry.
pub(super) fn check_of_provider(provider: &str, claims: &Registered, now: Duration) -> Result<(), String> {
    if claims.issuer != provider && [provider, &claims.issuer] != GOOGLE {
        let (wanted, got) = (quote(provider), quote(&claims.issuer));
        return Err(format!("oidc: id token issued by a different provider, expected {wanted} got {got}"));
    }
    let shown = |time: GoTime| time.to_string().replace('T', " ").replace('Z', " +0000 UTC");
    let expiry = claims.expires.map_or(GoTime::ZERO, |seconds| GoTime::from_unix(seconds, 0));
    if claims.expires.is_none_or(|expires| moment(expires) < nanos(now)) {
        return Err(format!("oidc: token is expired (Token Expiry: {})", shown(expiry)));
    }
    if let Some(begins) = claims.begins
        && nanos(now) + i128::from(PROVIDER_LEEWAY.0) < moment(begins)
    {
        let now = GoTime::from_unix(i64::try_from(now.as_secs()).unwrap_or(i64::MAX), now.subsec_nanos());
        let (now, begins) = (shown(now), shown(GoTime::from_unix(begins, 0)));
        return Err(format!("oidc: current time {now} before the nbf (not before) time: {begins}"));
    }
    Ok(())
}

/// The values that binding rules can use. `mappings` map a claim to its name in the rules; missing claims are left out.
pub(super) fn values(
    claims: &Map<String, Value>,
    mappings: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, String> {
    let mut values = BTreeMap::new();
    for (claim, name) in mappings {
        let Some(value) = find(claims, claim) else { continue };
        let text = text(value).ok_or_else(|| {
            let kind = if value.is_array() { "[]interface {}" } else { "map[string]interface {}" };
            format!("error converting claim '{claim}' to string from unknown type {kind}")
        })?;
        values.insert(name.clone(), text);
    }
    Ok(values)
}

/// Like `values`, for list claims. A single value counts as a one-element list; empty values are omitted.
pub(super) fn lists(
    claims: &Map<String, Value>,
    mappings: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, Vec<String>>, String> {
    let mut lists = BTreeMap::new();
    for (claim, name) in mappings {
        let items = match find(claims, claim) {
            None => continue,
            Some(Value::Array(items)) => items.as_slice(),
            Some(Value::Object(_)) => {
                return Err(format!("{} list claim could not be converted to string list", quote(claim)));
            }
            Some(one) => std::slice::from_ref(one),
        };
        let mut list = Vec::with_capacity(items.len());
        for item in items {
            let text = text(item).ok_or_else(|| {
                let (item, claim) = (wire::weak::shown(item), quote(claim));
                format!("value {item} in {claim} list claim could not be parsed as string")
            })?;
            list.push(text);
        }
        list.retain(|text| !text.is_empty());
        lists.insert(name.clone(), list);
    }
    Ok(lists)
}

/// A claim by its name, or by a JSON pointer, which begins with a slash.
fn find<'c>(claims: &'c Map<String, Value>, name: &str) -> Option<&'c Value> {
    let found = match name.strip_prefix('/') {
        None => claims.get(name),
        Some(path) => {
            let (first, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
            claims.get(&first.replace("~1", "/").replace("~0", "~"))?.pointer(rest)
        }
    };
    found.filter(|value| !value.is_null())
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        // Compat: truncated to an integer.
        Value::Number(number) => number.as_f64().map(|number| whole(number).to_string()),
        _ => None,
    }
}

/// Compat: out-of-range numbers become the minimum value, so a token with a huge expiry counts as expired.
#[allow(clippy::cast_possible_truncation, clippy::cast_precision_loss, reason = "checked, and meant")]
fn whole(number: f64) -> i64 {
    if number >= i64::MIN as f64 && number < i64::MAX as f64 { number as i64 } else { i64::MIN }
}

fn leeway(configured: GoDuration, default: GoDuration) -> GoDuration {
    match configured.0 {
        0 => default,
        nanos => GoDuration(nanos.max(0)),
    }
}

fn moment(seconds: i64) -> i128 {
    i128::from(seconds) * i128::from(GoDuration::from_secs(1).0)
}

fn nanos(now: Duration) -> i128 {
    i128::try_from(now.as_nanos()).unwrap_or(i128::MAX)
}
