//! Requests to Vault, and the token that they carry.
//!
//! Invariants: responses are limited in size and time. The token goes only to the configured address, and to the one
//! that it redirects to. Errors quote nothing of a response but Vault's own error messages.

use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use ca::{Error, settings};
use http::StatusCode;
use net::http_client::{Client, HttpError, Request, Url};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::client::{self, process_variable};
use super::login::Login;
use crate::features::ca::CaSettings;

const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The pause after a failed renewal of the token.
const RENEWAL_RETRY: Duration = Duration::from_secs(5);

/// A secrets engine or another prefix of paths.
pub(super) struct Mount {
    pub namespace: String,
    pub path: String,
}

/// The lifetime of a token.
#[derive(Clone, Copy)]
pub(super) struct Lease {
    /// Zero if the token does not expire.
    ttl: Duration,
    is_renewable: bool,
}

impl Lease {
    fn new(object: &Value, ttl: &str) -> Self {
        Lease { ttl: Duration::from_secs(object[ttl].as_u64().unwrap_or(0)), is_renewable: object["renewable"] == true }
    }
}

pub(super) struct Session {
    client: Client,
    address: String,
    namespace: String,
    login: Option<Login>,
    /// Replaced by each login.
    token: Mutex<Secret>,
}

struct Response {
    /// Method and path, for errors.
    request: String,
    status: StatusCode,
    body: Vec<u8>,
}

impl Session {
    pub(super) fn new(settings: &settings::Vault, local: &CaSettings) -> Result<Self, Error> {
        client::check_address(&settings.address, local)?;
        Ok(Session {
            client: client::client(settings, &process_variable)?,
            address: settings.address.trim_end_matches('/').to_owned(),
            namespace: client::namespace(settings, &process_variable),
            login: settings.auth_method.as_ref().map(|method| Login::new(method, local)).transpose()?,
            token: Mutex::new(settings.token.clone()),
        })
    }

    /// An empty namespace stands for that of the session.
    pub(super) fn mount(&self, namespace: &str, path: &str) -> Mount {
        let namespace = if namespace.is_empty() { &self.namespace } else { namespace };
        Mount { namespace: namespace.to_owned(), path: path.trim_matches('/').to_owned() }
    }

    /// Logs in, or checks the configured token.
    pub(super) async fn authenticate(&self) -> Result<Lease, Error> {
        let auth = self.mount("", "auth");
        let Some(login) = &self.login else {
            return Ok(Lease::new(&self.send("GET", &auth, "token/lookup-self", None).await?.json()?["data"], "ttl"));
        };
        let response = self.send("PUT", &auth, &login.path, Some(&login.body().await?)).await?.json()?;
        *self.token.lock() = Secret::new(super::text(&response["auth"], "client_token")?);
        Ok(Lease::new(&response["auth"], "lease_duration"))
    }

    /// Renews the token whenever half of its lifetime has passed. A token from a login that cannot be renewed is
    /// replaced when Vault refuses it.
    pub(super) async fn keep_token_valid(self: Arc<Self>, first: Lease) {
        let (mut lease, mut pause) = (first, first.ttl / 2);
        while lease.is_renewable && !first.ttl.is_zero() {
            tokio::time::sleep(pause).await;
            let renewed = self.request("PUT", &self.mount("", "auth"), "token/renew-self", Some(&json!({}))).await;
            let renewed = match renewed.and_then(Response::json) {
                Ok(response) => Ok(Lease::new(&response["auth"], "lease_duration")),
                // The token has probably reached its maximum lifetime.
                Err(_) if self.login.is_some() => self.authenticate().await,
                Err(error) => Err(error),
            };
            match renewed {
                Ok(renewed) => {
                    lease = renewed;
                    pause = lease.ttl.max(Duration::from_secs(1)) / 2;
                }
                Err(error) => {
                    tracing::error!(target: "agent.connect.ca.vault", %error, "failed to renew the Vault token");
                    pause = RENEWAL_RETRY;
                }
            }
        }
    }

    /// Reads PEM text. `None` if the mount does not exist.
    pub(super) async fn read(&self, mount: &Mount, path: &str) -> Result<Option<String>, Error> {
        let response = self.request("GET", mount, path, None).await?;
        match response.status {
            StatusCode::NOT_FOUND => Ok(None),
            // Some versions answer so for a mount without an issuer.
            StatusCode::BAD_REQUEST if response.errors().contains("no default issuer") => Ok(Some(String::new())),
            _ => Ok(Some(String::from_utf8_lossy(&response.success()?).into_owned())),
        }
    }

    /// Returns the `data` of the response.
    pub(super) async fn write(&self, mount: &Mount, path: &str, body: &Value) -> Result<Value, Error> {
        let method = if mount.path == "sys/mounts" { "POST" } else { "PUT" };
        Ok(self.request(method, mount, path, Some(body)).await?.json()?["data"].clone())
    }

    pub(super) async fn delete(&self, mount: &Mount, path: &str) -> Result<(), Error> {
        self.request("DELETE", mount, path, None).await?.success().map(drop)
    }

    /// Sends a request. If Vault refuses a token from a login, logs in again and repeats the request once.
    async fn request(&self, method: &str, mount: &Mount, path: &str, body: Option<&Value>) -> Result<Response, Error> {
        let response = self.send(method, mount, path, body).await?;
        if response.status != StatusCode::FORBIDDEN || self.login.is_none() {
            return Ok(response);
        }
        // A valid token lacks a permission, and so would a new one.
        if !self.send("GET", &self.mount("", "auth"), "token/lookup-self", None).await?.status.is_success() {
            self.authenticate().await?;
        }
        self.send(method, mount, path, body).await
    }

    async fn send(&self, method: &str, mount: &Mount, path: &str, body: Option<&Value>) -> Result<Response, Error> {
        let failed = |error: HttpError| Error::new(format!("request to Vault failed: {error}"));
        let path = format!("/v1/{}/{path}", mount.path);
        let socket = self.address.strip_prefix(client::SOCKET);
        let base = if socket.is_some() { "http://localhost" } else { &self.address };
        let mut request = Request::parse(method, &format!("{base}{path}")).map_err(failed)?;
        if let Some(socket) = socket {
            request.url = Url::over_unix(socket, &path);
        }
        let token = self.token.lock().clone();
        let headers =
            [("X-Vault-Request", "true"), ("X-Vault-Token", token.expose()), ("X-Vault-Namespace", &mount.namespace)];
        for (name, value) in headers.into_iter().filter(|(_, value)| !value.is_empty()) {
            request.header(name, value).map_err(failed)?;
        }
        request.body = body.map(Value::to_string).unwrap_or_default().into();
        let mut response = Box::pin(self.client.send(request)).await.map_err(failed)?;
        let body = response.read_to_end(RESPONSE_BYTES_MAX).await.map_err(failed)?;
        Ok(Response { request: format!("{method} {path}"), status: response.status, body })
    }
}

impl Response {
    fn success(self) -> Result<Vec<u8>, Error> {
        if self.status.is_success() {
            return Ok(self.body);
        }
        Err(Error::new(format!("Vault answered {} with {}: {:.300}", self.request, self.status, self.errors())))
    }

    fn json(self) -> Result<Value, Error> {
        match &self.success()?[..] {
            [] => Ok(Value::Null),
            body => serde_json::from_slice(body).map_err(|_| Error::new("the response from Vault is not JSON")),
        }
    }

    fn errors(&self) -> String {
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let errors = body["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
        errors.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
    }
}
