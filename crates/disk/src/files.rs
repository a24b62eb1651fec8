//! The file operations of the log, as traits so that tests can make them fail, and a reserve of file descriptors for
//! the time when the process has used up all others.

use std::fs::{File, ReadDir};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use platform::files::{FileExt, NULL_DEVICE, Options, is_bad_block, is_out_of_descriptors};

use crate::private;

/// Files that are only held open, so that closing one frees a descriptor. Global, because the limit is per process.
static RESERVE: Mutex<Vec<File>> = Mutex::new(Vec::new());
/// The log has one file open and needs one or two more briefly; a snapshot may be written at the same time.
const RESERVED: usize = 8;

/// Calls `open`. If the process is out of descriptors, closes a reserved one and tries again.
pub(crate) fn with_reserve<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match open() {
            Err(error) if is_out_of_descriptors(&error) => {
                let spare = RESERVE.lock().unwrap_or_else(PoisonError::into_inner).pop();
                // If another thread takes the descriptor first, the next one is given up.
                drop(spare.ok_or(error)?);
            }
            opened => {
                refill_reserve();
                return opened;
            }
        }
    }
}

/// Fills the reserve up again. Call this right after closing files, before others take the free descriptors.
pub(crate) fn refill_reserve() {
    let mut reserve = RESERVE.lock().unwrap_or_else(PoisonError::into_inner);
    while reserve.len() < RESERVED
        && let Ok(file) = File::open(NULL_DEVICE)
    {
        reserve.push(file);
    }
}

pub(crate) fn open(path: &Path, options: &Options) -> io::Result<File> {
    with_reserve(|| options.open(path))
}

pub(crate) fn open_to_read(path: &Path) -> io::Result<File> {
    with_reserve(|| File::open(path))
}

pub(crate) fn list(dir: &Path) -> io::Result<ReadDir> {
    with_reserve(|| std::fs::read_dir(dir))
}

/// Whether an error is a temporary resource shortage rather than a disk failure.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    let has_no_room = matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge | ErrorKind::OutOfMemory
    );
    has_no_room || error.kind() == ErrorKind::Interrupted || is_out_of_descriptors(error)
}

/// Whether the error of a read means that the data is gone, and not that access to it was refused.
pub(crate) fn is_loss(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) || is_bad_block(error)
}

/// Opens files for writing.
pub(crate) trait Files: Send + Sync + 'static {
    type File: LogFile;
    /// Opens or creates a file.
    fn open(&self, path: &Path) -> io::Result<Self::File>;
}

/// A file that is written to.
pub(crate) trait LogFile: Send + Sync {
    fn write_all_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Returns when everything written is on stable storage.
    fn sync_data(&mut self) -> io::Result<()>;
    fn set_len(&mut self, length: u64) -> io::Result<()>;
}

/// The operating system's files.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RealFiles;

impl Files for RealFiles {
    type File = File;

    fn open(&self, path: &Path) -> io::Result<File> {
        open(path, private().create(true).truncate(false).write(true))
    }
}

impl LogFile for File {
    fn write_all_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        FileExt::write_all_at(self, bytes, offset)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        platform::files::sync_data(self)
    }

    fn set_len(&mut self, length: u64) -> io::Result<()> {
        File::set_len(self, length)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use nix::errno::Errno;

    use super::{RESERVED, with_reserve};

    #[test]
    fn the_reserve_is_given_up_and_filled_again() {
        let after = |mut refusals: usize| {
            with_reserve(|| {
                let is_refused = refusals > 0;
                refusals = refusals.saturating_sub(1);
                if is_refused { Err(io::Error::from(Errno::EMFILE)) } else { Ok(()) }
            })
        };
        after(0).unwrap();
        for _ in 0..3 {
            after(RESERVED / 2).unwrap();
        }
        assert_eq!(after(1000).unwrap_err().raw_os_error(), Some(Errno::EMFILE as i32));
        after(0).unwrap();
        after(1).unwrap();
    }
}
