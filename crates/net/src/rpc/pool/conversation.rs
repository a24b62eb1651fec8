//! The client's side of one net/rpc conversation.

use bytes::Bytes;
use tokio::io::AsyncWriteExt as _;
use tokio::time::Instant;
use wire::msgpack;
use wire::rpc::{Fault, RequestHeader, ResponseHeader};

use super::{CallError, PoolLimits};
use crate::rpc::inbox::{Budget, Inbox, Message};
use crate::rpc::stream::MuxStream;

/// A stream that carries calls one after another.
pub(super) struct Conversation {
    pub(super) stream: MuxStream,
    pub(super) inbox: Inbox,
    /// The number of the last call.
    pub(super) calls: u64,
    /// When the last call was sent.
    pub(super) sent: Instant,
    /// When the last response came, if the server has said that it keeps idle streams.
    pub(super) kept_since: Option<Instant>,
    pub(super) at: StreamState,
}

/// The state of a conversation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamState {
    /// The stream can carry another call.
    Idle,
    /// At least part of a call has been sent.
    AwaitingResponse,
    /// The stream cannot be reused, and no response is pending.
    Finished,
}

impl Conversation {
    pub(super) fn new(stream: MuxStream, budget: Budget) -> Conversation {
        Conversation {
            stream,
            inbox: Inbox::new(budget),
            calls: 0,
            sent: Instant::now(),
            kept_since: None,
            at: StreamState::Idle,
        }
    }

    /// Whether this idle stream is too old for another call.
    pub(super) fn is_expired(&self, limits: &PoolLimits) -> bool {
        match self.kept_since {
            Some(answered) => answered.elapsed() >= limits.kept_stream_reuse,
            None => self.sent.elapsed() >= limits.stream_reuse,
        }
    }

    /// Sends a call. The server ignores incomplete calls.
    pub(super) async fn ask(&mut self, method: &str, args: &[u8]) -> Result<(), CallError> {
        self.calls += 1;
        self.sent = Instant::now();
        let header = RequestHeader { service_method: method.to_owned(), seq: self.calls };
        let mut request = Vec::with_capacity(64 + method.len() + args.len());
        msgpack::write_to(&mut request, &header).map_err(|_| CallError::Closed { never_sent: true })?;
        request.extend_from_slice(args);
        self.at = StreamState::AwaitingResponse;
        self.stream.write_all(&request).await.map_err(|_| CallError::Closed { never_sent: true })
    }

    /// Waits for the response: a body or an error message.
    pub(super) async fn answer(&mut self) -> Result<Result<Bytes, Fault>, CallError> {
        const BROKEN: CallError = CallError::Closed { never_sent: false };
        let Ok(Message { header, body }) = self.inbox.next(&mut self.stream, None).await else { return Err(BROKEN) };
        let Ok(header) = msgpack::from_slice::<ResponseHeader>(&header) else { return Err(BROKEN) };
        if header.seq != self.calls {
            return Err(BROKEN);
        }
        if header.error.is_empty() {
            self.kept_since = (header.keeps_stream || self.kept_since.is_some()).then(Instant::now);
            self.at = StreamState::Idle;
            return Ok(Ok(body));
        }
        // Compat: Consul closes the stream after some errors but not others, with no way to tell which. Its own pool
        // never reuses a stream after an error.
        self.at = StreamState::Finished;
        Ok(Err(Fault { text: header.error, kind: header.error_kind }))
    }
}
