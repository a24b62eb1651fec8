//! Opens connections to the RPC port of a server.
//!
//! Invariants: every such connection comes from here, so all have the same source address and TLS policy.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use socket2::{SockRef, Socket};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};

use super::first_byte::{FirstByte, TLS};
use super::serve::{TCP_KEEP_ALIVE, prepare};
use super::stream::BoxedStream;
use crate::gateways::Gateways;
use crate::tls::rpc::Policy;

/// A raft connection is closed if its data is not acknowledged within this time. Otherwise messages for a host that
/// vanished would queue in the kernel for a quarter of an hour.
const RAFT_UNACKNOWLEDGED: Duration = Duration::from_secs(5);
/// The same for a session. Its keep-alive would not notice a firewall while the server's pings still arrive. The kernel
/// repeats data after 25 s and then after 51 s. An idle connection must outlast the loss of one TCP keep-alive.
const SESSION_UNACKNOWLEDGED: Duration = Duration::from_secs(2 * TCP_KEEP_ALIVE.as_secs() + 3);

/// A second handle of a connection. The connection closes when both are dropped.
pub(super) struct Reset(Option<Socket>);

impl Reset {
    /// Drops the bytes that are unsent at the close. Otherwise the kernel would go on trying to deliver them for minutes.
    pub(super) fn discard_unsent(self) {
        if let Some(socket) = self.0 {
            // It fails only if the connection is gone.
            let _ = socket.set_linger(Some(Duration::ZERO));
        }
    }
}

/// How this agent connects to servers.
#[derive(Clone, Debug, Default)]
pub struct Dialer {
    /// `bind_addr`, which is the address that firewalls admit. If it is missing or a wildcard, the system chooses.
    pub source: Option<IpAddr>,
    pub tls: Policy,
    /// If set, they are the only way to the servers of other datacenters.
    pub gateways: Option<Arc<Gateways>>,
}

impl Dialer {
    /// Connects, performs the TLS handshake if the policy asks for it, and sends the first byte. The caller sets the
    /// time limit.
    pub async fn dial(&self, address: SocketAddr, kind: FirstByte) -> io::Result<BoxedStream> {
        Ok(self.dial_resettable(address, kind).await?.0)
    }

    /// Only a session that goes straight to its server can be reset.
    #[inline(never)]
    pub(super) fn dial_resettable(
        &self,
        address: SocketAddr,
        kind: FirstByte,
    ) -> BoxFuture<'_, io::Result<(BoxedStream, Reset)>> {
        Box::pin(async move {
            if let Some((gateways, datacenter)) = self.gateways.as_ref().zip(self.tls.datacenter()) {
                return Ok((gateways.dial(datacenter, address, kind).await?, Reset(None)));
            }

            let mut socket = self.connect(address).await?;
            match kind {
                FirstByte::Raft => platform::sockets::limit_unacknowledged(&socket, RAFT_UNACKNOWLEDGED)?,
                FirstByte::Session => platform::sockets::limit_unacknowledged(&socket, SESSION_UNACKNOWLEDGED)?,
                _ => {}
            }
            let reset = Reset((kind == FirstByte::Session).then(|| SockRef::from(&socket).try_clone()).transpose()?);

            let mut stream: BoxedStream = match self.tls.caller() {
                Some(caller) => {
                    socket.write_all(&[TLS]).await?;
                    Box::new(caller.connect(socket).await?)
                }
                None => Box::new(socket),
            };
            stream.write_all(&[kind.byte()]).await?;
            stream.flush().await?;
            Ok((stream, reset))
        })
    }

    /// Only connects. The port need not be an RPC port.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        if let Some(source) =
            self.source.filter(|source| !source.is_unspecified() && source.is_ipv4() == address.is_ipv4())
        {
            socket.bind(SocketAddr::new(source, 0))?;
        }
        let stream = socket.connect(address).await?;
        prepare(&stream)?;
        Ok(stream)
    }
}

/// A dialer that lets the system choose the source address.
impl From<Policy> for Dialer {
    fn from(tls: Policy) -> Self {
        Dialer { tls, ..Dialer::default() }
    }
}
