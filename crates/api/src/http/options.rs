//! The parameters that many routes share: blocking, consistency, caching, datacenter, token.

use std::time::Duration;

use cluster::{CacheControl, Leeway};
use http::StatusCode;
use server::{ReadMode, ReadOptions};
use state::Index;
use wire::duration::GoDuration;

use super::facts::{Datacenter, Tenancy};
use super::{Failure, Request};
use crate::Api;

/// The read options of one request.
#[derive(Debug, Clone)]
pub struct Options {
    pub read: ReadOptions,
    /// `?cached`, with the `Cache-Control` directives.
    pub cached: Option<Box<CacheControl>>,
}

impl Options {
    #[must_use]
    pub fn leeway<'a>(&'a self, req: &'a Request) -> Leeway<'a> {
        let cache = self.cached.as_deref();
        let filter = cache.and_then(|_| req.filled("filter")).unwrap_or_default();
        Leeway { cache, filter, has_no_mode: self.read.mode == ReadMode::Default && !req.has("leader") }
    }
}

/// Parses the common read options, reporting errors in the same order as Consul. The read itself validates the
/// datacenter.
pub fn read_options(api: &Api, req: &Request) -> Result<Options, Failure> {
    let cache_control = cache_control(req)?;
    let (mode, cached, max_stale) = consistency(api, req)?;
    let (index, wait) = wait(req)?;
    let read = ReadOptions::blocking_within(api.settings.patience, index, wait, mode, &mut rand::rng());
    Ok(Options { read: ReadOptions { max_stale, ..read }, cached: cached.then(|| Box::new(cache_control)) })
}

/// The datacenter that a request names, also on a route that ignores it.
#[must_use]
pub fn asked_datacenter(req: &Request) -> Option<&str> {
    req.filled("datacenter").or_else(|| req.filled("dc"))
}

/// The request's target datacenter, unless it is the local one.
#[must_use]
pub fn elsewhere<'r>(api: &Api, req: &'r Request) -> Option<&'r str> {
    let asked = asked_datacenter(req)?;
    let is_here = match req.facts.datacenter {
        Datacenter::Asked => false,
        Datacenter::Ignored => true,
        Datacenter::AskedForReads => req.method != http::Method::GET,
    };
    (asked != api.settings.datacenter && !is_here).then_some(asked)
}

/// `?wait` and `?index`.
fn wait(req: &Request) -> Result<(Index, Option<Duration>), Failure> {
    let wait = match req.wait() {
        None => None,
        Some(text) => {
            let wait = GoDuration::parse(text).map_err(|_| Failure::bad_request("Invalid wait time"))?;
            Some(Duration::from_nanos(u64::try_from(wait.0).unwrap_or(0)))
        }
    };
    let index = match req.filled("index") {
        None => 0,
        Some(text) => go::parse_decimal(text).map_err(|_| Failure::bad_request("Invalid index"))?,
    };
    Ok((Index(index), wait))
}

/// Returns the read mode, whether `?cached` is set, and `?max_stale` or `discovery_max_stale`.
fn consistency(api: &Api, req: &Request) -> Result<(ReadMode, bool, Option<Duration>), Failure> {
    let (mut stale, consistent) = (req.has("stale"), req.has("consistent"));
    let cached = req.has("cached") && api.settings.use_cache;
    let mut defaults = !(stale || consistent || cached || req.has("leader"));
    let mut max_stale = None;
    if let Some(text) = req.filled("max_stale") {
        let limit =
            GoDuration::parse(text).map_err(|_| Failure::bad_request(format!("Invalid max_stale value {text:?}")))?;
        if limit.0 > 0 {
            max_stale = Some(Duration::from_nanos(limit.0.unsigned_abs()));
            stale = true;
            defaults = false;
        }
    }
    if defaults && req.facts.is_discovery && !api.settings.discovery_max_stale.is_zero() {
        max_stale = Some(api.settings.discovery_max_stale);
        stale = true;
    }
    if stale && consistent {
        return Err(Failure::bad_request("Cannot specify ?stale with ?consistent, conflicting semantics."));
    }
    if cached && consistent {
        return Err(Failure::bad_request("Cannot specify ?cached with ?consistent, conflicting semantics."));
    }
    let mode = match (stale, consistent) {
        (true, _) => ReadMode::Stale,
        (_, true) => ReadMode::Consistent,
        _ => ReadMode::Default,
    };
    Ok((mode, cached, max_stale))
}

fn cache_control(req: &Request) -> Result<CacheControl, Failure> {
    let mut control = CacheControl::default();
    let Some(text) = req.header("cache-control") else { return Ok(control) };
    let seconds = |text: &str| {
        let seconds: i64 = text.parse().map_err(|_| Failure::bad_request("Invalid Cache-Control header."))?;
        Ok::<_, Failure>(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
    };
    for directive in text.to_ascii_lowercase().split(',').map(str::trim) {
        if directive == "must-revalidate" {
            control.must_revalidate = true;
        } else if let Some(age) = directive.strip_prefix("max-age=") {
            let age = seconds(age)?;
            control.must_revalidate |= age.is_zero();
            control.max_age = Some(age);
        } else if let Some(limit) = directive.strip_prefix("stale-if-error=") {
            control.stale_if_error = Some(seconds(limit)?);
        }
    }
    Ok(control)
}

/// The token of a request: `?token=`, then `X-Consul-Token`, then a bearer token.
#[must_use]
pub fn token(req: &Request) -> &str {
    if let Some(token) = req.filled("token") {
        return token;
    }
    if let Some(token) = req.header("x-consul-token").filter(|token| !token.is_empty()) {
        return token;
    }
    let bearer = req.header("authorization").and_then(|value| value.trim().split_once(char::is_whitespace));
    match bearer {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
        _ => "",
    }
}

/// Rejects namespaces and partitions, which are Enterprise features.
pub(super) fn tenancy(req: &Request) -> Result<(), Failure> {
    let names = ["x-consul-namespace", "x-consul-partition"];
    // Fast path: most requests have neither parameters nor tenancy headers.
    if !req.has_params() && names.into_iter().all(|name| req.header(name).is_none()) {
        return Ok(());
    }
    if req.facts.tenancy == Tenancy::Ignored {
        return Ok(());
    }
    let has_namespace = req.facts.tenancy == Tenancy::Refused;
    let refuse = |what: &str, name: &str, kind: &str| {
        Err(Failure::new(
            StatusCode::BAD_REQUEST,
            format!("Invalid {what}: \"{name}\" - {kind} are a Consul Enterprise feature"),
        ))
    };
    if has_namespace && req.filled("ns").is_some() {
        return refuse("query parameter", "ns", "Namespaces");
    }
    if has_namespace && req.header("x-consul-namespace").is_some_and(|value| !value.is_empty()) {
        return refuse("header", "X-Consul-Namespace", "Namespaces");
    }
    if req.filled("partition").is_some() {
        return refuse("query parameter", "partition", "Partitions");
    }
    if req.header("x-consul-partition").is_some_and(|value| !value.is_empty()) {
        return refuse("header", "X-Consul-Partition", "Partitions");
    }
    Ok(())
}
