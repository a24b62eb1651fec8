//! Accepts connections, connects each to its other side, and copies the data.

use std::fs;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cli::client::Request;
use metrics::{Counter, Gauge, counter, gauge};
use net::dial;
use net::meter::Active;
use net::rpc::BoxedStream;
use platform::sockets::{UnixListener, connect_unix, listen_unix};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::identity::identify;
use super::settings::{Address, Listener, Route};
use super::{Proxy, upstream};

const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// The pause after a failed accept, for example if there are no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The size of a TLS record.
const BUFFER_BYTES: usize = 16 << 10;

/// Starts the task that accepts connections. Aborting it closes the listener and leaves the connections open.
pub(super) async fn open(proxy: &Arc<Proxy>, listener: &Listener) -> io::Result<JoinHandle<()>> {
    let socket = Socket::bind(listener).await?;
    tracing::info!(target: "proxy", bind_addr = %listener.address, "Starting listener");
    let forwarder = Arc::new(Forwarder::new(Arc::clone(proxy), listener.clone()));
    Ok(tokio::spawn(async move {
        while let Ok(permit) = Arc::clone(&forwarder.proxy.connections).acquire_owned().await {
            match socket.accept().await {
                Ok(stream) => {
                    let forwarder = Arc::clone(&forwarder);
                    tokio::spawn(async move {
                        if let Err(error) = forwarder.forward(stream).await {
                            tracing::error!(target: "proxy", listener = %forwarder.listener.address, error, "connection failed");
                        }
                        drop(permit);
                    });
                }
                Err(error) => {
                    tracing::error!(target: "proxy", %error, "failed to accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }))
}

enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Socket {
    #[expect(clippy::disallowed_methods, reason = "the proxy opens a socket only when its configuration changes")]
    async fn bind(listener: &Listener) -> io::Result<Self> {
        match &listener.address {
            Address::Tcp(address) => {
                let address = tokio::net::lookup_host(address).await?.next().ok_or(io::ErrorKind::AddrNotAvailable)?;
                net::listen::tcp(address, KEEP_ALIVE).map(Socket::Tcp)
            }
            Address::Unix(path) => {
                let is_socket = fs::symlink_metadata(path).is_ok_and(|file| platform::files::is_socket(&file));
                if is_socket
                    && connect_unix(path).await.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
                {
                    // An earlier process left it behind.
                    fs::remove_file(path)?;
                }
                listen_unix(path, listener.mode).map(Socket::Unix)
            }
        }
    }

    async fn accept(&self) -> io::Result<BoxedStream> {
        Ok(match self {
            Socket::Tcp(socket) => Box::new(socket.accept().await?.0),
            Socket::Unix(socket) => Box::new(socket.accept().await?.0),
        })
    }
}

struct Forwarder {
    proxy: Arc<Proxy>,
    listener: Listener,
    connections: Gauge,
    /// Bytes from and to the mesh.
    received: Counter,
    sent: Counter,
}

impl Forwarder {
    fn new(proxy: Arc<Proxy>, listener: Listener) -> Self {
        let service = proxy.service.clone();
        let (side, labels) = match &listener.route {
            Route::Inbound { .. } => ("inbound", vec![("dst", service)]),
            Route::Upstream(to) => {
                let kind = if to.is_query { "prepared_query" } else { "service" };
                ("upstream", vec![("src", service), ("dst_type", kind.to_owned()), ("dst", to.name.clone())])
            }
        };
        Forwarder {
            proxy,
            listener,
            connections: gauge!(format!("consul.{side}.conns"), &labels),
            received: counter!(format!("consul.{side}.rx_bytes"), &labels),
            sent: counter!(format!("consul.{side}.tx_bytes"), &labels),
        }
    }

    async fn forward(&self, accepted: BoxedStream) -> Result<(), String> {
        let (mesh, local): (BoxedStream, BoxedStream) = match &self.listener.route {
            Route::Upstream(destination) => (Box::new(upstream::connect(&self.proxy, destination).await?), accepted),
            Route::Inbound { local, handshake_timeout, connect_timeout } => {
                let Some(mesh) = within(*handshake_timeout, self.admit(accepted)).await? else { return Ok(()) };
                let local = match local {
                    Address::Tcp(address) => within(*connect_timeout, dial::tcp(address, None)).await?,
                    Address::Unix(path) => within(*connect_timeout, dial::unix(path)).await?,
                };
                (mesh, Box::new(local))
            }
        };
        let _open = Active::new(self.connections.clone());
        let ((from_mesh, to_mesh), (from_local, to_local)) = (tokio::io::split(mesh), tokio::io::split(local));
        if let Err(error) =
            tokio::try_join!(copy(from_mesh, to_local, &self.received), copy(from_local, to_mesh, &self.sent))
        {
            tracing::debug!(target: "proxy", %error, "connection ended");
        }
        Ok(())
    }

    /// Verifies the client and asks the agent whether intentions allow it. `None` if the client has hung up, as the
    /// agent's TCP check does.
    async fn admit(&self, stream: BoxedStream) -> Result<Option<BoxedStream>, String> {
        let (stream, certificate) = match self.proxy.identity.tls().accept(stream).await {
            Err(error) if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
                return Ok(None);
            }
            accepted => accepted.map_err(|error| format!("TLS handshake: {error}"))?,
        };
        let (uri, serial) = identify(&certificate)?;
        let body = json!({"Target": self.proxy.service, "ClientCertURI": uri, "ClientCertSerial": serial});
        let asked = async {
            self.proxy.client.ask(Request::post("/v1/agent/connect/authorize").json(&body)?).await?.json::<Value>()
        };
        let decision = asked.await.map_err(|error| format!("authz call failed: {error}"))?;
        if decision["Authorized"] != true {
            return Err(format!("authz denied for {uri}: {}", decision["Reason"].as_str().unwrap_or_default()));
        }
        Ok(Some(Box::new(stream)))
    }
}

/// Copies one direction, and then closes only that direction.
async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, bytes: &Counter) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    while from.read_buf(&mut buffer).await? > 0 {
        // The peer has stopped reading, but its response may still be on the way in the other direction.
        if to.write_all(&buffer).await.is_err() || to.flush().await.is_err() {
            return Ok(());
        }
        bytes.increment(buffer.len() as u64);
        buffer.clear();
    }
    let _ = to.shutdown().await;
    Ok(())
}

pub(super) async fn within<T, E: ToString>(
    limit: Duration,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    let result = tokio::time::timeout(limit, work).await.map_err(|_| format!("timed out after {limit:?}"))?;
    result.map_err(|error| error.to_string())
}
