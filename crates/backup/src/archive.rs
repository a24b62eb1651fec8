//! Writes an archive to a file with a label, loads it, and verifies it.

use std::fs::File;
use std::io::{self, BufWriter, PipeReader, Read, Seek as _, Write};

use age::x25519::Identity;
use bytes::{Buf as _, Bytes};
use platform::files::FileExt as _;
use replica::codec;
use state::snapshot::{Record, Restore};
use state::{Index, Limits};
use tokio::sync::mpsc;
use wire::archive::SnapshotMeta;
use wire::state_bin;

use crate::encryption::{Identities, LabelStanza, Recipient, fingerprint, new_identity};
use crate::label::{self, GZIP_BYTES, Label};
use crate::origin::{Contents, Origin};

/// Far more than a server could hold in memory.
const STATE_BYTES_MAX: u64 = 1 << 40;
/// A larger state is built in parts of this size. As a whole, it would double the memory of the leader.
const PART_BYTES: usize = 8 << 20;
/// The bit in the fourth byte of gzip's header that announces a comment.
const GZIP_COMMENT: u8 = 0x10;

/// An archive on its way.
pub type Pieces = mpsc::Receiver<io::Result<Bytes>>;

/// Reads pieces. It blocks.
pub(crate) struct PiecesReader(Pieces, Bytes);

impl PiecesReader {
    pub(crate) fn new(pieces: Pieces) -> Self {
        PiecesReader(pieces, Bytes::new())
    }
}

impl Read for PiecesReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.1.is_empty() {
            let Some(piece) = self.0.blocking_recv() else { return Ok(0) };
            self.1 = piece?;
        }
        (&mut self.1).reader().read(buffer)
    }
}

/// Decodes every record of an archive as a restore does, and checks the sums. On an error, the caller must discard what
/// `each` has got.
pub fn load(archive: impl Read, mut each: impl FnMut(Record) + Send) -> Result<SnapshotMeta, String> {
    read_state(archive, |mut reader| {
        while let Some(batch) = reader.next_batch()? {
            codec::read_records(&batch)?.into_iter().for_each(&mut each);
        }
        Ok(())
    })
}

/// Builds the state of an archive with the code of a restore, and drops it.
fn build(archive: impl Read) -> Result<SnapshotMeta, String> {
    read_state(archive, |mut reader| {
        let index = Index(reader.header().last_index);
        let (mut restore, mut bytes) = (Restore::new(Limits::default(), index), 0);
        while let Some(batch) = reader.next_batch()? {
            codec::read_records(&batch)?.into_iter().for_each(|record| restore.add(record));
            bytes += batch.records().map(|(_, body)| body.len()).sum::<usize>();
            if bytes >= PART_BYTES {
                drop(std::mem::replace(&mut restore, Restore::new(Limits::default(), index)).finish());
                bytes = 0;
            }
        }
        drop(restore.finish());
        Ok(())
    })
}

