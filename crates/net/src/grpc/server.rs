//! Serves the public methods on sockets that speak only gRPC.
//!
//! Invariants: connections are limited in total and for each client address, and calls for each connection; a client
//! that does not finish its handshakes in time is disconnected.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use platform::sockets::UnixListener;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::LazyConfigAcceptor;

use super::authority::PREFACE_BYTES;
use super::{KeepAlive, Methods, Port};
use crate::connections::Connections;
use crate::listen::share_of_open_files;
use crate::rpc::BoxedStream;
use crate::tls::server::Acceptor;

/// The time for the TLS handshake and the HTTP/2 preface together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);
/// Connections may take this part of the files that the process may have open.
const OPEN_FILES_DIVISOR: u64 = 8;
/// The pause after `accept` has failed, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A listening socket.
pub enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Socket {
    async fn accept(&self) -> io::Result<(BoxedStream, Option<IpAddr>)> {
        match self {
            Socket::Tcp(listener) => {
                let (stream, client) = listener.accept().await?;
                Ok((Box::new(stream), Some(client.ip())))
            }
            Socket::Unix(listener) => Ok((Box::new(listener.accept().await?.0), None)),
        }
    }
}

/// The certificates of a TLS port. The name that a client asks for selects one.
#[derive(Clone)]
pub struct Acceptors {
    pub configured: Option<Acceptor>,
    /// Has a certificate of the mesh's authority.
    pub for_peers: Option<Acceptor>,
}

/// The methods and limits that all sockets share.
pub struct Server {
    methods: Methods,
    keep_alive: KeepAlive,
    connections: Arc<Connections>,
    per_client_max: AtomicUsize,
}

impl Server {
    #[must_use]
    pub fn new(methods: Methods, keep_alive: KeepAlive) -> Arc<Self> {
        let connections = Connections::new(share_of_open_files(OPEN_FILES_DIVISOR));
        Arc::new(Server { methods, keep_alive, connections, per_client_max: AtomicUsize::new(0) })
    }

    /// Limits the connections of each client address; zero is no limit. Open connections stay.
    pub fn limit_clients(&self, connections_max: usize) {
        self.per_client_max.store(connections_max, Ordering::Relaxed);
    }

    /// Serves a socket. Dropping the future closes it and all its connections.
    pub async fn serve(self: Arc<Self>, socket: Socket, tls: Option<Acceptors>) {
        let mut open = JoinSet::new();
        let mut is_refusing = false;
        loop {
            let accepted = tokio::select! {
                accepted = socket.accept() => accepted,
                Some(_) = open.join_next() => continue,
            };
            let (stream, client) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(target: "agent.grpc", %error, "failed to accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let admitted = self.connections.admit(client, self.per_client_max.load(Ordering::Relaxed));
            let methods = self.methods.for_client(client);
            let client = client.map(tracing::field::display);
            // Only the first of a series of refusals is logged.
            if let (Err(limit), false) = (&admitted, is_refusing) {
                tracing::warn!(target: "agent.grpc", client, ?limit, "too many gRPC connections");
            }
            is_refusing = admitted.is_err();
            let Ok(permit) = admitted else { continue };
            let (server, tls) = (Arc::clone(&self), tls.clone());
            open.spawn(async move {
                if let Err(error) = server.serve_connection(stream, methods, tls).await {
                    tracing::debug!(target: "agent.grpc", client, error, "connection failed");
                }
                drop(permit);
            });
        }
    }

    async fn serve_connection(
        self: Arc<Self>,
        stream: BoxedStream,
        methods: Methods,
        tls: Option<Acceptors>,
    ) -> Result<(), String> {
        // Boxed, so that an open connection does not keep room for it.
        let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, Box::pin(handshake(stream, tls))).await;
        let (stream, port) = stream.map_err(|_| "handshake timed out")?.map_err(|error| error.to_string())?;
        super::serve(stream, methods, port, self.keep_alive).await
    }
}

/// Returns when the client has begun to speak HTTP/2. From then on, pings detect a silent client.
async fn handshake(mut stream: BoxedStream, tls: Option<Acceptors>) -> io::Result<(BoxedStream, Port)> {
    let mut port = Port::Public;
    if let Some(tls) = tls {
        let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        if tls.for_peers.is_some() && hello.client_hello().server_name().is_some_and(is_for_peers) {
            port = Port::Peering;
        }
        let acceptor = if port == Port::Peering { tls.for_peers } else { tls.configured };
        let acceptor = acceptor.ok_or_else(|| io::Error::other("no certificate is configured for gRPC"))?;
        stream = Box::new(hello.into_stream(acceptor.config()).await.map_err(crate::tls::explained)?);
    }
    let mut preface = [0; PREFACE_BYTES];
    stream.read_exact(&mut preface).await?;
    let (reader, writer) = tokio::io::split(stream);
    Ok((Box::new(tokio::io::join(io::Cursor::new(preface).chain(reader), writer)), port))
}

/// Peers ask for `server.<datacenter>.peering.<trust domain>`.
fn is_for_peers(name: &str) -> bool {
    matches!(name.split('.').collect::<Vec<_>>()[..], ["server", _, "peering", _, "consul"])
}
