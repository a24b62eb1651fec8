//! The HTTP server: accepts connections, and limits everything that a client can hold.
//!
//! Invariants: the number of connections is limited for each client address and in total; a client that neither sends
//! nor reads anything is disconnected (`head_timer.rs`, `pace.rs`), unless it waits for a response.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use http_body::Body;
use http_body_util::{BodyExt, Empty};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use net::connections::Refusal;
use net::listen::canonical;
use net::tls::server::Acceptor;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{Notify, Semaphore, watch};

use super::head_timer::HeadTimer;
use super::lenient::Lenient;
use super::log::Origin;
use super::pace::{Paced, STALL_TIMEOUT};
use super::progress::Progress;
use super::socket::Socket;
use super::upload::{RequestBody, Upload};
use super::{Incoming, Wire, answer, encrypted, farewell, raw_response};
use crate::Api;

/// The interval of TCP keep-alive probes, as in Consul. Firewalls and load balancers forget connections that are
/// silent for some minutes, and a blocking query may wait longer.
const TCP_KEEP_ALIVE: Duration = Duration::from_secs(30);
/// The pause after a failed accept (no file descriptors left).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long responses in progress may take at shutdown.
const DRAIN: Duration = Duration::from_secs(5);

/// The response if a client address has too many connections.
const TOO_MANY_OF_CLIENT: &[u8] =
    b"HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nContent-Length: 81\r\n\
    X-Content-Type-Options: nosniff\r\nConnection: close\r\n\r\n\
    Your IP is issuing too many concurrent connections, please rate limit your calls\n";
/// The response if there are too many connections in total.
const TOO_MANY_IN_TOTAL: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nContent-Length: 53\r\n\
    X-Content-Type-Options: nosniff\r\nConnection: close\r\n\r\n\
    This agent has too many open connections, try later.\n";
/// How many refusals are being sent at a time. Beyond that, connections are closed without a message.
const REFUSALS_MAX: usize = 64;

/// The owner and the permissions of a Unix socket. `None` keeps the system's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketOwner {
    pub user: Option<u32>,
    pub group: Option<u32>,
    pub mode: Option<u32>,
}

impl SocketOwner {
    /// Applies owner and permissions to a socket. Errors are worded as in Consul.
    pub fn own(&self, path: &Path) -> Result<(), String> {
        let SocketOwner { user, group, mode } = *self;
        let quoted = || go::quote(&path.display().to_string());
        std::os::unix::fs::chown(path, user, group).map_err(|error| {
            let (user, group) = (user.map_or(-1, i64::from), group.map_or(-1, i64::from));
            let reason = go::reason(&error);
            format!("failed setting ownership to {user}:{group} on {}: {reason}", quoted())
        })?;
        let Some(mode) = mode else { return Ok(()) };
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).map_err(|error| {
            let reason = go::reason(&error);
            format!("failed setting permissions to {mode} on {}: {reason}", quoted())
        })
    }
}

/// Where the API listens.
pub enum Listener {
    Tcp(TcpListener),
    Tls(TcpListener, Acceptor),
    Unix(UnixListener),
}

impl Listener {
    /// Binds a TCP address.
    pub fn tcp(address: SocketAddr) -> io::Result<Self> {
        Ok(Listener::Tcp(net::listen::tcp(address, TCP_KEEP_ALIVE)?))
    }

    /// Binds a TCP address for HTTPS.
    pub fn tls(address: SocketAddr, acceptor: Acceptor) -> io::Result<Self> {
        Ok(Listener::Tls(net::listen::tcp(address, TCP_KEEP_ALIVE)?, acceptor))
    }

    /// Binds a Unix socket, and replaces one that a crash left behind. [`SocketOwner::own`] changes its owner.
    pub fn unix(path: &Path) -> io::Result<Self> {
        Ok(Listener::Unix(net::listen::unix(path)?))
    }

    /// The TCP address that was bound.
    #[must_use]
    pub fn local_addr(&self) -> Option<SocketAddr> {
        match self {
            Listener::Tcp(listener) | Listener::Tls(listener, _) => listener.local_addr().ok(),
            Listener::Unix(_) => None,
        }
    }

