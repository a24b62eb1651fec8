//! The RPC port: accepts connections, checks them, and passes them to their handler.
//!
//! Invariants: a connection sends its first byte within the handshake time or is closed; the number of connections is
//! limited, for each address and in total; a connection that fails, panics or stalls does not affect others; when
//! cancelled, no task of the port is left running; where certificates are required, only enrollment works without
//! one, and raft is spoken with servers only.
//! Not here: other protocols. A connection is closed unless it starts with the TLS byte or a [`FirstByte`], or
//! comes from a mesh gateway.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};
use wire::rpc::Fault;

use super::conversation::{Common, Transport, converse};
use super::enrollment::{self, ENROLLMENT};
use super::first_byte::{FirstByte, TLS};
use super::inbox::Budget;
use super::movable::Movable;
use super::session;
use super::stream::BoxedStream;
use crate::connections::{Connections, Refusal};
use crate::gateways::{CLIENT_HELLO, Gateways, Protocol};
use crate::listen::{canonical, share_of_open_files};
use crate::tls::io_error_text;
use crate::tls::rpc::Policy;

/// Pause after an accept that failed, for example without free file descriptors, so that other connections can end.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How often the kernel sends a keep-alive probe on a silent connection, as in Go.
pub const TCP_KEEP_ALIVE: Duration = Duration::from_secs(15);
/// All connections together may use the limit of open files, divided by this.
const OPEN_FILES_DIVISOR: u64 = 4;
/// Other servers may open this many connections beyond the limit, so that client agents cannot lock out raft.
const RESERVED_FOR_SERVERS: usize = 256;

/// Handles each kind of connection.
pub trait Handler: Send + Sync {
    /// Answers a call with the body of the response, or with an error. Dropped when the caller is gone.
    fn call(&self, method: &str, args: Bytes, peer: SocketAddr) -> BoxFuture<'static, Result<Vec<u8>, Fault>>;

    /// Answers a call of an agent that has no certificate yet.
    ///
    /// In a managed cluster, `_shown` is the certificate that the caller sent. The TLS handshake proves that the caller
    /// has its private key. The server has not checked who signed it.
    fn enroll(&self, method: &str, _args: Bytes, _shown: Option<Bytes>) -> BoxFuture<'static, Result<Vec<u8>, Fault>> {
        Box::pin(std::future::ready(Err(format!("rpc: can't find service {method}").into())))
    }

    /// Whether a server of this cluster has this address.
    fn is_server(&self, _address: IpAddr) -> bool {
        false
    }

    /// Set if other datacenters connect through mesh gateways.
    fn gateways(&self) -> Option<Arc<Gateways>> {
        None
    }

    /// Exchanges raft messages on a connection until it is done with it. The stream may be used on another runtime.
    fn raft(&self, stream: BoxedStream, peer: SocketAddr) -> BoxFuture<'static, ()>;

    /// Saves or restores one snapshot.
    fn snapshot(&self, stream: BoxedStream, peer: SocketAddr) -> BoxFuture<'static, ()>;

    /// Serves gRPC until the connection closes (see [`crate::grpc`]).
    fn grpc(&self, stream: BoxedStream, peer: SocketAddr) -> BoxFuture<'static, ()>;
}

/// The limits of the port.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// `limits.rpc_handshake_timeout`: the time allowed for the first byte, and again for the one inside TLS. Zero
    /// disables it.
    pub handshake_timeout: Duration,
    /// `limits.rpc_max_conns_per_client`: the maximum number of connections per address. Zero means unlimited.
    pub connections_per_client: usize,
    /// `limits.rpc_max_header_bytes`: the header of a call, which holds its method and its number.
    pub header_max: usize,
    /// The maximum total number of connections.
    pub connections: usize,
    /// The maximum number of streams per session. A client agent uses one per blocking query.
    pub streams_per_session: usize,
    /// Maximum number of bytes of large calls that all conversations together hold.
    pub buffered_max: usize,
    /// How long a call may take to arrive once it has begun, however short it is.
    pub message_grace: Duration,
    /// How fast the rest of a long call must arrive.
    pub bytes_per_second: u64,
    /// How long a client may stall while reading a response.
    pub answer_stall: Duration,
    /// A session sends a ping after this much silence. Not below ten seconds: the library sends them no more often than that.
    pub keep_alive: Duration,
    /// How long a session waits for any data after a ping, or for the other side to read.
    pub keep_alive_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            handshake_timeout: Duration::from_secs(5),
            connections_per_client: 100,
            header_max: 512,
            connections: share_of_open_files(OPEN_FILES_DIVISOR),
            streams_per_session: 4096,
            buffered_max: 4 * wire::rpc::MAX_MESSAGE,
            message_grace: Duration::from_secs(30),
            bytes_per_second: 16 * 1024,
            answer_stall: Duration::from_secs(60),
            keep_alive: Duration::from_secs(30),
            keep_alive_timeout: Duration::from_secs(10),
        }
    }
}

