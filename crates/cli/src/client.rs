//! The HTTP client of the command line: finds the agent, adds the token, and interprets responses.
//!
//! Invariants: flags take precedence over the environment, and a token file over a token; errors are worded as by Go's
//! client; tokens and passwords are sent in headers only, and are never printed.
//! Not here: the requests of each command (each concept's `cli.rs`), connecting and TLS (`net`).

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use go::flags::{Flag, Kind, Parsed};
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, HeaderValue, LOCATION, PROXY_AUTHORIZATION};
use http::{Method, StatusCode, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use net::http_client::{Proxies, Proxy, Url};
use net::{dial, tls};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use state::member::{CLI_USER_AGENT, EXCLUDED_HEADER, OWNER_HEADER};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::sync::Mutex;

use crate::Environment;
use crate::credentials::{Secret, is_rereadable, read_token, token, token_file};
use crate::member::owners_token;
use crate::request_path::PATH;
pub use crate::request_path::Path;

/// The flags that say how to reach the agent.
pub const CLIENT: &[Flag] = &[
    Flag::new(
        "http-addr",
        Kind::MaybeText,
        "The `address` of the agent's HTTP API: host and port, optionally behind http:// or https://, or unix:// and a \
         socket path. Environment: CONSUL_HTTP_ADDR; CONSUL_HTTP_SSL=true chooses HTTPS. Otherwise \
         http://127.0.0.1:8500.",
    ),
    Flag::new("token", Kind::MaybeText, "ACL token to send. Environment: CONSUL_HTTP_TOKEN."),
    Flag::new(
        "token-file",
        Kind::MaybeText,
        "File with the ACL token to send; it wins over -token. Environment: CONSUL_HTTP_TOKEN_FILE.",
    ),
    Flag::new("ca-file", Kind::MaybeText, "File with the authorities to trust with TLS. Environment: CONSUL_CACERT."),
    Flag::new(
        "ca-path",
        Kind::MaybeText,
        "Directory with the authorities to trust with TLS. Environment: CONSUL_CAPATH.",
    ),
    Flag::new(
        "client-cert",
        Kind::MaybeText,
        "Certificate to show when the agent verifies its clients. Environment: CONSUL_CLIENT_CERT.",
    ),
    Flag::new("client-key", Kind::MaybeText, "Key of -client-cert. Environment: CONSUL_CLIENT_KEY."),
    Flag::new(
        "tls-server-name",
        Kind::MaybeText,
        "Name to expect in the agent's certificate. Environment: CONSUL_TLS_SERVER_NAME.",
    ),
];

/// The flags that say which servers answer.
pub const SERVER: &[Flag] = &[
    Flag::new("datacenter", Kind::MaybeText, "Datacenter to ask; otherwise the agent's own."),
    Flag::new("stale", Kind::MaybeBool, "Let any server answer a read, which may then be behind the leader."),
];

pub const NAMESPACE: &[Flag] =
    &[Flag::new("namespace", Kind::MaybeText, "Namespace to ask (an Enterprise feature; `default` otherwise).")];

pub const PARTITION: &[Flag] =
    &[Flag::new("partition", Kind::MaybeText, "Admin partition to ask (an Enterprise feature; `default` otherwise).")];

/// The largest response that is buffered in memory; snapshots and logs are streamed instead.
const ANSWER_BYTES_MAX: usize = 1 << 30;

/// The longest error text that is shown.
const ERROR_BYTES_MAX: usize = 1 << 20;

/// How many redirects Go's client follows.
const REDIRECTS_MAX: u32 = 10;

#[derive(Clone, Debug)]
enum Target {
    Tcp(String),
    Unix(PathBuf),
    Within(Connector),
}

/// Opens a connection to the API of this process.
#[derive(Clone)]
pub struct Connector(pub Arc<dyn Fn() -> DuplexStream + Send + Sync>);

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

/// The agent's address, credentials, TLS settings and default parameters.
#[derive(Clone, Debug)]
pub struct Settings {
    target: Target,
    encrypted: bool,
    path_prefix: String,
    token: Option<Secret>,
    token_file: Option<String>,
    basic: Option<Secret>,
    datacenter: String,
    namespace: String,
    partition: String,
    tls: tls::Settings,
    proxies: Proxies,
    /// Warnings about environment variables that are invalid and were ignored.
    pub warnings: Vec<String>,
}

impl Settings {
    /// Settings for plain HTTP to `host:port`. An empty token means none.
    pub fn plain(address: &str, token: &str) -> Settings {
        Settings::to(Target::Tcp(address.to_owned()), token)
    }

    /// Like [`Settings::plain`], for an agent that calls itself.
    pub fn within(connector: Connector, token: &str) -> Settings {
        Settings::to(Target::Within(connector), token)
    }

    fn to(target: Target, token: &str) -> Settings {
        Settings {
            target,
            encrypted: false,
            path_prefix: String::new(),
            token: Some(token).filter(|token| !token.is_empty()).map(|token| Secret(token.to_owned())),
            token_file: None,
            basic: None,
            datacenter: String::new(),
            namespace: String::new(),
            partition: String::new(),
            tls: tls::Settings::default(),
            // Agents use this to call themselves, without a proxy.
            proxies: Proxies::default(),
            warnings: Vec::new(),
        }
    }

    /// Combines flags and environment. The error text follows `Error connecting to Consul agent: `.
    pub fn of(parsed: &Parsed, environment: &Environment) -> Result<Settings, String> {
        let env = |name: &str| environment.get(name).map(String::as_str).filter(|value| !value.is_empty());
        let either = |flag: &str, name: &str| {
            parsed.given(flag).filter(|value| !value.is_empty()).or_else(|| env(name)).unwrap_or_default().to_owned()
        };
        let mut warnings = Vec::new();
        let mut switch = |name: &str| {
            let value = env(name)?;
            let read = go::parse_bool(value);
            if let Err(error) = &read {
                warnings.push(format!("could not parse {name}: error={}", go::quote(&error.to_string())));
            }
            read.ok()
        };
        let mut encrypted = switch("CONSUL_HTTP_SSL").unwrap_or(false);
        // Compat: an unreadable CONSUL_HTTP_SSL_VERIFY would switch verification off in Consul. We warn and keep
        // verifying: a typing mistake must not make a connection unsafe.
        let skip_verify = switch("CONSUL_HTTP_SSL_VERIFY") == Some(false);

        let mut address = either("http-addr", "CONSUL_HTTP_ADDR");
        if address.is_empty() {
            address = "127.0.0.1:8500".to_owned();
        }
        let mut path_prefix = String::new();
        let target = match address.split_once("://") {
            None => Target::Tcp(address),
            Some(("unix", path)) => Target::Unix(PathBuf::from(path)),
            Some((scheme @ ("http" | "https"), rest)) => {
                // An `http://` address does not turn off TLS that the environment asks for.
                encrypted |= scheme == "https";
                let (host, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                if rest.contains('/') {
                    path_prefix = format!("/{prefix}");
                }
                Target::Tcp(host.to_owned())
            }
            Some((scheme, _)) => return Err(format!("Unknown protocol scheme: {scheme}")),
        };
        let path =
            |flag: &str, name: &str| Some(PathBuf::from(either(flag, name))).filter(|p| !p.as_os_str().is_empty());
        let tls = tls::Settings {
            ca_file: path("ca-file", "CONSUL_CACERT"),
            ca_path: path("ca-path", "CONSUL_CAPATH"),
            cert_file: path("client-cert", "CONSUL_CLIENT_CERT"),
            key_file: path("client-key", "CONSUL_CLIENT_KEY"),
            server_name: Some(either("tls-server-name", "CONSUL_TLS_SERVER_NAME")).filter(|name| !name.is_empty()),
            skip_verify,
            ..tls::Settings::default()
        };
        Ok(Settings {
            target,
            encrypted,
            path_prefix,
            token: token(parsed, environment)?,
            token_file: token_file(parsed, environment),
            basic: env("CONSUL_HTTP_AUTH").map(|pair| Secret(pair.to_owned())),
            datacenter: parsed.text("datacenter").to_owned(),
            namespace: either("namespace", "CONSUL_NAMESPACE"),
            partition: either("partition", "CONSUL_PARTITION"),
            tls,
            proxies: Proxies::from_variables(|name| environment.get(name).cloned()),
            warnings,
        })
    }

    /// The proxy between us and the agent, if there is one.
    fn proxy(&self) -> Result<Option<Proxy>, String> {
        let Target::Tcp(host) = &self.target else { return Ok(None) };
        let scheme = if self.encrypted { "https" } else { "http" };
        // An invalid address fails later, when connecting.
        let Ok(url) = Url::parse(&format!("{scheme}://{host}")) else { return Ok(None) };
        self.proxies.choose(&url).map_err(|error| error.to_string())
    }
}

/// A body as it is sent.
pub type RequestBody = UnsyncBoxBody<Bytes, std::io::Error>;

enum Body {
    /// Can be sent again.
    Whole(Bytes),
    Stream(RequestBody),
}

/// A request to the agent.
pub struct Request {
    method: Method,
    path: Path,
    parameters: BTreeMap<&'static str, Vec<String>>,
    content_type: Option<&'static str>,
    body: Body,
    missing_is_fine: bool,
    unwell_is_fine: bool,
    is_for_owner: bool,
}

impl Request {
    fn new(method: Method, path: impl Into<Path>) -> Request {
        let body = Body::Whole(Bytes::new());
        Request {
            method,
            path: path.into(),
            parameters: BTreeMap::new(),
            content_type: None,
            body,
            missing_is_fine: false,
            unwell_is_fine: false,
            is_for_owner: false,
        }
    }

    pub fn get(path: impl Into<Path>) -> Request {
        Request::new(Method::GET, path)
    }

    pub fn put(path: impl Into<Path>) -> Request {
        Request::new(Method::PUT, path)
    }

    pub fn post(path: impl Into<Path>) -> Request {
        Request::new(Method::POST, path)
    }

    pub fn options(path: impl Into<Path>) -> Request {
        Request::new(Method::OPTIONS, path)
    }

    pub fn delete(path: impl Into<Path>) -> Request {
        Request::new(Method::DELETE, path)
    }

    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Request {
        self.parameters.entry(name).or_default().push(value.into());
        self
    }

    /// The parameter, unless its value is empty.
    pub fn with_some(self, name: &'static str, value: &str) -> Request {
        if value.is_empty() { self } else { self.with(name, value) }
    }

    pub fn with_if(self, condition: bool, name: &'static str) -> Request {
        if condition { self.with(name, "") } else { self }
    }

    /// Node metadata as `node-meta=key:value`.
    pub fn with_node_meta(mut self, pairs: &BTreeMap<String, String>) -> Request {
        for (key, value) in pairs {
            self = self.with("node-meta", format!("{key}:{value}"));
        }
        self
    }

    pub fn octets(mut self, body: impl Into<Bytes>) -> Request {
        self.content_type = Some("application/octet-stream");
        self.body = Body::Whole(body.into());
        self
    }

    pub fn json<T: serde::Serialize>(mut self, body: &T) -> Result<Request, Failure> {
        let body = wire::json::to_vec(body).map_err(|error| Failure::Answer(error.to_string()))?;
        self.content_type = Some("application/json");
        self.body = Body::Whole(Bytes::from(body));
        Ok(self)
    }

    pub fn stream(mut self, body: RequestBody) -> Request {
        self.content_type = Some("application/octet-stream");
        self.body = Body::Stream(body);
        self
    }

    /// Accepts 404 as a response.
    pub fn or_missing(mut self) -> Request {
        self.missing_is_fine = true;
        self
    }

    /// If a managed cluster's agent refuses it for lack of a token, it is repeated as the owner of the data directory.
    pub fn or_as_owner(mut self) -> Request {
        self.is_for_owner = true;
        self
    }

    /// Accepts 429 as a response: that is how autopilot reports that the cluster is not healthy.
    pub fn or_unhealthy(mut self) -> Request {
        self.unwell_is_fine = true;
        self
    }
}

/// A response whose body was read completely.
#[derive(Clone, Debug)]
pub struct Answer {
    pub missing: bool,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Answer {
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        wire::json::from_slice(&self.body, wire::json::Options::LENIENT)
            .map_err(|error| Failure::Answer(error.to_string()))
    }

    /// `X-Consul-Index`, 0 when absent.
    pub fn index(&self) -> u64 {
        index(&self.headers)
    }

    /// Whether the agent has left something out for lack of a permission.
    pub fn is_filtered(&self) -> bool {
        self.headers.get("x-consul-results-filtered-by-acls").is_some_and(|value| value == "true")
    }

    /// Whether a conditional write succeeded.
    pub fn says_true(&self) -> bool {
        self.body.windows(4).any(|window| window == b"true")
    }
}

pub fn index(headers: &HeaderMap) -> u64 {
    headers.get("x-consul-index").and_then(|value| value.to_str().ok()).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Why a request failed, with the same text as in Go's client.
#[derive(Clone, Debug)]
pub enum Failure {
    /// There was no response.
    Transport(String),
    /// The agent's certificate was refused.
    Untrusted(String),
    Status {
        code: u16,
        body: String,
        /// The cluster no longer serves the agent's host.
        is_excluded: bool,
    },
    /// The response is invalid.
    Answer(String),
}

impl Failure {
    /// Whether a retry may help: after a network error or a server error.
    pub fn is_passing(&self) -> bool {
        match self {
            Failure::Transport(_) | Failure::Untrusted(_) => true,
            Failure::Status { code, .. } => *code == 500,
            Failure::Answer(_) => false,
        }
    }

    fn transport(cause: impl fmt::Display) -> Self {
        Failure::Transport(cause.to_string())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Transport(text) | Failure::Untrusted(text) | Failure::Answer(text) => f.write_str(text),
            Failure::Status { code, body, .. } => write!(f, "Unexpected response code: {code} ({body})"),
        }
    }
}

impl std::error::Error for Failure {}

type Sender = SendRequest<RequestBody>;
/// A response, its connection, and how errors name the request.
type Exchange = (http::Response<Incoming>, Sender, String);

/// A client for one agent. Cheap to clone; clones share at most one idle connection.
#[derive(Clone, Debug)]
pub struct Client {
    settings: Arc<Settings>,
    tls: Option<tls::ClientConfig>,
    proxy: Option<Proxy>,
    /// An idle connection, which the next request can use.
    idle: Arc<Mutex<Option<Sender>>>,
}

impl Client {
    pub fn new(settings: Settings) -> Result<Client, String> {
        // Read the files even without TLS, so that a wrong path is reported at once.
        let named = settings.tls.ca_file.is_some()
            || settings.tls.ca_path.is_some()
            || settings.tls.cert_file.is_some()
            || settings.tls.key_file.is_some();
        let tls = if settings.encrypted || named {
            Some(settings.tls.load().map_err(|error| tls_refusal(&settings.tls, error))?)
        } else {
            None
        };
        let proxy = settings.proxy()?;
        let tls = tls.filter(|_| settings.encrypted);
        Ok(Client { tls, proxy, settings: Arc::new(settings), idle: Arc::default() })
    }

    /// A client for the same agent with another token, or with none if it is empty.
    pub(crate) fn with_token(&self, token: &str) -> Client {
        let token = (!token.is_empty()).then(|| Secret(token.to_owned()));
        Client { settings: Arc::new(Settings { token, ..Settings::clone(&self.settings) }), ..self.clone() }
    }

    /// A client with the owner's token, if a response names a data directory whose agent has this client's address.
    fn for_owner(&self, response: &HeaderMap) -> Option<Client> {
        let settings = &self.settings;
        let address = match &settings.target {
            // Another program may listen at the other address of that name.
            Target::Tcp(host) => {
                host.strip_prefix("localhost:").map_or(host.clone(), |port| format!("127.0.0.1:{port}"))
            }
            Target::Unix(path) => std::path::absolute(path).ok()?.to_str()?.to_owned(),
            Target::Within(_) => return None,
        };
        let token = Some(Secret(owners_token(response.get(OWNER_HEADER)?, &address)?.expose().to_owned()));

        let is_plain_tcp = !settings.encrypted && matches!(settings.target, Target::Tcp(_));
        let target = if is_plain_tcp { Target::Tcp(address) } else { settings.target.clone() };
        let settings = Arc::new(Settings { target, token, ..Settings::clone(settings) });
        Some(Client { settings, tls: self.tls.clone(), proxy: None, idle: Arc::default() })
    }

    /// A client with the token that is now in the token file. `None` if the file has no other token.
    pub(crate) fn with_renewed_token(&self) -> Option<Client> {
        let file = self.settings.token_file.as_deref().filter(|file| is_rereadable(file))?;
        let Secret(token) = read_token(file).ok()??;
        (!self.token().matches(&token)).then(|| self.with_token(&token))
    }

    /// A client that has read its TLS files again. `None` if it has none, or cannot read them.
    pub(crate) fn with_renewed_certificates(&self) -> Option<Client> {
        let tls = &self.settings.tls;
        let files: Vec<_> = [&tls.ca_file, &tls.ca_path, &tls.cert_file, &tls.key_file].into_iter().flatten().collect();
        if files.is_empty() || !files.into_iter().all(is_rereadable) {
            return None;
        }
        Client::new(Settings::clone(&self.settings)).ok()
    }

    /// The token that requests are sent with; empty if there is none.
    pub(crate) fn token(&self) -> acl::Secret {
        self.settings.token.as_ref().map(|token| acl::Secret::new(&token.0)).unwrap_or_default()
    }

    /// Sends a request and reads the whole response.
    pub async fn ask(&self, request: Request) -> Result<Answer, Failure> {
        let (response, sender, subject) = self.send(request).await?;
        let missing = response.status() == StatusCode::NOT_FOUND;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(|error| broken(&subject, &*error))?;
        *self.idle.lock().await = Some(sender);
        Ok(Answer { missing, headers: head.headers, body: body.to_bytes() })
    }

    /// Sends a request and leaves the body for the caller to read.
    pub async fn open(&self, request: Request) -> Result<(HeaderMap, Incoming), Failure> {
        let (response, _, _) = self.send(request).await?;
        let (head, body) = response.into_parts();
        Ok((head.headers, body))
    }

    /// Sends a request and follows redirects. A status that the request does not accept is an error.
    #[inline(never)]
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Exchange, Failure>> {
        Box::pin(async move {
            let mut path = self.path_and_query(&request);
            let (missing_is_fine, unwell_is_fine) = (request.missing_is_fine, request.unwell_is_fine);
            let mut method = request.method;
            let (mut whole, mut stream) = match request.body {
                Body::Whole(bytes) => (bytes, None),
                Body::Stream(body) => (Bytes::new(), Some(body)),
            };
            let can_repeat = stream.is_none();
            let mut redirects = 0;
            let mut owner: Option<Client> = None;
            loop {
                let scheme = if self.settings.encrypted { "https" } else { "http" };
                let verb = format!("{}{}", &method.as_str()[..1], method.as_str()[1..].to_ascii_lowercase());
                let subject = format!("{verb} {}", go::quote(&format!("{scheme}://{}{path}", self.host())));
                let body = stream
                    .take()
                    .unwrap_or_else(|| Full::new(whole.clone()).map_err(|never| match never {}).boxed_unsync());
                let client = owner.as_ref().unwrap_or(self);
                let built = client.build(method.clone(), &path, request.content_type, body);
                let built = built.map_err(|error| Failure::Transport(format!("{subject}: {error}")))?;
                let exchanged = client.exchange(built).await;
                let (response, sender) = exchanged.map_err(|failure| match failure {
                    Failure::Untrusted(text) => Failure::Untrusted(format!("{subject}: {text}")),
                    other => Failure::Transport(format!("{subject}: {other}")),
                })?;
                let may_be_owner = request.is_for_owner && can_repeat && client.settings.token.is_none();
                if may_be_owner && let Some(client) = self.for_owner(response.headers()) {
                    owner = Some(client);
                    continue;
                }

                let status = response.status();
                let is_fine = status == StatusCode::OK
                    || (missing_is_fine && status == StatusCode::NOT_FOUND)
                    || (unwell_is_fine && status == StatusCode::TOO_MANY_REQUESTS);
                if is_fine {
                    return Ok((response, sender, subject));
                }
                if let Some(elsewhere) = self.elsewhere(&response).filter(|_| can_repeat && redirects < REDIRECTS_MAX) {
                    if !matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
                        (method, whole) = (Method::GET, Bytes::new());
                    }
                    path = elsewhere;
                    redirects += 1;
                    continue;
                }
                let is_excluded = response.headers().contains_key(EXCLUDED_HEADER);
                let body = Limited::new(response.into_body(), ERROR_BYTES_MAX).collect().await;
                let body =
                    body.map(|body| String::from_utf8_lossy(&body.to_bytes()).trim().to_owned()).unwrap_or_default();
                return Err(Failure::Status { code: status.as_u16(), body, is_excluded });
            }
        })
    }

    /// The path that a redirect leads to; `None` if it leads to another host, which would get our token.
    fn elsewhere(&self, response: &http::Response<Incoming>) -> Option<String> {
        if !matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308) {
            return None;
        }
        let location: Uri = response.headers().get(LOCATION)?.to_str().ok()?.parse().ok()?;
        let same = location.authority().is_none_or(|authority| authority.as_str() == self.host());
        let path = location.path_and_query().map(|path| path.as_str().to_owned())?;
        (same && path.starts_with('/')).then_some(path)
    }

    /// One request on the idle connection or a new one.
    async fn exchange(
        &self,
        request: http::Request<RequestBody>,
    ) -> Result<(http::Response<Incoming>, Sender), Failure> {
        let mut idle = self.idle.lock().await.take();
        if let Some(sender) = &mut idle
            && sender.ready().await.is_err()
        {
            idle = None;
        }
        let mut sender = match idle {
            Some(sender) => sender,
            None => self.connect().await?,
        };
        match sender.try_send_request(request).await {
            Ok(response) => Ok((response, sender)),
            Err(mut failed) => match failed.take_message() {
                // The agent had closed the idle connection, so the request was not sent.
                Some(request) => {
                    sender = self.connect().await?;
                    let response = sender.send_request(request).await.map_err(|error| lost_connection(&error))?;
                    Ok((response, sender))
                }
                None => Err(lost_connection(&failed.into_error())),
            },
        }
    }

    fn host(&self) -> &str {
        match &self.settings.target {
            Target::Tcp(host) => host,
            Target::Unix(_) | Target::Within(_) => "localhost",
        }
    }

    fn path_and_query(&self, request: &Request) -> String {
        let settings = &self.settings;
        let mut parameters = request.parameters.clone();
        for (name, value) in
            [("dc", &settings.datacenter), ("ns", &settings.namespace), ("partition", &settings.partition)]
        {
            if !value.is_empty() {
                parameters.entry(name).or_insert_with(|| vec![value.clone()]);
            }
        }
        let mut out = utf8_percent_encode(&settings.path_prefix, PATH).to_string();
        out.push_str(&request.path.escaped);
        let pairs = parameters.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
        for (number, (name, value)) in pairs.enumerate() {
            out.push(if number == 0 { '?' } else { '&' });
            out.push_str(name);
            out.push('=');
            out.push_str(&query_escape(value));
        }
        out
    }

    fn build(
        &self,
        method: Method,
        path: &str,
        content_type: Option<&'static str>,
        body: RequestBody,
    ) -> Result<http::Request<RequestBody>, http::Error> {
        let secret = |text: &str| {
            let mut value = HeaderValue::from_str(text)?;
            value.set_sensitive(true);
            Ok::<_, http::Error>(value)
        };
        // A proxy needs the full URL.
        let proxy = self.asks_proxy();
        let uri = if proxy.is_some() { format!("http://{}{path}", self.host()) } else { path.to_owned() };
        let mut built = http::Request::builder()
            .method(method)
            .uri(uri.parse::<Uri>()?)
            .header(HOST, self.host())
            .header("user-agent", CLI_USER_AGENT);
        if let Some(authorization) = proxy.and_then(Proxy::authorization) {
            built = built.header(PROXY_AUTHORIZATION, authorization);
        }
        if let Some(token) = &self.settings.token {
            built = built.header("x-consul-token", secret(&token.0)?);
        }
        if let Some(pair) = &self.settings.basic {
            let pair = if pair.0.contains(':') { pair.0.clone() } else { format!("{}:", pair.0) };
            built = built.header(AUTHORIZATION, secret(&format!("Basic {}", wire::base64::encode(pair.as_bytes())))?);
        }
        if let Some(content_type) = content_type {
            built = built.header(CONTENT_TYPE, content_type);
        }
        built.body(body)
    }

    /// The proxy, if it forwards our requests and does not just tunnel the connection.
    fn asks_proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref().filter(|proxy| !self.settings.encrypted && proxy.takes_requests())
    }

    async fn connect(&self) -> Result<Sender, Failure> {
        let stream = match &self.settings.target {
            Target::Within(Connector(open)) => return begin_http(open()).await,
            Target::Unix(path) => dial::unix(path).await.map_err(Failure::transport)?,
            Target::Tcp(host) => {
                let port = if self.settings.encrypted { 443 } else { 80 };
                // Like Go's client, use the default port if there is none.
                let bare = dial::split_host_port(host).is_err();
                let address = if bare { format!("{host}:{port}") } else { host.clone() };
                match &self.proxy {
                    None => dial::tcp(&address, Some(CONNECT_TIME_MAX)).await.map_err(Failure::transport)?,
                    Some(proxy) => {
                        let tunnels_to = self.asks_proxy().is_none().then_some(address.as_str());
                        let connected = tokio::time::timeout(CONNECT_TIME_MAX, proxy.reach(tunnels_to)).await;
                        connected
                            .map_err(|_| Failure::transport("proxyconnect tcp: i/o timeout"))?
                            .map_err(Failure::transport)?
                    }
                }
            }
        };
        let stream = match &self.tls {
            None => stream,
            Some(tls) => {
                let host = dial::split_host_port(self.host()).map_or(self.host(), |(host, _)| host);
                tls.connect(stream, host, Some(HANDSHAKE_TIME_MAX)).await.map_err(|error| match error {
                    tls::TlsError::NotTls { http: true } => {
                        Failure::Transport("http: server gave HTTP response to HTTPS client".to_owned())
                    }
                    tls::TlsError::Verification(_) => Failure::Untrusted(error.to_string()),
                    other => Failure::Transport(other.to_string()),
                })?
            }
        };
        begin_http(stream).await
    }
}

