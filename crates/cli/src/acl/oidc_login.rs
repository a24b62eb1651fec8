//! `login -type=oidc`: sends the user's browser to the provider, and waits for it on a local port.
//!
//! Invariants: only a request with this login's state ends the wait, and the page shows no text of a request.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::process::{Command, Stdio};
use std::time::Duration;

use go::flags::{Flag, Kind};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use url::Url;

use crate::client::Request;
use crate::text::printable;
use crate::{CommandError, Invocation};

pub(super) const FLAGS: &[Flag] = &[Flag::new(
    "oidc-callback-listen-addr",
    Kind::Text,
    "With -type=oidc, where to wait for the browser. The auth method must allow http://<this>/oidc/callback.",
)
.or("localhost:8550")];

const PATH: &str = "/oidc/callback";
/// The servers give a login as long.
const WAIT_MAX: Duration = Duration::from_secs(600);
const CONNECTIONS_MAX: usize = 32;
const FAILED: &str = "Error logging in";

type Params = BTreeMap<String, String>;

fn params(query: &str) -> Params {
    url::form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

/// Lets the user log in. Returns the request that gets the token.
pub(super) fn callback(invocation: &mut Invocation<'_>) -> Result<Request, CommandError> {
    let parsed = &invocation.parsed;
    let (method, address) = (parsed.text("method").to_owned(), parsed.text("oidc-callback-listen-addr").to_owned());
    let nonce = uuid::Uuid::new_v4().to_string();
    let begin = json!({
        "AuthMethod": method, "RedirectURI": format!("http://{address}{PATH}"), "ClientNonce": nonce, "Meta": parsed.map("meta"),
    });
    let listener = invocation.block_on(async |_| TcpListener::bind(&address).await)?;
    let listener = listener.map_err(|error| format!("{FAILED}: listen on {address}: {}", go::reason(&error)))?;
    let post = |path, body: &Value| Request::post(path).json(body).map_err(|failure| format!("{FAILED}: {failure}"));
    let answer: Value = invocation.ask_json(post("/v1/acl/oidc/auth-url", &begin)?, FAILED)?;
    let url = answer["AuthURL"].as_str().and_then(|url| Url::parse(url).ok());
    let url = url
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or(format!("{FAILED}: the agent has sent no web address"))?;
    let state = params(url.query().unwrap_or_default()).remove("state").unwrap_or_default();

    invocation.io.say(format_args!("Log in with your browser. If it does not open, go to:\n\n    {url}\n"));
    let mut browser = invocation.io.environment.get("BROWSER").map_or_else(platform::programs::browser, Command::new);
    // Without a browser on this machine, the user opens the address.
    let _ = browser.arg(url.as_str()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();

    let returned = invocation.block_on(async |_| tokio::time::timeout(WAIT_MAX, wait(listener, &state)).await)?;
    let mut returned = returned.map_err(|_| format!("{FAILED}: the browser has not come back in time"))?;
    let Some(code) = returned.remove("code") else {
        let reason = ["error", "error_description"].map(|name| returned.remove(name).unwrap_or_default()).join(" ");
        return Err(format!("{FAILED}: the provider says: {}", printable(reason.trim().as_bytes())).into());
    };
    Ok(post(
        "/v1/acl/oidc/callback",
        &json!({ "AuthMethod": method, "State": state, "Code": code, "ClientNonce": nonce }),
    )?)
}

/// The parameters that the browser brings back. Browsers also open connections that they never use.
async fn wait(listener: TcpListener, state: &str) -> Params {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Ok((stream, _)) = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                connections.spawn(answer(stream, state.to_owned()));
            }
            Some(done) = connections.join_next() => if let Ok(Some(params)) = done {
                return params;
            },
            else => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn answer(stream: TcpStream, state: String) -> Option<Params> {
    let (found, mut result) = mpsc::channel(1);
    let service = service_fn(|request: http::Request<_>| {
        let params = params(request.uri().query().unwrap_or_default());
        let is_ours =
            request.uri().path() == PATH && params.get("state") == Some(&state) && found.try_send(params).is_ok();
        let text = if is_ours {
            "Close this page, and return to the terminal.\n"
        } else {
            "This is not the login that is waiting.\n"
        };
        let mut response = http::Response::new(text.to_owned());
        *response.status_mut() = if is_ours { http::StatusCode::OK } else { http::StatusCode::NOT_FOUND };
        response
            .headers_mut()
            .insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("text/plain; charset=utf-8"));
        std::future::ready(Ok::<_, Infallible>(response))
    });
    // The login goes on even if the browser has not got its page.
    let _ = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await;
    result.try_recv().ok()
}
