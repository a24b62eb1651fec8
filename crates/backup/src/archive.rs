//! Writes an archive to a file, and loads it again.

use std::fs::File;
use std::io::{self, BufWriter, Read, Seek as _, Write};

use age::x25519::{Identity, Recipient};
use bytes::Bytes;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use state::snapshot::Record;
use tokio::sync::mpsc;
use wire::archive::SnapshotMeta;

use crate::encryption::Identities;

/// Far more than a server could hold in memory.
const STATE_BYTES_MAX: u64 = 1 << 40;

/// An archive on its way.
pub type Pieces = mpsc::Receiver<io::Result<Bytes>>;

/// Decodes every record of an archive as a restore does, and checks the sums. On an error, the caller must discard what
/// `each` has got.
pub fn load(archive: impl Read, mut each: impl FnMut(Record) + Send) -> Result<SnapshotMeta, String> {
    let (mut state, mut writer) = io::pipe().map_err(|error| go::reason(&error))?;
    std::thread::scope(|scope| {
        let decoder = scope.spawn(move || {
            let decoded = decode(&mut state, &mut each);
            // Otherwise the other side would report a broken pipe, and hide a wrong sum.
            let _ = io::copy(&mut state, &mut io::sink());
            decoded
        });
        let meta = wire::archive::read(archive, &mut writer, STATE_BYTES_MAX);
        drop(writer);
        let decoded = decoder.join().map_err(|_| "the decoder has failed".to_owned())?;
        let meta = meta.map_err(|error| error.to_string())?;
        decoded.map(|()| meta).map_err(|error| format!("failed to decode a record: {error}"))
    })
}

fn decode(state: impl Read, each: &mut impl FnMut(Record)) -> Result<(), replica::codec::Error> {
    let mut reader = wire::state_bin::Reader::new(state)?;
    while let Some(batch) = reader.next_batch()? {
        replica::codec::read_records(&batch)?.into_iter().for_each(&mut *each);
    }
    Ok(())
}

/// Writes the archive to an empty file, syncs it, and loads it from the disk. Returns the size of the file. It blocks.
///
/// The writer has only public keys. So it adds a key of its own, which it forgets after the check.
#[expect(clippy::disallowed_methods, reason = "runs in the lane of its target")]
pub(crate) fn write_verified(pieces: Pieces, mut file: &File, recipients: &[Recipient]) -> Result<u64, String> {
    let own = Identity::generate();
    let written =
        if recipients.is_empty() { copy(pieces, file).map(drop) } else { encrypt(pieces, file, recipients, &own) };
    let failed = |error| format!("failed to write the archive: {}", go::reason(&error));
    let bytes = written.and_then(|()| file.sync_all()).and_then(|()| file.stream_position()).map_err(failed)?;

    // Without this, the check would read the page cache.
    let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    let plain = file.rewind().and_then(|()| Identities(vec![own]).open(file)).map_err(|error| go::reason(&error));
    plain.and_then(|plain| load(plain, drop)).map_err(|error| format!("the archive does not load: {error}"))?;
    Ok(bytes)
}

fn encrypt(pieces: Pieces, file: &File, recipients: &[Recipient], own: &Identity) -> io::Result<()> {
    let own = own.to_public();
    let all = recipients.iter().chain([&own]).map(|recipient| recipient as &dyn age::Recipient);
    let encrypted = age::Encryptor::with_recipients(all).map_err(io::Error::other)?.wrap_output(file)?;
    copy(pieces, encrypted)?.finish().map(drop)
}

fn copy<W: Write>(mut pieces: Pieces, out: W) -> io::Result<W> {
    let mut out = BufWriter::with_capacity(256 << 10, out);
    while let Some(piece) = pieces.blocking_recv() {
        out.write_all(&piece?)?;
    }
    out.into_inner().map_err(io::IntoInnerError::into_error)
}
