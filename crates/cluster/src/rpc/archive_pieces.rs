//! Archives as streams of pieces, so that no agent holds a whole one while it saves it.
//!
//! Invariants: a stream that fails ends with an error, and a reader that stalls does not keep an old state alive.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use backup::Pieces;
use bytes::{Bytes, BytesMut};
use net::rpc::BoxedStream;
use server::Archive;
use tokio::io::AsyncReadExt as _;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

const PIECE_BYTES: usize = 64 << 10;
const PIECES_AHEAD: usize = 16;
/// How long a reader may take for one piece.
const STALL_MAX: Duration = Duration::from_secs(600);

type Sender = mpsc::Sender<io::Result<Bytes>>;

struct Channel(Sender);

impl Write for Channel {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = Handle::current().block_on(self.0.send_timeout(Ok(Bytes::copy_from_slice(bytes)), STALL_MAX));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encodes an archive on another thread.
pub(crate) fn of_archive(archive: Archive) -> Pieces {
    let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
    let mut out = BufWriter::with_capacity(PIECE_BYTES, Channel(sender.clone()));
    let written = tokio::task::spawn_blocking(move || {
        let written = archive.write(&mut out);
        // After an error, dropping the buffer would wait for the reader again.
        drop(out.into_parts());
        written.map_err(io::Error::other)
    });
    tokio::spawn(async move {
        if let Err(error) = written.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            let _ = sender.send(Err(error)).await;
        }
    });
    pieces
}

/// The rest of a connection, of which `first` was read already.
pub(crate) fn of_connection(first: Vec<u8>, mut stream: BoxedStream) -> Pieces {
    let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
    tokio::spawn(async move {
        let mut next = Ok(Bytes::from(first));
        while let (true, Ok(())) = (next.is_ok(), sender.send(next).await) {
            let mut piece = BytesMut::with_capacity(PIECE_BYTES);
            next = tokio::select! {
                () = sender.closed() => return,
                read = stream.read_buf(&mut piece) => match read {
                    Ok(0) => return,
                    read => read.map(|_| piece.freeze()),
                },
            };
        }
    });
    pieces
}
