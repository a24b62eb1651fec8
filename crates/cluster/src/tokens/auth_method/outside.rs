//! HTTP requests to the services that verify bearers: issuers of tokens, and the API of a Kubernetes cluster.
//!
//! Invariants: redirects are not followed, and responses have size and time limits. Concurrency is limited too, because
//! logins are unauthenticated.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::http_client::{Cause, Client, HttpError, Proxies, Redirects, Request, Scheme};
use net::tls::{self, Settings};
use tokio::sync::Semaphore;

/// The timeout for a response, including its body.
const ANSWER_WAIT: Duration = Duration::from_secs(10);
/// Sets of keys and discovery documents are a few kilobytes.
const ANSWER_BYTES_MAX: usize = 1 << 20;
const REQUESTS_AT_ONCE: usize = 32;
/// How much of an invalid response is quoted in the error.
const SHOWN_CHARS_MAX: usize = 200;

/// Sends requests; clones share the limit of concurrent ones.
#[derive(Clone)]
pub(super) struct OutboundRequests(Arc<Semaphore>);

/// An HTTP client with the CAs to trust for a remote server.
#[derive(Clone)]
pub(super) struct Peer {
    client: Client,
    turns: Arc<Semaphore>,
}

pub(super) struct HttpResponse {
    pub status: u16,
    /// For example, `404 Not Found`.
    pub status_line: String,
    pub content_type: String,
    pub body: Vec<u8>,
}

impl Default for OutboundRequests {
    fn default() -> Self {
        OutboundRequests(Arc::new(Semaphore::new(REQUESTS_AT_ONCE)))
    }
}

impl OutboundRequests {
    /// Creates a client that trusts these CAs, or the system roots if `authorities` is empty.
    pub(super) fn trusting(&self, authorities: &str) -> Result<Peer, String> {
        let tls = if authorities.is_empty() {
            Settings::default().when_needed()
        } else {
            tls::check_certificates(authorities).map_err(|_| "could not parse CA PEM value successfully".to_owned())?;
            Settings { ca_pem: Some(authorities.to_owned()), ..Settings::default() }.when_needed()
        };
        let (timeout, proxies) = (Some(ANSWER_WAIT), Proxies::of_environment());
        let client = Client { tls: Some(tls), redirects: Redirects::Off, timeout, proxies };
        Ok(Peer { client, turns: Arc::clone(&self.0) })
    }
}

impl Peer {
    pub(super) async fn get(&self, url: &str) -> Result<HttpResponse, String> {
        self.ask("GET", url, &[], Bytes::new()).await
    }

    pub(super) async fn ask(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<HttpResponse, String> {
        let mut request = Request::parse(method, url).map_err(|error| error.to_string())?;
        if let Scheme::Unix(_) = request.url.scheme {
            // The URL comes from an operator with ACL permissions, who must not get access to this machine's sockets.
            let cause = Cause::Request("unsupported protocol scheme \"unix\"".to_owned());
            return Err(HttpError { at: Some((method.to_owned(), url.to_owned())), cause }.to_string());
        }
        for (name, value) in headers {
            request.header(name, value).map_err(|error| error.to_string())?;
        }
        request.body = body;
        let _turn = self.turns.acquire().await.map_err(|error| error.to_string())?;
        let mut response = self.client.send(request).await.map_err(|error| error.to_string())?;
        let body = response.read_to_end(ANSWER_BYTES_MAX).await.map_err(|error| error.to_string())?;
        let content_type = response.headers.get("content-type").and_then(|value| value.to_str().ok());
        Ok(HttpResponse {
            status: response.status.as_u16(),
            status_line: response.status_line(),
            content_type: content_type.unwrap_or_default().to_owned(),
            body,
        })
    }
}

impl HttpResponse {
    /// The beginning of the body, for an error message.
    pub(super) fn shown(&self) -> String {
        String::from_utf8_lossy(&self.body).chars().take(SHOWN_CHARS_MAX).collect()
    }
}
