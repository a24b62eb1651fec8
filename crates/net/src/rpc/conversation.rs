//! The server's side of one net/rpc conversation.
//!
//! Invariants: calls are handled one at a time, in order. If the client disconnects, the running call is dropped. If it
//! stops reading a response, the conversation times out.
//! Not here: opening the transport (a dedicated connection or a multiplexed stream).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;
use tracing::debug;
use wire::msgpack;
use wire::rpc::{Empty, Fault, RequestHeader, ResponseHeader};

use super::inbox::{Budget, Inbox, Message, ReadTimeout, ReceiveError};
use super::serve::{Handler, Limits};
use crate::tls::rpc::Policy;

/// Responses up to this size are written together with their header. Larger ones are not copied.
const ONE_PIECE: usize = 16 * 1024;

/// State shared by all conversations of a server.
#[derive(Clone)]
pub(super) struct Common {
    pub(super) handler: Arc<dyn Handler>,
    pub(super) limits: Limits,
    pub(super) budget: Budget,
    pub(super) tls: Policy,
    /// The caller has shown no certificate, and may only ask for one.
    pub(super) is_enrollment: bool,
    /// The certificate in which such a caller has shown its key.
    pub(super) shown: Option<Bytes>,
}

/// Why a conversation ended early.
#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error("{0}")]
    ReceiveError(ReceiveError),
    #[error("server cannot decode request: {0}")]
    Header(msgpack::Error),
    #[error("failed to write response: {0}")]
    Answer(io::Error),
}

/// What carries a conversation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Connection,
    /// A stream of a session. Its client learns that it may keep the stream for later calls.
    Stream,
}

/// Serves calls until the client closes the stream.
pub(super) async fn converse<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    transport: Transport,
    peer: SocketAddr,
    common: &Common,
) {
    match answer_all(stream, transport, peer, common).await {
        // A disconnect is not an error.
        Ok(()) | Err(Broken::ReceiveError(ReceiveError::Ended | ReceiveError::Io(_))) => {}
        Err(error) => {
            if !matches!(error, Broken::Answer(_)) {
                metrics::counter!("consul.rpc.request_error").increment(1);
            }
            debug!(%peer, %error, "RPC error");
        }
    }
}

async fn answer_all<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    transport: Transport,
    peer: SocketAddr,
    common: &Common,
) -> Result<(), Broken> {
    let patience = ReadTimeout { grace: common.limits.message_grace, bytes_per_second: common.limits.bytes_per_second };
    let mut inbox = Inbox::new(common.budget.of(peer.ip())).with_header_max(common.limits.header_max);
    let mut must_tell = transport == Transport::Stream;

    loop {
        let next = inbox.next(stream, Some(patience)).await;
        let Message { header, body } = next.map_err(Broken::ReceiveError)?;
        let RequestHeader { service_method, seq } = msgpack::from_slice(&header).map_err(Broken::Header)?;
        let answer = {
            let call = if common.is_enrollment {
                common.handler.enroll(&service_method, body, common.shown.clone())
            } else {
                common.handler.call(&service_method, body, peer)
            };
            tokio::select! {
                biased;
                answer = call => answer,
                () = inbox.until_gone(stream) => return Ok(()),
            }
        };
        let (Fault { text: error, kind: error_kind }, body) = match answer {
            Ok(body) => (Fault::default(), body),
            // An empty text would read as success.
            Err(fault) if fault.text.is_empty() => ("rpc: error without a message".to_owned().into(), empty()),
            Err(fault) => (fault, empty()),
        };
        let keeps_stream = std::mem::take(&mut must_tell);
        let header = ResponseHeader { error, error_kind, keeps_stream, seq, service_method };
        send(stream, &header, body, common.limits).await.map_err(Broken::Answer)?;
        metrics::counter!("consul.rpc.request").increment(1);
    }
}

fn empty() -> Vec<u8> {
    msgpack::to_vec(&Empty {}).unwrap_or_default()
}

async fn send<S: AsyncWrite + Unpin>(
    stream: &mut S,
    header: &ResponseHeader,
    body: Vec<u8>,
    limits: Limits,
) -> io::Result<()> {
    let mut first =
        Vec::with_capacity(64 + header.service_method.len() + header.error.len() + body.len().min(ONE_PIECE));
    msgpack::write_to(&mut first, header).map_err(io::Error::other)?;
    let second = if body.len() <= ONE_PIECE {
        first.extend_from_slice(&body);
        Bytes::new()
    } else {
        Bytes::from(body)
    };
    for mut rest in [Bytes::from(first), second] {
        while !rest.is_empty() {
            // The timeout is for each piece: a client may read a long response slowly, but must not stop reading.
            timeout(limits.answer_stall, stream.write_buf(&mut rest)).await??;
        }
    }
    timeout(limits.answer_stall, stream.flush()).await??;
    Ok(())
}
