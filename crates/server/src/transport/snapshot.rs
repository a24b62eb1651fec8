//! Sends and receives a snapshot, on a connection of its own.
//!
//! After the handshake come the message, the state in frames, and an empty frame. The receiver replies with the byte 1
//! once the state is on its disk, or with 0 and a frame that says why it is not.
//!
//! Invariants: every wait for the peer has a limit. A server receives one snapshot at a time, and a newer one replaces
//! the one that it is receiving.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft::eraftpb::MessageType;
use replica::{RaftMessage, SnapshotMeta, codec, message};
use state::State;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::{
    GREETING_MAX, Handshake, PeerConnection, RaftReceiver, connect, frame, read_frame, within, write_parcel,
    write_steadily,
};
use crate::Request;

/// The state is encoded in pieces of this size. No frame may be larger.
const PIECE: usize = 256 << 10;
/// The size of the frames that are sent. One of them crosses a link of 16 kbit/s within [`STALL`].
const FRAME: usize = 32 << 10;
/// The longest time that is allowed for the network's buffers to drain.
const DRAIN_MAX: Duration = Duration::from_secs(120);
/// The time limit for one frame.
const STALL: Duration = Duration::from_secs(20);
/// The receiver must store a snapshot at least this fast.
const STORED_BYTES_PER_SECOND: u64 = 4 << 20;
/// The pause after the first failure. It doubles up to 16 s.
const BACK_OFF: Duration = Duration::from_secs(1);
const DOUBLINGS_MAX: u32 = 4;
const STORED: u8 = 1;

/// The pause before a snapshot is sent again.
pub(super) fn back_off(failures: u32) -> Duration {
    BACK_OFF * (1 << failures.saturating_sub(1).min(DOUBLINGS_MAX))
}

pub(super) async fn send(way: &PeerConnection, parcel: &RaftMessage, state: State) -> io::Result<()> {
    let mut stream = connect(&way.address, &way.greeting, &way.dialer).await?;
    let began = tokio::time::Instant::now();
    let (frames, mut encoded) = mpsc::channel(2);
    let encoding = tokio::task::spawn_blocking(move || {
        let mut out = io::BufWriter::with_capacity(PIECE, FrameWriter(frames));
        codec::write_snapshot(&state, &mut out).map_err(io::Error::other)?;
        out.flush()
    });
    let (mut out, mut bytes) = (Vec::new(), 0);
    write_parcel(&mut out, parcel);
    within(STALL, stream.write_all(&out)).await?;
    while let Some(frame) = encoded.recv().await {
        bytes += frame.len() as u64;
        write_steadily(&mut stream, &frame).await?;
    }
    encoding.await.map_err(io::Error::other)??;
    out.clear();
    frame(&mut out, &[]);
    // On a slow link, the last frames are still on their way.
    let drain = began.elapsed().min(DRAIN_MAX);
    within(STALL + drain + Duration::from_secs(bytes / STORED_BYTES_PER_SECOND), async {
        stream.write_all(&out).await?;
        stream.flush().await?;
        if stream.read_u8().await? == STORED {
            return Ok(());
        }
        read_frame(&mut stream, &mut out, GREETING_MAX).await?;
        Err(io::Error::other(format!("the server cannot store it: {}", String::from_utf8_lossy(&out))))
    })
    .await
}

/// The snapshot that is being received.
#[derive(Debug)]
pub(crate) struct Reception {
    /// Its term, and the token that ends it.
    current: Mutex<(u64, CancellationToken)>,
    /// Held while a thread decodes and stores it.
    thread: Arc<Semaphore>,
}

impl Default for Reception {
    fn default() -> Self {
        Reception { current: Mutex::default(), thread: Arc::new(Semaphore::new(1)) }
    }
}

impl Reception {
    /// Ends the current transfer, unless that is from a later leader. Its sender may have lost power.
    fn take_over(&self, term: u64) -> io::Result<CancellationToken> {
        let mut current = self.current.lock();
        if term < current.0 && !current.1.is_cancelled() {
            return Err(io::Error::other("a later leader is sending a snapshot"));
        }
        std::mem::replace(&mut *current, (term, CancellationToken::new())).1.cancel();
        Ok(current.1.clone())
    }
}