    /// The path of a unix socket.
    #[must_use]
    pub fn path(&self) -> Option<PathBuf> {
        match self {
            Listener::Tcp(_) | Listener::Tls(..) => None,
            Listener::Unix(listener) => {
                listener.local_addr().ok().and_then(|address| address.as_pathname().map(Path::to_owned))
            }
        }
    }
}

/// Serves until `stop` becomes true, then waits for responses in progress.
pub async fn serve(api: Arc<Api>, listener: Listener, mut stop: watch::Receiver<bool>) {
    let refusals = Arc::new(Semaphore::new(REFUSALS_MAX));
    let acceptor = match &listener {
        Listener::Tls(_, acceptor) => Some(acceptor.clone()),
        _ => None,
    };
    let (alive, mut all_gone) = tokio::sync::mpsc::channel::<Infallible>(1);
    loop {
        let accepted = tokio::select! {
            accepted = accept(&listener) => accepted,
            () = stopped(&mut stop) => break,
        };
        let (stream, remote) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let most = api.settings.max_conns_per_client.load(std::sync::atomic::Ordering::Relaxed);
        let permit = match api.connections.admit(remote.map(|remote| remote.ip()), most) {
            Ok(permit) => permit,
            Err(refusal) => {
                metrics::counter!("consul.http.limited").increment(1);
                tracing::debug!(target: "agent.http", from = %Origin(remote), ?refusal, "Too many connections");
                // Compat: over TLS, the connection is closed without a response.
                if acceptor.is_none()
                    && let Ok(place) = Arc::clone(&refusals).try_acquire_owned()
                {
                    tokio::spawn(async move {
                        let message = match refusal {
                            Refusal::Client => TOO_MANY_OF_CLIENT,
                            Refusal::Total => TOO_MANY_IN_TOTAL,
                        };
                        farewell::send(stream, message).await;
                        drop(place);
                    });
                }
                continue;
            }
        };
        let (api, stop, alive) = (Arc::clone(&api), stop.clone(), alive.clone());
        let acceptor = acceptor.clone();
        tokio::spawn(async move {
            match acceptor {
                Some(acceptor) => encrypted::connection(api, stream, remote, acceptor, stop).await,
                None => connection(api, stream, remote, stop).await,
            }
            drop((permit, alive));
        });
    }
    if let Some(path) = listener.path() {
        let _ = std::fs::remove_file(path);
    }
    drop((listener, alive));
    let _ = tokio::time::timeout(DRAIN, all_gone.recv()).await;
}

pub(super) async fn stopped(stop: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, and with it the process.
    let _ = stop.wait_for(|stop| *stop).await;
}

async fn accept(listener: &Listener) -> io::Result<(Socket, Option<SocketAddr>)> {
    match listener {
        Listener::Tcp(listener) | Listener::Tls(listener, _) => {
            let (stream, remote) = listener.accept().await?;
            Ok((Socket::Tcp(Arc::new(stream)), Some(canonical(remote))))
        }
        Listener::Unix(listener) => {
            let (stream, _) = listener.accept().await?;
            Ok((Socket::Unix(Arc::new(stream)), None))
        }
    }
}

/// The future of a response.
type ResponseFuture = Pin<Box<dyn Future<Output = Wire> + Send>>;

/// A blocking query that waits outside of the HTTP library.
struct Parked {
    answering: ResponseFuture,
    /// A request head that makes the library frame the response correctly.
    head: Vec<u8>,
    /// The response needs no special framing.
    is_plain: bool,
    /// What the client sent after the request.
    behind: Vec<u8>,
}

/// The parts of a connection that stay the same while it lasts.
struct Client {
    api: Arc<Api>,
    socket: Socket,
    remote: Option<SocketAddr>,
    progress: Progress,
}

/// A client's bytes as the HTTP library reads and writes them.
type Stream = Lenient<Paced<Socket>>;

