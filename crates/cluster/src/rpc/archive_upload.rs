//! Passes on an archive that is being restored, so that no agent holds a whole one.
//!
//! Invariants: an upload that fails never reaches the next server completely.

use std::io;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use net::rpc::BoxedStream;
use server::Upload;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio_util::io::ReaderStream;

use crate::Error;

const PIECE_BYTES: usize = 64 << 10;
/// A server that has no leader reads nothing, so no more than the buffers of the sockets was sent to it.
const KEPT_BYTES_MAX: usize = 16 << 20;

/// An upload that keeps its beginning, so that another server can get it if one refuses.
pub(crate) struct Rewindable<'a> {
    rest: Upload<'a>,
    /// All that was read; `None` once that is too much, or after an error.
    kept: Option<Vec<u8>>,
}

impl<'a> Rewindable<'a> {
    pub(crate) fn new(upload: Upload<'a>) -> Self {
        Rewindable { rest: upload.fuse().boxed(), kept: Some(Vec::new()) }
    }

    /// The upload from its beginning.
    pub(crate) fn rewind(&mut self) -> Result<Upload<'_>, Error> {
        let Rewindable { rest, kept } = self;
        let lost = || Error::other("the leader was lost during the restore, and nothing was changed. Try again");
        let first = Bytes::copy_from_slice(kept.as_deref().ok_or_else(lost)?);
        let rest = rest.inspect(move |piece| match (piece, kept.as_mut()) {
            (Ok(piece), Some(bytes)) if bytes.len() + piece.len() <= KEPT_BYTES_MAX => bytes.extend_from_slice(piece),
            _ => *kept = None,
        });
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }
}

/// The rest of a connection, of which `first` was read already.
pub(crate) fn of_connection(first: Vec<u8>, connection: &mut BoxedStream) -> Upload<'_> {
    stream::iter([Ok(Bytes::from(first))]).chain(ReaderStream::with_capacity(connection, PIECE_BYTES)).boxed()
}

/// Writes an upload to a connection. Only errors of the upload are returned: the response explains a failed write.
pub(super) async fn send(mut upload: Upload<'_>, connection: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    // The server cannot tell a failure from the end. So the last piece waits until the upload has ended.
    let mut last = Bytes::new();
    while let Some(piece) = upload.try_next().await? {
        if !piece.is_empty() && connection.write_all(&std::mem::replace(&mut last, piece)).await.is_err() {
            return Ok(());
        }
    }
    if connection.write_all(&last).await.is_ok() {
        let _ = connection.shutdown().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io;

    use bytes::Bytes;
    use futures_util::{StreamExt as _, TryStreamExt as _, stream};

    use super::{KEPT_BYTES_MAX, Rewindable, send};

    #[tokio::test]
    async fn only_the_beginning_of_an_upload_is_sent_twice() {
        let pieces = [Bytes::from("a"), Bytes::from("b"), vec![b'c'; KEPT_BYTES_MAX].into()];
        let mut upload = Rewindable::new(stream::iter(pieces.clone().map(Ok)).boxed());
        let begun: Vec<Bytes> = upload.rewind().unwrap().take(2).try_collect().await.unwrap();
        assert_eq!(begun.concat(), b"a");
        let whole: Vec<Bytes> = upload.rewind().unwrap().try_collect().await.unwrap();
        assert!(whole.concat() == pieces.concat());
        assert!(upload.rewind().is_err());
    }

    #[tokio::test]
    async fn an_upload_that_fails_at_its_end_is_not_passed_on_completely() {
        let pieces = [Ok("a".into()), Ok("b".into()), Ok(Bytes::new()), Err(io::ErrorKind::TimedOut.into())];
        let mut sent = Vec::new();
        assert!(send(stream::iter(pieces).boxed(), &mut sent).await.is_err());
        assert_eq!(sent, b"a");
    }
}