fn read_state(
    archive: impl Read,
    decode: impl FnOnce(state_bin::Reader<&mut PipeReader>) -> Result<(), codec::Error> + Send,
) -> Result<SnapshotMeta, String> {
    let (mut state, mut writer) = io::pipe().map_err(|error| go::reason(&error))?;
    std::thread::scope(|scope| {
        let decoder = scope.spawn(move || {
            let decoded = state_bin::Reader::new(&mut state).map_err(codec::Error::from).and_then(decode);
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

/// Keeps the error of a reader, which its consumer would report as damage.
struct Watched<R>(R, Option<io::Error>);

impl<R: Read> Read for Watched<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| self.1.insert(error).kind().into())
    }
}

/// Reads a whole backup. With a label, its checksum proves that it is the file from which a state was built. Otherwise
/// the state is built now. An error says nothing about the backup. It blocks.
pub fn verify(mut backup: impl Read) -> io::Result<Contents> {
    let head = label::read_head(&mut backup)?;
    if let Some(label) = Label::read(&head) {
        let (checksum, bytes) = label::checksum(&head, backup)?;
        if bytes == label.bytes && checksum != label.checksum {
            return Ok(Contents::Damaged { origin: Some(label.origin), reason: "its checksum is wrong".to_owned() });
        }
        return Ok(label.judge(bytes));
    }
    let contents = label::inspect(&head, 0);
    let Contents::Archive(origin) = &contents else { return Ok(contents) };
    let mut rest = Watched(backup, None);
    match (build(Read::chain(&head[..], &mut rest)), rest.1) {
        (Ok(_), _) => Ok(contents),
        (Err(_), Some(error)) => Err(error),
        (Err(reason), None) => Ok(Contents::Damaged { origin: Some(origin.clone()), reason }),
    }
}

/// Writes the archive to an empty file, builds its state from the disk, fills the label in, and syncs it. It blocks.
///
/// The writer has only public keys. So it adds a key of its own, which it forgets after the check.
#[expect(clippy::disallowed_methods, reason = "runs in the lane of its target")]
pub(crate) fn write_verified(pieces: Pieces, mut file: &File, recipients: &[Recipient]) -> Result<Label, String> {
    let (own, stanza, archive) = (new_identity(), LabelStanza::default(), PiecesReader::new(pieces));
    let written = if recipients.is_empty() {
        write_plain(archive, file)
    } else {
        encrypt(archive, file, recipients, (&own, &stanza))
    };
    let failed = |error| format!("failed to write the archive: {}", go::reason(&error));
    let bytes =
        written.and_then(|()| platform::files::sync_all(file)).and_then(|()| file.stream_position()).map_err(failed)?;

    forget_cached(file);
    let keys = Identities(vec![own]);
    let plain = file.rewind().and_then(|()| keys.open(file)).map_err(|error| go::reason(&error));
    let meta = plain.and_then(build).map_err(|error| format!("the archive does not load: {error}"))?;

    let origin = Origin { keys: fingerprint(recipients), ..Origin::of(&meta) };
    let mut label = Label { origin, bytes, ..Label::default() };
    fill_in(&mut label, file, &stanza).and_then(|()| platform::files::sync_all(file)).map_err(failed)?;
    file.rewind().and_then(|()| keys.open(file)).map_err(failed)?;
    Ok(label)
}

/// Without this, a check would read the page cache.
pub(crate) fn forget_cached(file: &File) {
    platform::files::forget_cached(file, 0);
}

fn fill_in(label: &mut Label, mut file: &File, stanza: &LabelStanza) -> io::Result<()> {
    file.rewind()?;
    let mut head = label::read_head(file)?;
    let place = label::place(&head);
    if Label::read(&head).is_none() {
        return Err(io::Error::other("the label is missing"));
    }
    head[place.clone()].copy_from_slice(label.text().as_bytes());
    label.checksum = label::checksum(&head, file)?.0;
    head[place].copy_from_slice(label.text().as_bytes());
    stanza.authenticate(&mut head);
    file.write_all_at(&head, 0)
}

fn write_plain(mut archive: PiecesReader, mut file: &File) -> io::Result<()> {
    let mut header = [0; GZIP_BYTES];
    archive.read_exact(&mut header)?;
    if std::mem::replace(&mut header[3], GZIP_COMMENT) != 0 {
        return Err(io::Error::other("it does not begin like a snapshot archive"));
    }
    file.write_all(&[&header, Label::default().text().as_bytes(), b"\0"].concat())?;
    copy(archive, file).map(drop)
}

fn encrypt(
    archive: PiecesReader,
    file: &File,
    recipients: &[Recipient],
    (own, stanza): (&Identity, &LabelStanza),
) -> io::Result<()> {
    let own = own.to_public();
    let keys = recipients.iter().chain([&own]).map(|recipient| recipient as &dyn age::Recipient);
    let all = [stanza as &dyn age::Recipient].into_iter().chain(keys);
    let encrypted = age::Encryptor::with_recipients(all).map_err(io::Error::other)?.wrap_output(file)?;
    copy(archive, encrypted)?.finish().map(drop)
}

fn copy<W: Write>(mut archive: PiecesReader, out: W) -> io::Result<W> {
    let mut out = BufWriter::with_capacity(256 << 10, out);
    io::copy(&mut archive, &mut out)?;
    out.into_inner().map_err(io::IntoInnerError::into_error)
}
