//! Sends the requests of a bearer token to AWS. They come from a client that is not authenticated yet.
//!
//! Invariants: a request goes to the method's endpoint, or over HTTPS to STS or IAM itself. The client chooses neither
//! path nor query, and can ask only for its identity, a role or a user.

use std::time::Duration;

use discover::aws::SignedRequest;
use discover::aws::login::SERVER_ID;
use go::{Case as _, quote};
use net::http_client::{Scheme, Url};

use super::Method;
use crate::tokens::auth_method::outside::{HttpResponse, Peer};

/// The `x-amz-` headers that belong to a signature. Others can change what a request does.
const SIGNATURE_HEADERS: [&str; 7] =
    ["algorithm", "content-sha256", "credential", "date", "security-token", "signature", "signedheaders"];
/// Our HTTP client decides about these.
const CONNECTION_HEADERS: [&str; 6] =
    ["connection", "content-length", "expect", "host", "transfer-encoding", "upgrade"];
/// The pause before the first retry. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// With more retries, the login's RPC call would time out first.
const RETRIES_MAX: i64 = 5;

#[derive(Debug, Clone, Copy)]
pub(super) enum Api {
    Sts,
    Iam,
}

/// A request that has passed all checks.
pub(super) struct Relay {
    pub request: SignedRequest,
    url: String,
    /// The `Host` header that was signed.
    host: String,
}

impl Relay {
    pub(super) fn check(method: &Method, api: Api, request: SignedRequest) -> Result<Relay, String> {
        let (service, endpoint) = match api {
            Api::Sts => ("sts", &method.sts_endpoint),
            Api::Iam => ("iam", &method.iam_endpoint),
        };
        let signed = Url::parse(&request.url).map_err(|error| format!("invalid token: {error}"))?;
        if request.url.contains('?') {
            return Err("invalid token: URL query parameters are not allowed".to_owned());
        }
        let url = match endpoint.trim_end_matches('/') {
            "" if is_at_aws(service, &signed) => format!("https://{}/", signed.host_name()),
            "" => return Err(format!("invalid {} hostname: {}", service.upper_case(), quote(signed.host_name()))),
            endpoint => format!("{endpoint}/"),
        };
        check_action(api, &request.body)?;
        let is_allowed = |name: &str| {
            name.strip_prefix("x-amz-").is_none_or(|rest| SIGNATURE_HEADERS.contains(&rest))
                || method.allowed_headers.iter().any(|allowed| allowed.eq_ignore_ascii_case(name))
        };
        if let Some(name) = request.headers.keys().find(|name| !is_allowed(name)) {
            return Err(format!("invalid request header: {}", name.escape_debug()));
        }
        if !method.server_id.is_empty() {
            check_server_id(&request, &method.server_id)?;
        }
        Ok(Relay { request, url, host: signed.host().to_owned() })
    }

    /// Returns the XML of a successful answer.
    pub(super) async fn send(&self, peer: &Peer, retries: i64) -> Result<String, String> {
        let headers = self.request.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let mut headers: Vec<_> = headers.filter(|(name, _)| !CONNECTION_HEADERS.contains(name)).collect();
        headers.push(("host", &self.host));
        let attempt = || peer.ask("POST", &self.url, &headers, self.request.body.clone().into());
        let mut answer = attempt().await;
        for retry in 0..retries.min(RETRIES_MAX) {
            if !matches!(answer, Err(_) | Ok(HttpResponse { status: 429 | 500.., .. })) {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE * (1 << retry)).await;
            answer = attempt().await;
        }
        let answer = answer.map_err(|error| format!("error making request: {error}"))?;
        match (answer.content_type.split(';').next(), answer.status) {
            (Some("text/xml"), 200) => Ok(String::from_utf8_lossy(&answer.body).into_owned()),
            (Some("text/xml"), status) => Err(format!("received error code {status}: {}", answer.shown())),
            _ => Err(format!("response body is invalid: {} without XML", answer.status_line)),
        }
    }
}

/// Whether a URL is a public endpoint of the service. Customers of AWS control many other names below `amazonaws.com`,
/// such as those of S3 buckets.
fn is_at_aws(service: &str, url: &Url) -> bool {
    let is_word = |word: &&str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    let is_region = |label: &str| match label.split('-').collect::<Vec<_>>().as_slice() {
        ["us", "gov"] => true,
        [words @ .., number] => words.len() >= 2 && words.iter().all(is_word) && number.parse::<u8>().is_ok(),
        [] => false,
    };
    let first = match url.host_name().split('.').collect::<Vec<_>>()[..] {
        [first, "amazonaws", "com"] => first,
        [first, region, "amazonaws", "com"] | [first, region, "amazonaws", "com", "cn"] if is_region(region) => first,
        _ => return false,
    };
    matches!(url.scheme, Scheme::Https) && first.strip_suffix("-fips").unwrap_or(first) == service
}

fn check_action(api: Api, body: &str) -> Result<(), String> {
    let fields = body.split(['&', ';']).map(|field| field.split_once('=').unwrap_or((field, "")));
    let mut fields: Vec<_> = fields.filter(|(name, _)| *name != "Version").collect();
    fields.sort_unstable();
    match (api, &fields[..]) {
        (Api::Sts, [("Action", "GetCallerIdentity")])
        | (Api::Iam, [("Action", "GetRole"), ("RoleName", _)] | [("Action", "GetUser"), ("UserName", _)]) => Ok(()),
        (Api::Sts, _) => Err("iam_request_body error: only GetCallerIdentity is allowed".to_owned()),
        (Api::Iam, _) => Err("iam_request_headers error: only GetRole and GetUser are allowed".to_owned()),
    }
}

/// The header must be covered by the signature, or it could have been added to a token for another cluster.
fn check_server_id(request: &SignedRequest, expected: &str) -> Result<(), String> {
    let given = request.header(SERVER_ID)?;
    if given != expected {
        return Err(format!("expected {} but got {}", quote(expected), quote(given)));
    }
    let parts: Vec<_> = request.header("Authorization")?.split([',', ' ']).filter(|part| !part.is_empty()).collect();
    let signed = match parts[..] {
        [_algorithm, _credential, headers, _signature] => headers.strip_prefix("SignedHeaders=").unwrap_or_default(),
        _ => "",
    };
    if signed.split(';').any(|name| name.eq_ignore_ascii_case(SERVER_ID)) {
        Ok(())
    } else {
        Err("header wasn't signed".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::{Url, is_at_aws};

    /// Only compares names; nothing is sent.
    #[test]
    fn only_endpoints_of_the_service_count_as_aws() {
        for (url, expected) in [
            ("https://sts.amazonaws.com/", true),
            ("https://sts-fips.us-gov-west-1.amazonaws.com", true),
            ("https://sts.cn-north-1.amazonaws.com.cn/", true),
            ("http://sts.amazonaws.com/", false),
            ("https://iam.amazonaws.com/", false),
            ("https://sts.s3.amazonaws.com/", false),
            ("https://sts.s3-us-west-2.amazonaws.com/", false),
            ("https://sts.amazonaws.com.example/", false),
            ("https://sts.amazonaws.com@example/", false),
        ] {
            assert_eq!(is_at_aws("sts", &Url::parse(url).unwrap()), expected, "{url}");
        }
    }
}
