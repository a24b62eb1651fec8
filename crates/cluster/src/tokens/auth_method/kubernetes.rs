//! Auth methods of type `kubernetes`: the tokens of service accounts, verified by their cluster.

use std::collections::BTreeMap;

use acl::Secret;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use go::quote;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use state::acl::AuthMethod;
use wire::json::{Mode, Options};

use super::identity::{Fields, Identity, ServiceAccount};
use super::outside::{HttpResponse, OutboundRequests, Peer};
use super::signed::SignedToken;

/// The service account annotation that overrides the service name.
const SERVICE_NAME: &str = "consul.hashicorp.com/service-name";

/// The configuration as written by the user. It has secrets, so it does not implement `Debug`.
#[derive(Default, Deserialize)]
#[serde(default, rename = "Config!")]
struct RawConfig {
    #[serde(rename = "Host")]
    host: String,
    #[serde(rename = "CACert")]
    ca_cert: String,
    #[serde(rename = "ServiceAccountJWT")]
    service_account_jwt: String,
}

/// The parsed configuration.
pub(super) struct Method {
    /// The API's base URL, without a trailing slash.
    base: String,
    authorities: String,
    /// Our credentials for the API.
    authorization: Secret,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TokenReview {
    kind: String,
    status: TokenReviewStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TokenReviewStatus {
    authenticated: bool,
    user: UserInfo,
    error: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct UserInfo {
    username: String,
    uid: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Account {
    metadata: ObjectMeta,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ObjectMeta {
    annotations: BTreeMap<String, String>,
}

/// An error response of the API.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    kind: String,
    message: String,
}

impl Method {
    pub(super) fn read(method: &AuthMethod) -> Result<Method, String> {
        let written: RawConfig = super::written(method)?;
        let required = |name: &str| Err(format!("Config.{name} is required"));
        if written.host.is_empty() {
            return required("Host");
        }
        if written.ca_cert.is_empty() {
            return required("CACert");
        }
        net::tls::check_certificates(&written.ca_cert)
            .map_err(|reason| format!("error parsing kubernetes ca cert: {reason}"))?;
        if written.service_account_jwt.is_empty() {
            return required("ServiceAccountJWT");
        }
        SignedToken::parse(&written.service_account_jwt)
            .map_err(|reason| format!("Config.ServiceAccountJWT is not a valid JWT: {reason}"))?;
        Ok(Method {
            base: base(&written.host)?,
            authorities: written.ca_cert,
            authorization: Secret::new(format!("Bearer {}", written.service_account_jwt)),
        })
    }

    /// Verifies a token and returns the identity of its bearer.
    #[inline(never)]
    pub(super) fn verify<'a>(
        &'a self,
        outside: &'a OutboundRequests,
        bearer: &'a str,
    ) -> BoxFuture<'a, Result<Identity, String>> {
        Box::pin(async move {
            SignedToken::parse(bearer).map_err(|reason| format!("failed to parse and validate JWT: {reason}"))?;
            let peer = outside.trusting(&self.authorities)?;
            let user = self.review(&peer, bearer).await?;
            let parts: Vec<&str> = user.username.split(':').collect();
            let [system, service_account, namespace, name] = parts[..] else {
                return Err("lookup failed: unexpected username format".to_owned());
            };
            if (system, service_account) != ("system", "serviceaccount") {
                return Err("lookup failed: username returned is not a service account".to_owned());
            }
            let account = self.account(&peer, namespace, name).await;
            let account = account.map_err(|reason| format!("annotation lookup failed: {reason}"))?;
            let name = account.metadata.annotations.get(SERVICE_NAME).map_or(name, String::as_str);
            Ok(identity(namespace, name, &user.uid))
        })
    }

    /// Asks the cluster to verify the token.
    async fn review(&self, peer: &Peer, bearer: &str) -> Result<UserInfo, String> {
        let review = json!({
            "kind": "TokenReview",
            "apiVersion": "authentication.k8s.io/v1",
            "metadata": { "creationTimestamp": null },
            "spec": { "token": bearer },
            "status": { "user": {} },
        });
        let path = "/apis/authentication.k8s.io/v1/tokenreviews";
        let asked = "post tokenreviews.authentication.k8s.io";
        let review: TokenReview = self.ask(peer, "POST", path, review.to_string().into(), asked).await?;
        if !review.status.error.is_empty() {
            return Err(format!("lookup failed: {}", review.status.error));
        }
        let is_review = review.kind.is_empty() || review.kind == "TokenReview";
        if !is_review || !review.status.authenticated {
            return Err("lookup failed: service account jwt not valid".to_owned());
        }
        Ok(review.status.user)
    }

    async fn account(&self, peer: &Peer, namespace: &str, name: &str) -> Result<Account, String> {
        check_segment("resource name", name)?;
        check_segment("namespace", namespace)?;
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}");
        self.ask(peer, "GET", &path, Bytes::new(), &format!("get serviceaccounts {name}")).await
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        peer: &Peer,
        method: &str,
        path: &str,
        body: Bytes,
        asked: &str,
    ) -> Result<T, String> {
        let json = "application/json";
        let mut headers = vec![("Accept", json), ("Authorization", self.authorization.expose())];
        if !body.is_empty() {
            headers.push(("Content-Type", json));
        }
        let answer = peer.ask(method, &format!("{}{path}", self.base), &headers, body).await?;
        if !(200..300).contains(&answer.status) {
            return Err(refusal(&answer, asked));
        }
        read(&answer).map_err(|reason| format!("couldn't get version/kind; json parse error: {reason}"))
    }
}

/// The identity of a service account.
pub(super) fn identity(namespace: &str, name: &str, uid: &str) -> Identity {
    let values = [("namespace", namespace), ("name", name), ("uid", uid)];
    let values = values.map(|(field, value)| (format!("serviceaccount.{field}"), value.to_owned()));
    let account = ServiceAccount { namespace: namespace.to_owned(), name: name.to_owned(), uid: uid.to_owned() };
    Identity { values: values.into(), fields: Fields::ServiceAccount(account) }
}

/// The API's address from `host`, `host:port` or a URL.
fn base(host: &str) -> Result<String, String> {
    let url = if host.contains("://") { host.to_owned() } else { format!("https://{host}") };
    let parsed = net::http_client::Url::parse(&url).map_err(|error| error.to_string())?;
    let is_http = matches!(parsed.scheme, net::http_client::Scheme::Http | net::http_client::Scheme::Https);
    if !is_http || url.contains(['?', '#']) {
        return Err(format!("host must be a URL or a host:port pair: {}", quote(host)));
    }
    Ok(url.trim_end_matches('/').to_owned())
}

/// Refuses a name that would change the path of an API request.
fn check_segment(what: &str, text: &str) -> Result<(), String> {
    let fits = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    match text {
        "" => Err(format!("{what} may not be empty")),
        "." | ".." => Err(format!("invalid {what} {}: [may not be '{text}']", quote(text))),
        _ => match text.chars().find(|c| !fits(c)) {
            Some(c) => Err(format!("invalid {what} {}: [may not contain '{c}']", quote(text))),
            None => Ok(()),
        },
    }
}

/// The API's error message, if it sent one.
fn refusal(answer: &HttpResponse, asked: &str) -> String {
    if let Ok(Status { kind, message }) = read(answer)
        && kind == "Status"
        && !message.is_empty()
    {
        return message;
    }
    match answer.status {
        401 => format!("the server has asked for the client to provide credentials ({asked})"),
        404 => format!("the server could not find the requested resource ({asked})"),
        500.. => format!("an error on the server (\"unknown\") has prevented the request from succeeding ({asked})"),
        _ => format!("unknown ({asked})"),
    }
}

fn read<T: DeserializeOwned>(answer: &HttpResponse) -> Result<T, String> {
    let options = Options { mode: Mode::Unmarshal, ..Options::LENIENT };
    wire::json::from_slice(&answer.body, options).map_err(|error| error.to_string())
}
