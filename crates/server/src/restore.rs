//! Restores an archive while it arrives.
//!
//! Invariants:
//! - The state is replaced only after the upload has ended without an error, and its checksums were verified.
//! - One restore at a time writes to the log. If it fails or its future is dropped, an empty entry abandons it.
//! - From [`Level::REPAIR`] on, only a few pieces of the archive are in memory at a time.
//!
//! Not here: what the entries mean, and the limit on the duration of a restore (`replica::restore`).

use std::any::Any;
use std::io::{self, Read};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use replica::restore::{self, ARCHIVE_MAX, PAUSE_MAX_NS};
use state::{Level, Outcome};
use tokio::sync::{MutexGuard, mpsc, oneshot};
use tokio::time::timeout;

use crate::{Error, Locks, Request, Server, WRITE_WAIT, Write};

/// An archive that arrives in pieces of any size.
pub type Upload<'a> = BoxStream<'a, io::Result<Bytes>>;

const PAUSE_MAX: Duration = Duration::from_nanos(PAUSE_MAX_NS.unsigned_abs());
/// How many pieces of an upload, and how many log entries, wait for their next step.
const AHEAD: usize = 4;

impl Server {
    /// Replaces the current state with an archive. The new state is durable when this returns.
    #[inline(never)]
    pub fn restore_snapshot<'a>(&'a self, archive: Upload<'a>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if self.stage().is_some() {
                return Err(refused(
                    "a snapshot cannot be restored while Curule leads a migration. Finish it or roll it back first",
                ));
            }
            metrics::counter!("consul.raft.restore").increment(1);
            let _timer = net::meter::Timer::start(metrics::histogram!("consul.raft.restoreUserSnapshot"));
            match self.require_level(Level::REPAIR).await {
                Ok(()) => self.restore_as_stream(archive).await,
                Err(Error::Refused(remedy)) if self.has_peers() => self.restore_whole(archive, &remedy).await,
                Err(Error::Refused(_)) => self.restore_alone(archive).await,
                Err(error) => Err(error),
            }
        })
    }

    async fn restore_as_stream(&self, archive: Upload<'_>) -> Result<(), Error> {
        let mut run = Run::begin(self).await?;
        let (sender, mut entries) = mpsc::channel(AHEAD);
        let unpacking = read_on_thread(archive, move |archive| {
            let send = &mut |entry| sender.blocking_send(entry).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe));
            restore::stream(rand::random(), archive, send)
        });
        let replicating = async {
            while let Some(entry) = timeout(PAUSE_MAX, entries.recv()).await.map_err(|_| too_slow())? {
                run.append(entry).await?;
            }
            Ok::<(), Error>(())
        };
        let (last, ()) = tokio::try_join!(unpacking, replicating)?;
        run.complete(last).await
    }

    /// Below [`Level::REPAIR`], a sole server stores the archive's state as its snapshot.
    async fn restore_alone(&self, archive: Upload<'_>) -> Result<(), Error> {
        let limits = self.shared.config.limits;
        let (state, index) = read_on_thread(archive, move |archive| restore::read(archive, limits)).await?;
        self.require_level(state.level()).await?;
        let (answer, restored) = oneshot::channel();
        self.inbox.send(Request::Restore { state: Box::new(state), archive: index, answer })?;
        self.await_answer(restored).await?
    }

    /// Below [`Level::REPAIR`], each server collects the compressed archive in memory.
    async fn restore_whole(&self, mut archive: Upload<'_>, remedy: &state::Error) -> Result<(), Error> {
        let mut whole = Vec::new();
        while let Some(piece) = next_piece(&mut archive).await? {
            if whole.len() + piece.len() > ARCHIVE_MAX {
                return Err(too_large(remedy));
            }
            whole.extend_from_slice(&piece);
        }
        let (whole, limits) = (Bytes::from(whole), self.shared.config.limits);
        let level = read_on_thread(futures_util::stream::iter([Ok(whole.clone())]).boxed(), move |archive| {
            restore::read(archive, limits).map(|(state, _)| state.level())
        });
        self.require_level(level.await?).await?;
        self.restore_through_the_log(&whole).await
    }

    /// Replicates a compressed archive, so that all servers restore it at the same log index.
    pub(crate) async fn restore_through_the_log(&self, archive: &[u8]) -> Result<(), Error> {
        if archive.len() > ARCHIVE_MAX {
            return Err(too_large(&"a live migration cannot copy it. Move the data with a snapshot instead"));
        }
        Run::begin(self).await?.complete(restore::entries(rand::random(), archive)).await
    }
}