/// Serves one connection. The HTTP library holds two buffers of 8 KiB per connection, so it is dropped while a query
/// blocks, and only the socket is kept. A response without special framing is then written directly, and the library is
/// set up again for the next request. For other responses it is set up at once, and reads `head` in place of the
/// request.
async fn connection(api: Arc<Api>, socket: Socket, remote: Option<SocketAddr>, mut stop: watch::Receiver<bool>) {
    let progress = Progress::default();
    let mut stream =
        Lenient::new(Paced::new(socket.clone(), STALL_TIMEOUT, api.settings.write_timeout), progress.clone());
    let client = Arc::new(Client { api, socket, remote, progress });
    let mut ready = None;
    // Boxed, so that a waiting connection does not keep the memory of this future.
    while let Some((parked, back)) = Box::pin(serve_until_parked(&client, stream, ready.take(), &mut stop)).await {
        let Parked { answering, mut head, is_plain, behind } = parked;
        let wire = tokio::select! {
            biased;
            wire = answering => wire,
            () = client.socket.closed() => return,
            () = stopped(&mut stop) => return,
        };
        stream = back;
        // During shutdown, the library writes the response, because it announces the end of the connection.
        if is_plain
            && !*stop.borrow()
            && let Some((head, body)) = raw_response::written(&wire)
        {
            if deliver(&mut stream, head, body).await.is_err() {
                return;
            }
            drop(wire);
            if behind.is_empty() && stream.is_read() && !wait_for_data(&client, &mut stop).await {
                return;
            }
            stream.rewind(behind);
        } else {
            head.extend_from_slice(&behind);
            stream.rewind(head);
            ready = Some(wire);
        }
    }
}

/// How much of a body is written together with the head.
const TOGETHER_BYTES: usize = 16 << 10;

async fn deliver(stream: &mut Stream, mut head: Vec<u8>, body: &[u8]) -> io::Result<()> {
    let (with_head, rest) = body.split_at(body.len().min(TOGETHER_BYTES));
    head.extend_from_slice(with_head);
    stream.write_all(&head).await?;
    stream.write_all(rest).await?;
    stream.flush().await
}

/// Waits for the next request. `false` if the client disconnects or is idle for too long, or if we stop.
async fn wait_for_data(client: &Client, stop: &mut watch::Receiver<bool>) -> bool {
    let idle_timeout = client.api.settings.idle_timeout;
    tokio::select! {
        wait_for_data = tokio::time::timeout(idle_timeout, client.socket.wait_for_data()) => wait_for_data.unwrap_or(false),
        () = stopped(stop) => false,
    }
}

/// Set by request handlers, read by the connection's task.
struct ConnectionSignals {
    parked: Mutex<Option<Parked>>,
    /// A response of unknown length has begun.
    streaming: Notify,
}

/// Runs the HTTP library until the connection ends or a query blocks. `ready` is the response to the first request.
async fn serve_until_parked(
    client: &Arc<Client>,
    stream: Stream,
    ready: Option<Wire>,
    stop: &mut watch::Receiver<bool>,
) -> Option<(Parked, Stream)> {
    let talk = Arc::new(ConnectionSignals { parked: Mutex::new(None), streaming: Notify::new() });
    let service = {
        let (client, talk, ready) = (Arc::clone(client), Arc::clone(&talk), Mutex::new(ready));
        service_fn(move |request: http::Request<hyper::body::Incoming>| {
            client.progress.set_body_length(request.body().size_hint().exact());
            let ready = ready.lock().take();
            let (client, talk) = (Arc::clone(&client), Arc::clone(&talk));
            async move {
                let wire = match ready {
                    Some(wire) => wire,
                    None => respond(client, request, &talk.parked).await?,
                };
                if wire.size_hint().exact().is_none() {
                    talk.streaming.notify_one();
                }
                Ok::<_, RequestParked>(wire)
            }
        })
    };
    let mut connection = http1_builder(&client.api, client.progress.clone())
        // Otherwise the library would read ahead to notice a disconnect. `Socket::closed` does that where it matters.
        .half_close(true)
        .serve_connection(TokioIo::new(stream), service);
    let ended = tokio::select! {
        ended = &mut connection => ended,
        () = stopped(stop) => {
            Pin::new(&mut connection).graceful_shutdown();
            (&mut connection).await
        }
        // A stream may send nothing for a long time, so failed writes are not enough to notice a disconnect.
        () = async {
            talk.streaming.notified().await;
            client.socket.closed().await;
        } => return None,
    };
    if let Some(mut parked) = talk.parked.lock().take() {
        let parts = connection.into_parts();
        // Copied, so that the rest of the buffer is freed.
        parked.behind = parts.read_buf.to_vec();
        return Some((parked, parts.io.into_inner()));
    }
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended early");
    }
    None
}

