//! The task that writes one channel's messages to one peer, and connects when it has to.
//!
//! Invariants: messages are written in the order of the queue, and at most once.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use net::rpc::BoxedStream;
use raft::eraftpb::{Message, MessageType};
use replica::{Channel, RaftMessage};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc::Receiver;

use super::{BUFFER_KEPT, IDLE, PeerConnection, WRITE_WAIT, connect, within, write_parcel, write_steadily};
use crate::{Inbox, Request};

/// Messages are written together up to this size.
const WRITE_TOGETHER: usize = 64 << 10;
const BACK_OFF_MIN: Duration = Duration::from_millis(20);
const BACK_OFF_MAX: Duration = Duration::from_millis(500);

/// The term in which this server last led or followed.
#[derive(Debug, Clone, Default)]
pub(super) struct Term(Arc<AtomicU64>);

impl Term {
    pub(super) fn note(&self, sent: &Message) {
        if matches!(sent.get_msg_type(), MessageType::MsgAppend | MessageType::MsgAppendResponse) {
            self.0.store(sent.term, Ordering::Relaxed);
        }
    }

    /// The next leader sends the same entries, and needs the link for them.
    fn outdates(&self, queued: &Message) -> bool {
        queued.get_msg_type() == MessageType::MsgAppend && queued.term < self.0.load(Ordering::Relaxed)
    }
}

pub(super) struct Line {
    pub way: PeerConnection,
    pub number: u64,
    pub kind: Channel,
    pub term: Term,
    pub inbox: Inbox,
}

impl Line {
    /// Sends queued messages. Returns after [`IDLE`] without messages.
    pub(super) async fn carry(self, mut parcels: Receiver<RaftMessage>) {
        let mut back_off = BACK_OFF_MIN;
        let mut stream = None;
        let mut out = Vec::new();

        while let Ok(Some(first)) = tokio::time::timeout(IDLE, self.next(&mut parcels, &mut stream)).await {
            self.gather(first, &mut parcels, &mut out);
            match self.write(stream.take(), &out).await {
                Ok(open) => {
                    stream = Some(open);
                    back_off = BACK_OFF_MIN;
                }
                Err(error) => {
                    self.way.links.sent(self.number, &self.way.address, Some(error.to_string()));
                    self.inbox.offer(Request::Unreachable { number: self.number });
                    self.pause(back_off, &mut parcels).await;
                    back_off = (back_off * 2).min(BACK_OFF_MAX);
                }
            }

            if out.capacity() > 2 * BUFFER_KEPT {
                out = Vec::new();
            }
        }
    }

    /// Waits for a message, and drops the connection if the peer closes it. Otherwise the first append or vote after a
    /// restart of the peer would be lost.
    async fn next(&self, parcels: &mut Receiver<RaftMessage>, stream: &mut Option<BoxedStream>) -> Option<RaftMessage> {
        if let Some(open) = stream.as_mut() {
            tokio::select! {
                biased;
                _ = open.read_u8() => {}
                parcel = parcels.recv() => return parcel,
            }
            *stream = None;
        }
        parcels.recv().await
    }

    fn gather(&self, first: RaftMessage, parcels: &mut Receiver<RaftMessage>, out: &mut Vec<u8>) {
        out.clear();
        let queued = std::iter::once(first).chain(std::iter::from_fn(|| parcels.try_recv().ok()));
        for parcel in queued.filter(|parcel| !self.term.outdates(&parcel.message)) {
            write_parcel(out, &parcel);
            if out.len() >= WRITE_TOGETHER {
                return;
            }
        }
    }

    async fn write(&self, stream: Option<BoxedStream>, bytes: &[u8]) -> std::io::Result<BoxedStream> {
        let PeerConnection { address, greeting, dialer, links } = &self.way;
        let mut open = match stream {
            Some(open) => open,
            None => {
                let open = connect(address, greeting, dialer).await?;
                links.sent(self.number, address, None);
                open
            }
        };

        write_steadily(&mut open, bytes).await?;
        within(WRITE_WAIT, open.flush()).await?;
        Ok(open)
    }

    /// Waits after a failure, and drops the messages that it has made useless.
    async fn pause(&self, back_off: Duration, parcels: &mut Receiver<RaftMessage>) {
        let pause = back_off.mul_f64(rand::random_range(0.5..1.5));
        tokio::time::sleep(pause).await;

        // The newest append stays. The peer's response to it tells the leader at once what is missing.
        let kept = usize::from(self.kind == Channel::Entries);
        for _ in kept..parcels.len() {
            let _ = parcels.try_recv();
        }
    }
}
