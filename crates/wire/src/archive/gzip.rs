//! Gzip decompression with Consul's error messages.
//!
//! Not here: the offset at which a deflate stream is corrupt. Consul prints it, but `flate2` does not report it.

use std::io::{self, Chain, Cursor, Read};

use flate2::read::MultiGzDecoder;

use super::Error;

/// The size of a gzip member's fixed header.
const HEADER: usize = 10;

/// At most this many unread bytes are counted.
const MAX_DRAIN: u64 = 64 << 20;

/// A decompressor whose errors read as Go's do.
pub(super) struct Gzip<R: Read>(MultiGzDecoder<Chain<Cursor<Vec<u8>>, R>>);

/// Checks the first header at once, to distinguish input that is not gzip from damaged gzip.
pub(super) fn open<R: Read>(mut input: R) -> Result<Gzip<R>, Error> {
    let refused = |cause: &dyn std::fmt::Display| Error::at("failed to decompress snapshot", cause);
    let mut start = Vec::with_capacity(HEADER);
    input.by_ref().take(HEADER as u64).read_to_end(&mut start).map_err(|error| refused(&error))?;
    match start.as_slice() {
        [] => return Err(refused(&"EOF")),
        short if short.len() < HEADER => return Err(refused(&"unexpected EOF")),
        [0x1f, 0x8b, 8, ..] => {}
        _ => return Err(refused(&"gzip: invalid header")),
    }
    Ok(Gzip(MultiGzDecoder::new(Cursor::new(start).chain(input))))
}

/// Reads to the end, which verifies the checksum. Returns how many bytes were left.
pub(super) fn drain<R: Read>(gzip: &mut Gzip<R>) -> Result<u64, Error> {
    io::copy(&mut gzip.take(MAX_DRAIN), &mut io::sink()).map_err(|error| Error::new(error.to_string()))
}

impl<R: Read> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(in_go_words)
    }
}

fn in_go_words(error: io::Error) -> io::Error {
    let text = match error.kind() {
        io::ErrorKind::UnexpectedEof => "unexpected EOF",
        // flate2 does not have separate error kinds for the different forms of corruption.
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => match error.to_string() {
            text if text.contains("checksum") => "gzip: invalid checksum",
            text if text.contains("header") => "gzip: invalid header",
            _ => "flate: corrupt input",
        },
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}
