//! Checks a segment while the log is in use.

use std::io::Read;
use std::path::Path;

use replica::StoreError;

use crate::segment::{self, HEADER, ReadResult};
use crate::{files, unreadable};

const READ_AT_ONCE: u64 = 256 << 10;

/// Checks that the first `length` bytes are intact records. They are read from the disk, not from the kernel's cache.
pub(crate) fn verify_segment(path: &Path, length: u64) -> Result<(), StoreError> {
    let file = files::open_to_read(path).map_err(|error| unreadable(path, &error))?;
    platform::files::forget_cached(&file, length);
    let (mut rest, mut bytes, mut base) = (file.take(length), Vec::new(), 0);
    while (base as u64) < length {
        let read = (&mut rest).take(READ_AT_ONCE.max(bytes.len() as u64)).read_to_end(&mut bytes);
        if read.map_err(|error| unreadable(path, &error))? == 0 {
            return Err(segment::damaged(path, base, "missing end; record"));
        }
        let mut at = 0;
        loop {
            match segment::read(&bytes, at) {
                ReadResult::Record(_, body) => at += HEADER + body.len(),
                ReadResult::End | ReadResult::Short => break,
                ReadResult::Wrong(reason) => return Err(segment::damaged(path, base + at, reason)),
            }
        }
        bytes.drain(..at);
        base += at;
    }
    Ok(())
}