/// The one restore that may write to the log.
struct Run<'a> {
    server: &'a Server,
    /// Whether the log may have entries of this restore, but not its last one.
    is_open: bool,
    _turn: MutexGuard<'a, ()>,
}

impl<'a> Run<'a> {
    async fn begin(server: &'a Server) -> Result<Self, Error> {
        let turn = timeout(WRITE_WAIT, server.shared.restoring.lock()).await;
        let turn = turn.map_err(|_| refused("another restore is in progress. Try again when it has ended"))?;
        Ok(Run { server, is_open: false, _turn: turn })
    }

    async fn append(&mut self, entry: Vec<u8>) -> Result<(), Error> {
        self.server.require_room()?;
        self.is_open = true;
        match self.server.await_answer(self.queue(entry)).await?? {
            Outcome::Failed(error) => Err(Error::BadArchive(error.to_string())),
            _ => Ok(()),
        }
    }

    async fn complete(mut self, entries: impl IntoIterator<Item = Vec<u8>>) -> Result<(), Error> {
        for entry in entries {
            self.append(entry).await?;
        }
        self.is_open = false;
        Ok(())
    }

    /// A burst of other writes must not fail a long restore, so a full queue takes its one entry too.
    fn queue(&self, data: Vec<u8>) -> oneshot::Receiver<Result<Outcome, Error>> {
        let (answer, outcome) = oneshot::channel();
        self.server.inbox.force_send(Request::Write(Write { data, locks: Locks::None, answer }));
        outcome
    }
}

impl Drop for Run<'_> {
    /// The entry is queued before the next restore gets its turn. If it is lost, the leader abandons the restore later.
    fn drop(&mut self) {
        if self.is_open {
            tracing::warn!(target: "agent.server", "a restore was interrupted; it has no effect unless its whole archive is in the log");
            drop(self.queue(Vec::new()));
        }
    }
}

/// Lets `read` read the upload on a blocking thread. If the future is dropped, its input ends.
async fn read_on_thread<T: Send + 'static>(
    mut archive: Upload<'_>,
    read: impl FnOnce(Arriving) -> Result<T, String> + Send + 'static,
) -> Result<T, Error> {
    let (sender, pieces) = mpsc::channel(AHEAD);
    let reading = async {
        let read = tokio::task::spawn_blocking(move || read(Arriving { pieces, rest: Bytes::new() })).await;
        read.map_err(|error| Error::BadArchive(error.to_string()))?.map_err(Error::BadArchive)
    };
    let feeding = async move {
        while let Some(piece) = next_piece(&mut archive).await?
            && sender.send(piece).await.is_ok()
        {}
        Ok::<(), Error>(())
    };
    tokio::try_join!(feeding, reading).map(|((), read)| read)
}

async fn next_piece(archive: &mut Upload<'_>) -> Result<Option<Bytes>, Error> {
    let piece = timeout(PAUSE_MAX, archive.next()).await.map_err(|_| too_slow())?;
    piece.transpose().map_err(|error| Error::BadArchive(format!("failed to read the archive: {error}")))
}

/// An upload for a thread that may block.
struct Arriving {
    pieces: mpsc::Receiver<Bytes>,
    rest: Bytes,
}

impl Read for Arriving {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(piece) = self.pieces.blocking_recv() else { return Ok(0) };
            self.rest = piece;
        }
        let length = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

/// Frees a state that a restore has discarded, without holding up the replica's thread.
pub(crate) fn free(discarded: Option<Box<dyn Any + Send>>) {
    if let Some(discarded) = discarded {
        // If no thread starts, it is freed here.
        let _ = std::thread::Builder::new().name("free".to_owned()).spawn(move || drop(discarded));
    }
}

fn refused(text: &'static str) -> Error {
    state::Error::failed(text).into()
}

fn too_slow() -> Error {
    Error::BadArchive("failed to restore snapshot: the archive arrives too slowly".to_owned())
}

fn too_large(remedy: &dyn std::fmt::Display) -> Error {
    Error::BadArchive(format!("the archive is too large: it has more than {} MiB, so {remedy}", ARCHIVE_MAX >> 20))
}
