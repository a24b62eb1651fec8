//! Requests to the APIs of providers.
//!
//! Invariants: responses are bounded in size and time, and a request that may succeed later is retried a few times.
//! Metadata services are contacted directly, never through a proxy.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use net::http_client::{Client, HttpError, Proxies, Redirects, Request};
use net::tls::Settings;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::Variables;

/// The timeout for one request.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Metadata services respond fast. Outside of a cloud, a connection to their address is not refused but times out.
const METADATA_WAIT: Duration = Duration::from_secs(3);
/// The largest response, which holds one page of a list.
const ANSWER_BYTES_MAX: usize = 32 << 20;
/// Maximum number of pages read per list.
pub(crate) const PAGES_MAX: usize = 100;
/// The delays between retries when an API is overloaded.
const PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];
/// How much of an error response is shown.
const SHOWN_CHARS_MAX: usize = 300;
pub(crate) const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");

type Headers<'a> = &'a [(&'a str, &'a str)];

#[derive(Clone)]
pub(crate) struct ProviderClient<'a> {
    pub api: Client,
    pub metadata: Client,
    variables: Variables<'a>,
}

impl<'a> ProviderClient<'a> {
    pub(crate) fn new(variables: Variables<'a>) -> Self {
        let tls = Some(Settings::default().when_needed());
        let metadata = Client { tls: tls.clone(), ..Client::plain(Some(METADATA_WAIT)) };
        let (timeout, proxies) = (Some(REQUEST_TIMEOUT), Proxies::from_variables(variables));
        ProviderClient { api: Client { tls, redirects: Redirects::DEFAULT, timeout, proxies }, metadata, variables }
    }

    /// An environment variable, unless it is unset or empty.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        (self.variables)(name).filter(|value| !value.is_empty())
    }

    /// A path below the user's home directory.
    pub(crate) fn in_home(&self, path: &str) -> Option<PathBuf> {
        Some(Path::new(&self.variable("HOME")?).join(path))
    }

    /// Sends a request to the provider's API.
    pub(crate) async fn ask(
        &self,
        method: &str,
        url: &str,
        headers: Headers<'_>,
        body: String,
    ) -> Result<Vec<u8>, String> {
        let may_pass = |error: &RequestError| error.is_overload() || matches!(error.kind, Failure::NoResponse);
        let answer = send_until(&self.api, &request(method, url, headers, body)?, may_pass).await;
        answer.map_err(|error| error.text)
    }

    /// Like `ask`, and decodes the JSON response.
    pub(crate) async fn json<T: DeserializeOwned>(&self, url: &str, headers: Headers<'_>) -> Result<T, String> {
        decode(url, &self.ask("GET", url, headers, String::new()).await?)
    }

    /// Posts a form to an OAuth 2 endpoint, and returns the access token.
    pub(crate) async fn oauth(&self, url: &str, fields: &[(&str, &str)]) -> Result<String, String> {
        access_token(url, &self.ask("POST", url, &[FORM], form(fields)).await?)
    }

    /// Sends a request to the machine's metadata service. Silence is not retried: most machines have no such service.
    pub(crate) async fn metadata(
        &self,
        method: &str,
        url: &str,
        headers: Headers<'_>,
        body: String,
    ) -> Result<String, RequestError> {
        let request = request(method, url, headers, body);
        let request = request.map_err(|text| RequestError { text, kind: Failure::Malformed })?;
        let answer = send_until(&self.metadata, &request, RequestError::is_overload).await;
        let answer = answer.map_err(|error| RequestError {
            text: format!("no credentials; metadata service error: {}", error.text),
            ..error
        })?;
        let text = format!("{url}: the response is not UTF-8");
        String::from_utf8(answer).map_err(|_| RequestError { text, kind: Failure::Malformed })
    }
}

/// The result of a list that has more than [`PAGES_MAX`] pages. A few addresses are enough to join.
pub(crate) fn cut_short<T>(found: Vec<T>) -> Result<Vec<T>, String> {
    if found.is_empty() {
        return Err(format!("the list has more than {PAGES_MAX} pages, and nothing on these matches"));
    }
    tracing::warn!(target: "agent", "Cloud auto-join has read only the first {PAGES_MAX} pages of a list");
    Ok(found)
}

/// Decodes a JSON response. Errors omit the body, since it may contain a token.
pub(crate) fn decode<T: DeserializeOwned>(url: &str, answer: &[u8]) -> Result<T, String> {
    serde_json::from_slice(answer)
        .map_err(|error| format!("{url}: unexpected response at line {}, column {}", error.line(), error.column()))
}

/// The token in the response of an OAuth 2 endpoint, or of a service that spells it in camel case.
pub(crate) fn access_token(source: &str, answer: &[u8]) -> Result<String, String> {
    #[derive(Deserialize)]
    struct Token {
        #[serde(default, alias = "accessToken")]
        access_token: String,
    }
    let Token { access_token } = decode(source, answer)?;
    if access_token.is_empty() { Err(format!("{source}: the response has no access token")) } else { Ok(access_token) }
}

/// Percent-encodes a value for a path, query or form.
pub(crate) fn encoded(text: &str) -> String {
    const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, PLAIN).to_string()
}

/// A form or query with those fields that have a value.
pub(crate) fn form(fields: &[(&str, &str)]) -> String {
    let given = fields.iter().filter(|(_, value)| !value.is_empty());
    given.map(|(name, value)| format!("{name}={}", encoded(value))).collect::<Vec<_>>().join("&")
}

pub(crate) struct RequestError {
    pub text: String,
    pub kind: Failure,
}

pub(crate) enum Failure {
    Malformed,
    NoResponse,
    Refused {
        status: u16,
        /// The header `WWW-Authenticate`.
        challenge: String,
    },
}

impl RequestError {
    fn is_overload(&self) -> bool {
        matches!(self.kind, Failure::Refused { status: 429 | 500.., .. })
    }
}

impl From<RequestError> for String {
    fn from(error: RequestError) -> String {
        error.text
    }
}

fn request(method: &str, url: &str, headers: Headers<'_>, body: String) -> Result<Request, String> {
    let mut request = Request::parse(method, url).map_err(|error| error.to_string())?;
    for (name, value) in headers {
        request.header(name, value).map_err(|error| error.to_string())?;
    }
    request.body = Bytes::from(body);
    Ok(request)
}

async fn send_until(
    client: &Client,
    request: &Request,
    may_pass: fn(&RequestError) -> bool,
) -> Result<Vec<u8>, RequestError> {
    for pause in PAUSES {
        match send(client, request).await {
            Err(error) if may_pass(&error) => tokio::time::sleep(pause).await,
            answer => return answer,
        }
    }
    send(client, request).await
}

async fn send(client: &Client, request: &Request) -> Result<Vec<u8>, RequestError> {
    let silent = |error: HttpError| RequestError { text: error.to_string(), kind: Failure::NoResponse };
    let mut response = Box::pin(client.send(request.clone())).await.map_err(silent)?;
    let answer = response.read_to_end(ANSWER_BYTES_MAX).await.map_err(silent)?;
    if response.status.is_success() {
        return Ok(answer);
    }
    let shown: String = String::from_utf8_lossy(&answer).chars().take(SHOWN_CHARS_MAX).collect();
    let challenge = response.headers.get("www-authenticate").and_then(|value| value.to_str().ok());
    Err(RequestError {
        text: format!("{}: {}: {}", request.url, response.status_line(), shown.trim()),
        kind: Failure::Refused { status: response.status.as_u16(), challenge: challenge.unwrap_or_default().into() },
    })
}
