//! Reads messages from a stream of bytes.
//!
//! Invariants: memory grows with the bytes that arrived, not with announced lengths, and is freed between messages;
//! all inboxes that share a [`Budget`] hold no more than it allows.
//! Not here: decoding a message's header and body.

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};
use tokio::time::{Instant, timeout_at};
use wire::msgpack::ValueScanner;
use wire::rpc::{Extent, MessageScanner};

use crate::shares::Shares;

/// The start of a message is read onto the stack, so a stream that waits has no buffer. Most messages fit.
const ROOM_FIRST: usize = 4 * 1024;
/// By how much the buffer grows while a message arrives.
const ROOM_MORE: usize = 16 * 1024;
/// Maximum number of bytes that are read ahead while a call is answered. Only reading shows that the other side is
/// gone, and a client that waits for its responses does not send more than this meanwhile.
const AHEAD_MAX: usize = 64 * 1024;
/// Messages up to this length are not counted in a budget: there is at most one for each stream, and streams are
/// limited.
const FREE: usize = 64 * 1024;

/// Limits the bytes in all inboxes of a server together, except for those up to [`FREE`].
#[derive(Clone, Debug)]
pub(super) struct Budget {
    shares: Arc<Mutex<Shares<Option<IpAddr>>>>,
    address: Option<IpAddr>,
}

impl Budget {
    pub(super) fn new(max: usize) -> Budget {
        Budget { shares: Arc::new(Mutex::new(Shares::new(max))), address: None }
    }

    /// The share of one address.
    pub(super) fn of(&self, address: IpAddr) -> Budget {
        Budget { shares: Arc::clone(&self.shares), address: Some(address) }
    }
}

/// The bytes that an inbox holds, counted in the budget until this is dropped.
struct Share {
    budget: Budget,
    mine: usize,
}

impl Share {
    /// Changes the count to `len` bytes. Returns whether the budget allows that.
    fn set(&mut self, len: usize) -> bool {
        let now = if len > FREE { len } else { 0 };
        if now == self.mine {
            return true;
        }
        let (mut shares, holder) = (self.budget.shares.lock(), [self.budget.address]);
        shares.give_back(&holder, std::mem::replace(&mut self.mine, now));
        let is_allowed = now == 0 || shares.allows(&self.budget.address, now);
        shares.take(&holder, now);
        is_allowed
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// How slowly a message may arrive.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadTimeout {
    /// The time allowed for any message, regardless of its size.
    pub(super) grace: Duration,
    /// The rate at which a message must arrive if it takes longer.
    pub(super) bytes_per_second: u64,
}

impl ReadTimeout {
    fn until(self, begun: Instant, arrived: usize) -> Instant {
        let earned = (arrived as u64).saturating_mul(1000) / self.bytes_per_second.max(1);
        begun + self.grace + Duration::from_millis(earned)
    }
}

/// Why there is no message.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReceiveError {
    #[error("EOF")]
    Ended,
    /// The stream ended within a message.
    #[error("unexpected EOF")]
    Cut,
    #[error("{0}")]
    Io(io::Error),
    #[error("malformed message: {0}")]
    Malformed(wire::msgpack::Error),
    #[error("request header exceeds limits.rpc_max_header_bytes ({0})")]
    LongHeader(usize),
    #[error("message arrived too slowly")]
    Late,
    /// The inboxes of this address hold too many bytes.
    #[error("too much data buffered for incomplete messages")]
    Crowded,
}

/// A whole message.
pub(super) struct Message {
    pub(super) header: Bytes,
    pub(super) body: Bytes,
}

pub(super) struct Inbox {
    buffer: BytesMut,
    scanner: MessageScanner,
    share: Share,
    header_max: usize,
}

impl Inbox {
    pub(super) fn new(budget: Budget) -> Inbox {
        Inbox {
            buffer: BytesMut::new(),
            scanner: MessageScanner::new(),
            share: Share { budget, mine: 0 },
            header_max: usize::MAX,
        }
    }

    /// Refuses a message as soon as its header is longer than this.
    pub(super) fn with_header_max(self, header_max: usize) -> Inbox {
        Inbox { header_max, ..self }
    }