impl RaftReceiver {
    pub(super) async fn receive_snapshot<S>(self, mut stream: S, greeting: &Handshake) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut bytes = Vec::new();
        within(STALL, read_frame(&mut stream, &mut bytes, message::BYTES_MAX)).await?;
        let parcel = message::decode(&bytes).filter(|parcel| parcel.message.get_msg_type() == MessageType::MsgSnapshot);
        let parcel = parcel.ok_or(io::ErrorKind::InvalidData)?;
        let replaced = self.snapshots.take_over(parcel.message.term)?;
        let _over = replaced.clone().drop_guard();
        let from = &greeting.address;
        tracing::info!(target: "agent.server.raft", from, "receiving a snapshot");
        let stored = replaced.run_until_cancelled(self.store(&mut stream, &parcel, from)).await;
        let mut reply = vec![STORED];
        match stored.ok_or_else(|| io::Error::other("another snapshot has replaced this one"))? {
            Ok(state) => {
                let sender = from.as_str().into();
                self.inbox.offer(Request::Step {
                    parcel: Box::new(parcel),
                    sender,
                    state: Some(Box::new(state)),
                    bytes: 0,
                });
            }
            Err(error) => {
                tracing::warn!(target: "agent.server.raft", from, %error, "a snapshot could not be received");
                // Compat: a server before 0.9 would take any reply for success.
                if !greeting.reads_errors {
                    return Err(error);
                }
                let text = error.to_string();
                reply[0] = 0;
                frame(&mut reply, &text.as_bytes()[..text.len().min(GREETING_MAX)]);
            }
        }
        within(STALL, async {
            stream.write_all(&reply).await?;
            stream.flush().await
        })
        .await
    }

    /// Reads the state, and writes it to disk before raft acknowledges it.
    #[expect(clippy::disallowed_methods, reason = "writes on one blocking thread")]
    async fn store<S: AsyncRead + Unpin>(
        &self,
        stream: &mut S,
        parcel: &RaftMessage,
        sender: &str,
    ) -> io::Result<State> {
        let thread = Arc::clone(&self.snapshots.thread).acquire_owned();
        let one = within(STALL, async { thread.await.map_err(io::Error::other) }).await?;
        let (data_dir, limits, meta) =
            (self.data_dir.clone(), self.limits, parcel.message.get_snapshot().get_metadata());
        let meta = SnapshotMeta { index: meta.index, term: meta.term };
        let (frames, received) = mpsc::channel(2 * PIECE / FRAME);
        let (answer, accepted) = oneshot::channel();
        let offer = Request::OfferSnapshot { parcel: Box::new(parcel.clone()), sender: sender.into(), answer };
        let inbox = self.inbox.clone();
        let storing = tokio::task::spawn_blocking(move || {
            let _one = one;
            let mut frames = FrameReader { frames: received, piece: io::Cursor::default(), has_ended: false };
            let state = codec::read_state(&mut frames, limits).map_err(io::Error::other)?;
            if !frames.has_ended {
                return Err(io::ErrorKind::InvalidData.into());
            }
            // The server may have changed its history during the transfer, so it is asked last.
            inbox.force_send(offer);
            if accepted.blocking_recv() != Ok(true) {
                return Err(io::Error::other("it has another history, or waits for a repair"));
            }
            if let Some(dir) = &data_dir {
                let write = &mut |out: &mut dyn Write| codec::write_snapshot(&state, out).map_err(io::Error::other);
                disk::write_snapshot(dir, meta, write).map_err(io::Error::other)?;
            }
            Ok(state)
        });
        loop {
            let mut piece = Vec::new();
            within(STALL, read_frame(stream, &mut piece, PIECE)).await?;
            let is_last = piece.is_empty();
            if frames.send(piece).await.is_err() || is_last {
                return storing.await.map_err(io::Error::other)?;
            }
        }
    }
}

/// Turns written data into frames.
struct FrameWriter(mpsc::Sender<Vec<u8>>);

impl Write for FrameWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (piece, mut out) = (&bytes[..bytes.len().min(PIECE)], Vec::new());
        // An empty frame would end the snapshot.
        if !piece.is_empty() {
            piece.chunks(FRAME).for_each(|part| frame(&mut out, part));
            self.0.blocking_send(out).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads the data of frames as one stream. It is an error if they stop before the empty one.
struct FrameReader {
    frames: mpsc::Receiver<Vec<u8>>,
    piece: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

impl Read for FrameReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = Read::read(&mut self.piece, out)?;
        if read > 0 || self.has_ended || out.is_empty() {
            return Ok(read);
        }
        let piece = self.frames.blocking_recv().ok_or(io::ErrorKind::ConnectionAborted)?;
        (self.has_ended, self.piece) = (piece.is_empty(), io::Cursor::new(piece));
        Read::read(&mut self.piece, out)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::{FRAME, FrameWriter, PIECE, Reception, back_off, mpsc};
    use crate::transport::{FRAME_HEAD, split_head};

    #[test]
    fn state_is_sent_in_small_frames() {
        let (frames, mut encoded) = mpsc::channel(1);
        FrameWriter(frames).write_all(&vec![7; PIECE]).unwrap();

        let bytes = encoded.try_recv().unwrap();
        let lengths = bytes.chunks(FRAME_HEAD + FRAME).map(|frame| split_head(*frame.first_chunk().unwrap()).0);
        assert_eq!(lengths.collect::<Vec<_>>(), [FRAME; PIECE / FRAME]);
    }

    #[test]
    fn later_leader_replaces_a_transfer_and_an_earlier_one_does_not() {
        let reception = Reception::default();
        let first = reception.take_over(5).unwrap();
        let second = reception.take_over(6).unwrap();
        assert!(first.is_cancelled() && reception.take_over(5).is_err() && !second.is_cancelled());
        second.cancel();
        assert!(reception.take_over(2).is_ok(), "a recovered cluster may have a lower term");
    }

    #[test]
    fn pauses_double_up_to_a_limit() {
        assert_eq!([1, 2, 5, u32::MAX].map(|failures| back_off(failures).as_secs()), [1, 2, 16, 16]);
    }
}