/// Serves the port until cancelled.
pub async fn serve(
    listener: TcpListener,
    handler: Arc<dyn Handler>,
    limits: Limits,
    tls: Policy,
    cancel: CancellationToken,
) {
    let common =
        Common { handler, limits, budget: Budget::new(limits.buffered_max), tls, is_enrollment: false, shown: None };
    let (connections, reserved) = (Connections::new(limits.connections), Connections::new(RESERVED_FOR_SERVERS));
    let running = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = cancel.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let (stream, peer) = match accepted {
            Ok((stream, peer)) => (stream, canonical(peer)),
            Err(error) => {
                warn!(%error, "failed to accept RPC conn");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let admitted = match connections.admit(Some(peer.ip()), limits.connections_per_client) {
            Err(Refusal::Total) if common.handler.is_server(peer.ip()) => reserved.admit(None, 0),
            admitted => admitted,
        };
        let permit = match admitted {
            Ok(permit) => permit,
            Err(refusal) => {
                metrics::counter!("curule.rpc.refused_conn").increment(1);
                match refusal {
                    Refusal::Client => warn!(%peer, "rejecting RPC conn because rpc_max_conns_per_client exceeded"),
                    Refusal::Total => warn!(%peer, "rejecting RPC conn because too many are open in total"),
                }
                continue;
            }
        };
        metrics::counter!("consul.rpc.accept_conn").increment(1);
        if let Err(error) = prepare(&stream) {
            debug!(%peer, %error, "RPC conn closed immediately");
            continue;
        }
        let common = common.clone();
        let connection = async move {
            let is_raft = Arc::default();
            connection(Box::new(Movable::new(stream, Arc::clone(&is_raft))), peer, &common, &is_raft).await;
            drop(permit);
        };
        running.spawn(cancel.clone().run_until_cancelled_owned(connection));
    }
    running.close();
    running.wait().await;
}

/// Serves a connection that did not come from the listener.
pub async fn serve_stream(stream: BoxedStream, peer: SocketAddr, handler: Arc<dyn Handler>, limits: Limits) {
    let common = Common {
        handler,
        limits,
        budget: Budget::new(limits.buffered_max),
        tls: Policy::default(),
        is_enrollment: false,
        shown: None,
    };
    connection(stream, peer, &common, &AtomicBool::default()).await;
}

/// Sets the options of a TCP connection of the RPC port.
pub(super) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keep_alive = TcpKeepalive::new().with_time(TCP_KEEP_ALIVE).with_interval(TCP_KEEP_ALIVE);
    SockRef::from(stream).set_tcp_keepalive(&keep_alive)
}

async fn connection(mut stream: BoxedStream, peer: SocketAddr, common: &Common, is_raft: &AtomicBool) {
    let limit = common.limits.handshake_timeout;
    let first = match within(limit, stream.read_u8()).await {
        Some(Ok(first)) => first,
        Some(Err(_)) => return,
        None => return debug!(%peer, "RPC conn timed out before its first byte"),
    };
    if first == ENROLLMENT {
        return Box::pin(enrollment::serve(stream, peer, common)).await;
    }
    if let Some(gateways) = common.handler.gateways().filter(|_| first == CLIENT_HELLO) {
        return Box::pin(from_gateway(&gateways, stream, peer, common)).await;
    }
    if first != TLS {
        if common.tls.verifies_incoming() {
            return warn!(%peer, "Non-TLS connection attempted with VerifyIncoming set");
        }
        return answer(first, stream, peer, common, is_raft).await;
    }
    let handshake = async {
        let (mut stream, admitted) = common.tls.accept(stream).await?;
        let first = stream.read_u8().await?;
        Ok::<_, io::Error>((stream, admitted, first))
    };
    let (stream, admitted, first) = match within(limit, handshake).await {
        Some(Ok(shaken)) => shaken,
        // A disconnect is not an error.
        Some(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return,
        Some(Err(error)) => return warn!(%peer, error = io_error_text(&error), "failed to read byte"),
        None => return debug!(%peer, "RPC conn did not finish its handshake"),
    };
    if first == TLS {
        return warn!(%peer, "TLS connection attempting to establish inner TLS connection");
    }
    if let (Some(FirstByte::Raft), Err(reason)) = (FirstByte::of(first), &admitted.as_server) {
        return warn!(%peer, operation = "raft RPC", "{reason}");
    }

    let refused = admitted.until_refused(FirstByte::of(first) == Some(FirstByte::Raft));
    tokio::select! {
        // A host that is refused from the start must get no answer.
        biased;
        () = refused => warn!(%peer, "closing the RPC conn of a host that is no longer a member"),
        () = answer(first, Box::new(stream), peer, common, is_raft) => {}
    }
}

async fn from_gateway(gateways: &Gateways, stream: BoxedStream, peer: SocketAddr, common: &Common) {
    match within(common.limits.handshake_timeout, gateways.accept(stream)).await {
        Some(Ok((stream, Protocol::Rpc(kind)))) => {
            answer(kind.byte(), stream, peer, common, &AtomicBool::default()).await
        }
        Some(Ok((stream, Protocol::Packets))) => gateways.receive_packets(stream, peer).await,
        Some(Ok((stream, Protocol::Exchange))) => gateways.receive_exchange(stream, peer),
        Some(Err(error)) => warn!(%peer, error = io_error_text(&error), "TLS handshake with another datacenter failed"),
        None => debug!(%peer, "RPC conn did not finish its handshake"),
    }
}

/// Waits no longer than the limit, if there is one.
async fn within<F: Future>(limit: Duration, work: F) -> Option<F::Output> {
    if limit.is_zero() { Some(work.await) } else { timeout(limit, work).await.ok() }
}

async fn answer(first: u8, mut stream: BoxedStream, peer: SocketAddr, common: &Common, is_raft: &AtomicBool) {
    match FirstByte::of(first) {
        Some(FirstByte::Calls) => converse(&mut stream, Transport::Connection, peer, common).await,
        Some(FirstByte::Session) => session::serve(stream, peer, common).await,
        Some(FirstByte::Raft) => {
            metrics::counter!("consul.rpc.raft_handoff").increment(1);
            is_raft.store(true, Ordering::Relaxed);
            common.handler.raft(stream, peer).await;
        }
        Some(FirstByte::Snapshot) => common.handler.snapshot(stream, peer).await,
        Some(FirstByte::Grpc) => common.handler.grpc(stream, peer).await,
        None => warn!(%peer, byte = first, "unrecognized RPC byte"),
    }
}