    /// Whether nothing of the next message has arrived.
    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Reads the next message. It may begin at any time, but then has to arrive as fast as `patience` asks for. If a
    /// call is cancelled, the next one continues with the same message.
    pub(super) async fn next<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        patience: Option<ReadTimeout>,
    ) -> Result<Message, ReceiveError> {
        // The last message has been dealt with.
        self.share.set(self.buffer.len());
        let mut begun = None;
        loop {
            if self.buffer.get(..self.header_max).is_some_and(|start| ValueScanner::new().advance(start) == Ok(None)) {
                return Err(ReceiveError::LongHeader(self.header_max));
            }
            if let Some(extent) = self.scanner.advance(&self.buffer).map_err(ReceiveError::Malformed)? {
                return Ok(self.take(extent));
            }
            if !self.buffer.is_empty() && begun.is_none() {
                begun = Some(Instant::now());
            }
            let limit = patience.zip(begun).map(|(patience, begun)| patience.until(begun, self.buffer.len()));
            let read = match limit {
                // Boxed, so that a stream that waits does not keep room for a timer.
                Some(limit) => Box::pin(timeout_at(limit, self.read(stream))).await.map_err(|_| ReceiveError::Late)?,
                None => self.read(stream).await,
            };
            match read.map_err(ReceiveError::Io)? {
                0 if self.buffer.is_empty() => return Err(ReceiveError::Ended),
                0 => return Err(ReceiveError::Cut),
                _ if self.share.set(self.buffer.len()) => {}
                _ => return Err(ReceiveError::Crowded),
            }
        }
    }

    /// Reads ahead, and returns when the other side is gone. After [`AHEAD_MAX`] bytes it stops reading and never
    /// returns; the next read will find out.
    pub(super) async fn until_gone<S: AsyncRead + Unpin>(&mut self, stream: &mut S) {
        while self.buffer.len() < AHEAD_MAX {
            match self.read(stream).await {
                Ok(0) | Err(_) => return,
                Ok(_) => {}
            }
        }
        std::future::pending().await
    }

    async fn read<S: AsyncRead + Unpin>(&mut self, stream: &mut S) -> io::Result<usize> {
        if !self.buffer.is_empty() {
            self.buffer.reserve(ROOM_MORE);
            return stream.read_buf(&mut self.buffer).await;
        }
        poll_fn(|cx| {
            let mut room = [0; ROOM_FIRST];
            let mut start = ReadBuf::new(&mut room);
            ready!(Pin::new(&mut *stream).poll_read(cx, &mut start))?;
            self.buffer.extend_from_slice(start.filled());
            Poll::Ready(Ok(start.filled().len()))
        })
        .await
    }

    fn take(&mut self, extent: Extent) -> Message {
        let mut header = self.buffer.split_to(extent.message_len).freeze();
        let body = header.split_off(extent.header_len);
        self.scanner = MessageScanner::new();
        if self.buffer.is_empty() {
            // Free the buffer: even when empty, it would keep the whole message's allocation alive.
            self.buffer = BytesMut::new();
        }
        Message { header, body }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::AsyncWriteExt as _;
    use wire::msgpack;

    use super::*;

    #[tokio::test]
    async fn an_inbox_has_no_buffer_while_it_waits_for_a_message() {
        let (mut sender, mut stream) = tokio::io::duplex(1 << 20);
        let mut inbox = Inbox::new(Budget::new(usize::MAX));
        for size in [0, ROOM_FIRST - 5, ROOM_FIRST - 4, ROOM_FIRST + 3 * ROOM_MORE] {
            assert!(inbox.next(&mut stream, None).now_or_never().is_none());
            assert_eq!(inbox.buffer.capacity(), 0);
            let [header, body] = ["h".to_owned(), "b".repeat(size)].map(|text| msgpack::to_vec(&text).unwrap());
            sender.write_all(&[&header[..], &body].concat()).await.unwrap();
            let message = inbox.next(&mut stream, None).await.unwrap();
            assert_eq!((message.header, message.body), (header.into(), body.into()));
        }
    }
}
