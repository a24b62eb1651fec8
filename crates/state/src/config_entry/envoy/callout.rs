//! The arguments of the extensions that call another service: `builtin/ext-authz` and `builtin/otel-access-logging`.

use std::collections::BTreeMap;

use go::quote;
use serde::Deserialize;
use wire::duration::GoDuration;

use super::Faults;
use crate::catalog::CompoundName;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Callout {
    proxy_type: String,
    listener_type: String,
    config: Config,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    grpc_service: Option<Service>,
    http_service: Option<Service>,
    status_on_error: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Service {
    target: Option<Target>,
    authorization_request: AuthorizationRequest,
    /// All its fields are lists of header names.
    authorization_response: BTreeMap<String, Vec<Matcher>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AuthorizationRequest {
    allowed_headers: Vec<Matcher>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Matcher {
    contains: String,
    exact: String,
    prefix: String,
    safe_regex: String,
    suffix: String,
}

/// A service of the mesh, or an address.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Target {
    pub service: CompoundName,
    #[serde(rename = "URI")]
    pub uri: String,
    pub timeout: String,
}

impl Callout {
    pub(super) fn check_authorization(&self, faults: &mut Faults) {
        self.check_placement(faults);
        let Config { grpc_service, http_service, status_on_error } = &self.config;
        match (grpc_service, http_service) {
            (Some(service), None) => service.check("GrpcService", faults),
            (None, Some(service)) => service.check("HttpService", faults),
            _ => faults.add("exactly one of GrpcService or HttpService must be set"),
        }
        if let Some(status) = status_on_error.filter(|status| !is_envoy_status(*status)) {
            faults
                .add(format!("failed to validate Config.StatusOnError:status code {status} is not supported by Envoy"));
        }
    }

    pub(super) fn check_logging(&self, faults: &mut Faults) {
        self.check_placement(faults);
        match &self.config.grpc_service {
            Some(service) => service.check("GrpcService", faults),
            None => faults.add("missing GrpcService"),
        }
    }

    fn check_placement(&self, faults: &mut Faults) {
        faults.require_sidecar(&self.proxy_type);
        if !matches!(&*self.listener_type, "" | "inbound" | "outbound") {
            let given = quote(&self.listener_type);
            faults.add(format!("unexpected ListenerType {given}, supported values are \"inbound\" or \"outbound\""));
        }
    }
}

/// The values of Envoy's `StatusCode`.
fn is_envoy_status(status: i64) -> bool {
    matches!(status, 0 | 100 | 200..=208 | 226 | 300..=305 | 307 | 308)
        || matches!(status, 400..=417 | 421..=424 | 426 | 428 | 429 | 431 | 500..=508 | 510 | 511)
}

impl Service {
    fn check(&self, field: &str, outer: &mut Faults) {
        let mut faults = Faults::default();
        match &self.target {
            Some(target) => target.check(&mut faults),
            None => faults.add(format!("{field}.Target must be set")),
        }
        check_matchers("AuthorizationRequest.AllowedHeaders", &self.authorization_request.allowed_headers, &mut faults);
        for (name, matchers) in &self.authorization_response {
            check_matchers(&format!("AuthorizationResponse.{name}"), matchers, &mut faults);
        }
        outer.nest(&format!("failed to validate Config.{field}"), &faults);
    }
}

fn check_matchers(field: &str, matchers: &[Matcher], outer: &mut Faults) {
    let mut faults = Faults::default();
    for (at, Matcher { contains, exact, prefix, safe_regex, suffix }) in matchers.iter().enumerate() {
        if [contains, exact, prefix, safe_regex, suffix].iter().filter(|text| !text.is_empty()).count() != 1 {
            faults.add(format!(
                "validation failed for matcher at index {at}: exactly one of Contains, Exact, Prefix, SafeRegex or \
                 Suffix must be set"
            ));
        }
    }
    outer.nest(&format!("validation failed for {field}"), &faults);
}

impl Target {
    /// An address must be local, because the connection to it is not encrypted.
    fn check(&self, faults: &mut Faults) {
        if self.uri.is_empty() == self.service.name.is_empty() {
            faults.add("exactly one of Target.Service or Target.URI must be set");
        }
        let (uri, address) = (quote(&self.uri), self.uri.split_once("://").map_or(&*self.uri, |(_, rest)| rest));
        match address.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()) {
            None if self.uri.is_empty() => {}
            None => faults.add(format!("invalid format for Target.URI {uri}: expected host:port")),
            Some(("" | "localhost" | "127.0.0.1" | "::1" | "[::1]", _)) => {}
            Some(_) => faults
                .add(format!("invalid host for Target.URI {uri}: expected \"localhost\", \"127.0.0.1\", or \"::1\"")),
        }
        duration("Target.Timeout", &self.timeout, faults);
    }
}

/// `None` if the text is empty or invalid.
pub(super) fn duration(field: &str, text: &str, faults: &mut Faults) -> Option<GoDuration> {
    let parsed = GoDuration::parse(Some(text).filter(|text| !text.is_empty())?);
    parsed.map_err(|error| faults.add(format!("failed to parse {field} {} as a duration: {error}", quote(text)))).ok()
}