fn lost_connection(error: &hyper::Error) -> Failure {
    Failure::Transport(connection_text(error))
}

async fn begin_http(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Sender, Failure> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|error| lost_connection(&error))?;
    tokio::spawn(connection);
    Ok(sender)
}

/// Compat: Consul reports a CA file or directory without a certificate as a failure to load it.
fn tls_refusal(settings: &tls::Settings, error: tls::SettingsError) -> String {
    match error {
        tls::SettingsError::CaPem(path) => {
            let is_file = settings.ca_file.as_ref().is_some_and(|file| file.display().to_string() == path);
            let what = if is_file { "File" } else { "Path" };
            format!("Error loading CA {what}: Couldn't parse PEM in: {path}")
        }
        other => other.to_string(),
    }
}

/// How long Go's default client tries to connect.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(30);
/// How long Go's default client waits for a TLS handshake.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);

/// Characters that are escaped in a query, as in Go. Spaces become `+` afterwards.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// As Go's `url.QueryEscape`.
pub fn query_escape(text: &str) -> String {
    utf8_percent_encode(text, QUERY).to_string().replace("%20", "+")
}

/// The innermost reason of a failed exchange; a connection that just ended is Go's `EOF`.
fn connection_text(error: &hyper::Error) -> String {
    if error.is_incomplete_message() || error.is_closed() || error.is_canceled() {
        return "EOF".to_owned();
    }
    let mut reason: &dyn std::error::Error = error;
    while let Some(inner) = reason.source() {
        reason = inner;
    }
    match reason.downcast_ref::<std::io::Error>() {
        Some(error) => tls::io_error_text(error),
        None => reason.to_string(),
    }
}

fn broken(subject: &str, error: &(dyn std::error::Error + 'static)) -> Failure {
    if error.is::<LengthLimitError>() {
        return Failure::Answer(format!("{subject}: the answer is longer than {ANSWER_BYTES_MAX} bytes"));
    }
    match error.downcast_ref::<hyper::Error>() {
        Some(error) if error.is_incomplete_message() => Failure::Transport("unexpected EOF".to_owned()),
        Some(error) => Failure::Transport(connection_text(error)),
        None => Failure::Transport(error.to_string()),
    }
}
