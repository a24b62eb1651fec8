//! The HTTP server: accepts connections, and limits everything that a client can hold.
//!
//! Invariants: the number of connections is limited for each client address and in total; a client that neither sends
//! nor reads anything is disconnected (`http1/mod.rs`, `pace.rs`), unless it waits for a response.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use net::connections::Refusal;
use net::listen::canonical;
use net::tls::server::Acceptor;
use platform::sockets::UnixListener;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};

use super::http1::Connection;
use super::log::Origin;
use super::socket::Socket;
use super::{encrypted, farewell};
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
    #[expect(clippy::disallowed_methods, reason = "runs at start-up")]
    pub fn own(&self, path: &Path) -> Result<(), String> {
        let SocketOwner { user, group, mode } = *self;
        let quoted = || go::quote(&path.display().to_string());
        platform::files::set_owner(path, user, group).map_err(|error| {
            let (user, group) = (user.map_or(-1, i64::from), group.map_or(-1, i64::from));
            let reason = go::reason(&error);
            format!("failed setting ownership to {user}:{group} on {}: {reason}", quoted())
        })?;
        let Some(mode) = mode else { return Ok(()) };
        platform::files::set_mode(path, mode).map_err(|error| {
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
    /// Binds a TCP address, unless there is an `inherited` socket for it. With an acceptor it serves HTTPS.
    pub fn tcp(
        address: SocketAddr,
        inherited: Option<std::net::TcpListener>,
        acceptor: Option<Acceptor>,
    ) -> io::Result<Self> {
        let listener = match inherited {
            Some(listener) => net::listen::inherited_tcp(listener, TCP_KEEP_ALIVE)?,
            None => net::listen::tcp(address, TCP_KEEP_ALIVE)?,
        };
        Ok(match acceptor {
            Some(acceptor) => Listener::Tls(listener, acceptor),
            None => Listener::Tcp(listener),
        })
    }

    /// Binds a Unix socket, and replaces one that a crash left behind. [`SocketOwner::own`] changes its owner.
    pub fn unix(path: &Path, mode: Option<u32>) -> io::Result<Self> {
        Ok(Listener::Unix(net::listen::unix(path, mode)?))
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
            Listener::Unix(listener) => platform::sockets::path_of(listener),
        }
    }
}

/// Serves until `stop` becomes true, then waits for responses in progress. Open connections are served for up to
/// `linger` after the last one was accepted.
pub async fn serve(api: Arc<Api>, listener: Listener, mut stop: watch::Receiver<bool>, linger: Duration) {
    let closing = watch::Sender::new(false);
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
        let (api, stop, alive) = (Arc::clone(&api), closing.subscribe(), alive.clone());
        // Separate tasks, so that a plain connection does not keep room for a TLS handshake.
        match acceptor.clone() {
            Some(acceptor) => tokio::spawn(async move {
                encrypted::connection(api, stream, remote, acceptor, stop).await;
                drop((permit, alive));
            }),
            None => tokio::spawn(async move {
                let mut connection = Connection::new(&*api, Box::new(stream.clone()), remote, &stop);
                connection.socket = Some(stream);
                connection.serve().await;
                drop((permit, alive));
            }),
        };
    }
    if let Some(path) = listener.path() {
        net::blocking::remove_at_exit(path).await;
    }
    drop((listener, alive));
    if !linger.is_zero() {
        let _ = tokio::time::timeout(linger, all_gone.recv()).await;
    }
    closing.send_replace(true);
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