/// The HTTP settings of all connections.
pub(super) fn http1_builder(api: &Api, progress: Progress) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(HeadTimer::new(progress, api.settings.read_header_timeout))
        // Compat: Go writes header names in title case, and some clients compare them so.
        .title_case_headers(true)
        .header_read_timeout(api.settings.idle_timeout)
        .max_buf_size(api.settings.max_header_bytes);
    builder
}

/// Ends the library's work on a connection whose request was parked.
#[derive(Debug)]
struct RequestParked;

impl std::fmt::Display for RequestParked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the request waits")
    }
}

impl std::error::Error for RequestParked {}

async fn respond(
    client: Arc<Client>,
    request: http::Request<hyper::body::Incoming>,
    parked: &Mutex<Option<Parked>>,
) -> Result<Wire, RequestParked> {
    let (head, body) = request.into_parts();
    let may_wait = body.is_end_stream() && may_wait(&head);
    let body = contents(&client.api, &head, body);
    if !may_wait {
        return Ok(answer(&client.api, head, body, client.remote).await);
    }
    let (again, is_plain) = (head_again(&head), raw_response::is_plain(&head));
    let mut answering: ResponseFuture = Box::pin(async move { answer(&client.api, head, body, client.remote).await });
    let first = std::future::poll_fn(|cx| Poll::Ready(answering.as_mut().poll(cx))).await;
    match first {
        Poll::Ready(wire) => Ok(wire),
        Poll::Pending => {
            *parked.lock() = Some(Parked { answering, head: again, is_plain, behind: Vec::new() });
            Err(RequestParked)
        }
    }
}

/// Wraps a request body for the handlers.
pub(super) fn contents(api: &Api, head: &http::request::Parts, body: impl RequestBody) -> Incoming {
    if body.is_end_stream() {
        // Boxing an empty body does not allocate.
        Empty::new().map_err(|never: Infallible| match never {}).boxed_unsync()
    } else {
        Upload::new(head, body, api.settings.read_timeout).boxed_unsync()
    }
}

/// Whether this may be a blocking query: only those are worth parking.
pub(super) fn may_wait(head: &http::request::Parts) -> bool {
    let query = head.uri.query().unwrap_or("");
    head.method == http::Method::GET && (query.contains("index=") || query.contains("hash="))
}

/// The smallest request head that makes the library frame the response as for the original one.
fn head_again(head: &http::request::Parts) -> Vec<u8> {
    let version = if head.version == http::Version::HTTP_10 { "HTTP/1.0" } else { "HTTP/1.1" };
    let mut again = format!("GET / {version}\r\nHost: -\r\n").into_bytes();
    for value in head.headers.get_all(http::header::CONNECTION) {
        again.extend_from_slice(b"Connection: ");
        again.extend_from_slice(value.as_bytes());
        again.extend_from_slice(b"\r\n");
    }
    again.extend_from_slice(b"\r\n");
    again
}

#[cfg(test)]
mod tests {
    use super::{TOO_MANY_IN_TOTAL, TOO_MANY_OF_CLIENT};

    #[test]
    fn refusals_announce_their_length() {
        for refusal in [TOO_MANY_OF_CLIENT, TOO_MANY_IN_TOTAL] {
            let text = std::str::from_utf8(refusal).unwrap();
            let (head, body) = text.split_once("\r\n\r\n").unwrap();
            assert!(head.contains(&format!("Content-Length: {}", body.len())), "{}", body.len());
        }
    }
}
