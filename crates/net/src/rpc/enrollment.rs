//! Connections of client agents that have no certificate yet: TLS without a client certificate, for asking for one.
//!
//! Invariants: such a connection reaches only [`super::Handler::enroll`], and is limited in time and in bytes.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use tracing::warn;
use wire::msgpack;
use wire::rpc::{RequestHeader, ResponseHeader};

use super::conversation::{Common, Transport, converse};
use super::dialer::Dialer;
use super::inbox::{Budget, Inbox};
use super::stream::BoxedStream;
use crate::tls::io_error_text;

/// The first byte of such a connection. TLS follows, and in it calls, without another first byte.
pub(super) const ENROLLMENT: u8 = 7;
/// Enough for a signing request and a JWT.
const REQUEST_BYTES_MAX: u64 = 128 << 10;
const HANDSHAKE_WAIT: Duration = Duration::from_secs(5);
/// The server may have to wait for a leader, and the leader for Vault.
const CALL_WAIT: Duration = Duration::from_secs(30);

pub(super) async fn serve(stream: BoxedStream, peer: SocketAddr, common: &Common) {
    let Some(acceptor) = common.tls.enrollment_acceptor() else {
        return warn!(%peer, "refusing a request for a certificate: auto_encrypt.allow_tls or the server's certificate is not set");
    };
    let stream = match timeout(HANDSHAKE_WAIT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return warn!(%peer, error = io_error_text(&error), "TLS handshake failed"),
        Err(_) => return,
    };
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|der| Bytes::copy_from_slice(der));
    let (reader, writer) = tokio::io::split(stream);
    let mut stream = tokio::io::join(reader.take(REQUEST_BYTES_MAX), writer);
    // A budget of its own, so that anonymous callers cannot use up that of the agents.
    let common =
        Common { is_enrollment: true, shown, budget: Budget::new(common.limits.buffered_max), ..common.clone() };
    let _ = timeout(CALL_WAIT, converse(&mut stream, Transport::Connection, peer, &common)).await;
}

/// Makes one call on such a connection.
pub async fn enroll(server: SocketAddr, dialer: &Dialer, method: &str, args: &[u8]) -> Result<Bytes, String> {
    let caller = dialer.tls.caller().ok_or("TLS is not configured")?;
    let header = RequestHeader { service_method: method.to_owned(), seq: 1 };
    let header = msgpack::to_vec(&header).map_err(|error| error.to_string())?;
    let send = async {
        let mut socket = dialer.connect(server).await?;
        socket.write_all(&[ENROLLMENT]).await?;
        let mut stream = caller.connect(socket).await?;
        stream.write_all(&[&header, args].concat()).await?;
        stream.flush().await.map(|()| stream)
    };
    let sent = timeout(HANDSHAKE_WAIT, send).await.unwrap_or_else(|late| Err(late.into()));
    let mut stream = sent.map_err(|error| format!("error establishing connection: {error}"))?;

    let mut inbox = Inbox::new(Budget::new(wire::rpc::MAX_MESSAGE));
    let answer = timeout(CALL_WAIT, inbox.next(&mut stream, None)).await.map_err(|_| "the server did not answer")?;
    let answer = answer.map_err(|error| error.to_string())?;
    let header: ResponseHeader = msgpack::from_slice(&answer.header).map_err(|error| error.to_string())?;
    if header.error.is_empty() { Ok(answer.body) } else { Err(header.error) }
}
