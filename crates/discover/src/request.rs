//! Requests to the APIs of providers.
//!
//! Invariants: responses are bounded in size and time, and a request that may succeed later is retried a few times.
//! Metadata services are contacted directly, never through a proxy.

use std::time::Duration;

use bytes::Bytes;
use net::http_client::{Client, Proxies, Redirects, Request};
use net::tls::Settings;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use crate::Variables;

/// The timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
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

type Headers<'a> = &'a [(&'a str, &'a str)];

pub(crate) struct ProviderClient<'a> {
    api: Client,
    metadata: Client,
    variables: Variables<'a>,
}

impl<'a> ProviderClient<'a> {
    pub(crate) fn new(variables: Variables<'a>) -> Self {
        let api = client(Settings::default());
        ProviderClient { api, metadata: Client::plain(Some(METADATA_WAIT)), variables }
    }

    /// The same with other TLS settings for the API.
    pub(crate) fn with_tls(&self, settings: Settings) -> Self {
        ProviderClient { api: client(settings), metadata: self.metadata.clone(), variables: self.variables }
    }

    /// An environment variable, unless it is unset or empty.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        (self.variables)(name).filter(|value| !value.is_empty())
    }

    /// Sends a request to the provider's API.
    pub(crate) async fn ask(
        &self,
        method: &str,
        url: &str,
        headers: Headers<'_>,
        body: String,
    ) -> Result<Vec<u8>, String> {
        let mut pauses = PAUSES.iter();
        loop {
            match send(&self.api, method, url, headers, body.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(RequestError { text, is_final }) => match pauses.next() {
                    Some(pause) if !is_final => tokio::time::sleep(*pause).await,
                    _ => return Err(text),
                },
            }
        }
    }

    /// Like `ask`, and decodes the JSON response.
    pub(crate) async fn json<T: DeserializeOwned>(&self, url: &str, headers: Headers<'_>) -> Result<T, String> {
        decode(url, &self.ask("GET", url, headers, String::new()).await?)
    }

    /// Sends a request to the machine's metadata service.
    pub(crate) async fn metadata(&self, method: &str, url: &str, headers: Headers<'_>) -> Result<String, String> {
        let answer = send(&self.metadata, method, url, headers, String::new()).await;
        let answer = answer.map_err(|refusal| format!("no credentials; metadata service error: {}", refusal.text))?;
        String::from_utf8(answer).map_err(|_| format!("{url}: the response is not UTF-8"))
    }
}

fn client(settings: Settings) -> Client {
    let (tls, timeout) = (Some(settings.when_needed()), Some(REQUEST_TIMEOUT));
    Client { tls, redirects: Redirects::Off, timeout, proxies: Proxies::of_environment() }
}

/// Decodes a JSON response. Errors omit the body, since it may contain a token.
pub(crate) fn decode<T: DeserializeOwned>(url: &str, answer: &[u8]) -> Result<T, String> {
    serde_json::from_slice(answer)
        .map_err(|error| format!("{url}: unexpected response at line {}, column {}", error.line(), error.column()))
}

/// Percent-encodes a value for a path, query or form.
pub(crate) fn encoded(text: &str) -> String {
    const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, PLAIN).to_string()
}

struct RequestError {
    text: String,
    /// Whether the same request would be refused again.
    is_final: bool,
}

async fn send(
    client: &Client,
    method: &str,
    url: &str,
    headers: Headers<'_>,
    body: String,
) -> Result<Vec<u8>, RequestError> {
    let later = |text: String| RequestError { text, is_final: false };
    let wrong = |error: net::http_client::HttpError| RequestError { text: error.to_string(), is_final: true };
    let mut request = Request::parse(method, url).map_err(wrong)?;
    for (name, value) in headers {
        request.header(name, value).map_err(wrong)?;
    }
    request.body = Bytes::from(body);
    let mut response = client.send(request).await.map_err(|error| later(error.to_string()))?;
    let answer = response.read_to_end(ANSWER_BYTES_MAX).await.map_err(|error| later(error.to_string()))?;
    if response.status.is_success() {
        return Ok(answer);
    }
    let shown: String = String::from_utf8_lossy(&answer).chars().take(SHOWN_CHARS_MAX).collect();
    let is_final = !(response.status.is_server_error() || response.status.as_u16() == 429);
    Err(RequestError { text: format!("{url}: {}: {}", response.status_line(), shown.trim()), is_final })
}
