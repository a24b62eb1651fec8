//! The tar of a snapshot archive: regular files with short names, one after the other.
//!
//! Invariants: the headers have the bytes that Consul writes. Reading takes a bounded amount of memory.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read, Write};

use tar::{Archive, EntryType, Header};

use super::Error;

const BLOCK: usize = 512;
/// The largest number in a size field of octal digits. A larger file follows an extended header (PAX) with its size.
const OCTAL_SIZE_MAX: u64 = (8 << 30) - 1;
/// How much may lie between two files. The library keeps extended headers in memory; Go allows 1 MiB for one.
const HEADER_BYTES_MAX: u64 = (1 << 20) + 3 * BLOCK as u64;

/// Writes one file of exactly `size` bytes.
pub(super) fn write_file<W: Write>(
    out: &mut W,
    name: &str,
    size: u64,
    modified: u64,
    content: impl Read,
) -> io::Result<()> {
    out.write_all(&headers(name, size, modified)?)?;
    if io::copy(&mut content.take(size), out)? < size {
        return Err(io::Error::new(ErrorKind::UnexpectedEof, "EOF"));
    }
    io::copy(&mut io::repeat(0).take(size.next_multiple_of(BLOCK as u64) - size), out).map(drop)
}

/// Two blocks of zeros end the archive.
pub(super) fn write_end<W: Write>(out: &mut W) -> io::Result<()> {
    out.write_all(&[0; 2 * BLOCK])
}

/// The header blocks of a file.
fn headers(name: &str, size: u64, modified: u64) -> io::Result<Vec<u8>> {
    if size <= OCTAL_SIZE_MAX {
        return header(name, EntryType::Regular, size, modified);
    }
    // The number at the start is the length of the whole record. It has two digits for every size.
    let record = format!(" size={size}\n");
    let record = format!("{}{record}", record.len() + 2);
    let mut out = header(&format!("PaxHeaders.0/{name}"), EntryType::XHeader, record.len() as u64, 0)?;
    out.extend_from_slice(record.as_bytes());
    out.resize(2 * BLOCK, 0);
    // Compat: Go leaves the field at zero when it cannot hold the size.
    out.extend(header(name, EntryType::Regular, 0, modified)?);
    Ok(out)
}

fn header(name: &str, kind: EntryType, size: u64, modified: u64) -> io::Result<Vec<u8>> {
    let mut header = Header::new_ustar();
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mtime(modified);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_device_major(0)?;
    header.set_device_minor(0)?;
    header.set_cksum();
    // Compat: Go writes six digits, and the library seven.
    let sum = format!("{:06o}\0 ", header.cksum()?);
    header.as_old_mut().cksum.copy_from_slice(sum.as_bytes());
    Ok(header.as_bytes().to_vec())
}

/// A file that is being read.
pub(super) struct Entry<'a> {
    pub(super) name: String,
    pub(super) size: u64,
    content: &'a mut dyn Read,
}

impl Entry<'_> {
    pub(super) fn copy<W: Write>(self, out: &mut W) -> io::Result<()> {
        if io::copy(self.content, out)? < self.size { Err(unexpected_eof()) } else { Ok(()) }
    }
}

/// Passes each file to `take`, and stops after the end of the archive.
pub(super) fn read_each(
    input: &mut dyn Read,
    mut take: impl FnMut(Entry<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let meter = Meter::default();
    let failed = |error| Error::at("failed reading snapshot", &meter.explain(error));
    let mut archive = Archive::new(Metered { input, meter: &meter });
    meter.allowed.set(HEADER_BYTES_MAX);
    for file in archive.entries().map_err(failed)? {
        let mut file = file.map_err(failed)?;
        // Links, directories and sparse files have no place in a snapshot.
        if file.header().entry_type() != EntryType::Regular {
            return Err(failed(invalid()));
        }
        let (name, size) = (String::from_utf8_lossy(&file.path_bytes()).into_owned(), file.size());
        meter.allowed.set(size.saturating_add(HEADER_BYTES_MAX));
        take(Entry { name, size, content: &mut file })?;
    }
    // The library stops after the first block of zeros.
    let mut last = Vec::new();
    archive.into_inner().take(BLOCK as u64).read_to_end(&mut last).map_err(failed)?;
    if last.is_empty() || last == [0; BLOCK] { Ok(()) } else { Err(failed(invalid())) }
}

/// Limits the library's input, and notes what became of it. The library's errors have no types.
#[derive(Default)]
struct Meter {
    allowed: Cell<u64>,
    has_ended: Cell<bool>,
    has_failed: Cell<bool>,
}

impl Meter {
    /// An error of the library in Go's words.
    fn explain(&self, error: io::Error) -> io::Error {
        match (self.has_failed.get(), self.has_ended.get()) {
            (true, _) => error,
            (false, true) => unexpected_eof(),
            (false, false) => invalid(),
        }
    }
}

struct Metered<'a> {
    input: &'a mut dyn Read,
    meter: &'a Meter,
}

impl Read for Metered<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Meter { allowed, has_ended, has_failed } = self.meter;
        let read = self.input.read(buffer).and_then(|length| {
            let too_long = || io::Error::new(ErrorKind::InvalidData, "archive/tar: header field too long");
            allowed.set(allowed.get().checked_sub(length as u64).ok_or_else(too_long)?);
            has_ended.set(length == 0 && !buffer.is_empty());
            Ok(length)
        });
        has_failed.set(read.is_err());
        read
    }
}

fn invalid() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "archive/tar: invalid tar header")
}

fn unexpected_eof() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "unexpected EOF")
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read};

    use super::{BLOCK, EntryType, Error, header, headers, read_each, write_end, write_file};

    const SIZE: std::ops::Range<usize> = 124..136;

    /// The name and the size of the first file, or the error.
    fn first(mut archive: impl Read) -> String {
        let found = read_each(&mut archive, |file| Err(Error::new(format!("{} {}", file.name, file.size))));
        found.unwrap_err().to_string().replace("failed reading snapshot: ", "")
    }

    #[test]
    fn headers_have_the_bytes_of_consul() {
        let mut golden = Vec::new();
        flate2::read::GzDecoder::new(&include_bytes!("golden.snap")[..]).read_to_end(&mut golden).unwrap();
        let theirs = tar::Header::from_byte_slice(&golden[..BLOCK]);
        assert_eq!(headers("meta.json", theirs.size().unwrap(), theirs.mtime().unwrap()).unwrap(), golden[..BLOCK]);
    }

    #[test]
    fn a_file_of_8_gib_says_so_in_an_extended_header() {
        let small = headers("state.bin", (8 << 30) - 1, 1_700_000_000).unwrap();
        assert_eq!((small.len(), &small[SIZE]), (BLOCK, &b"77777777777\0"[..]));
        assert_eq!(first(&small[..]), "state.bin 8589934591");

        // As Go writes it: the record, then a header whose size is zero.
        let large = headers("state.bin", 8 << 30, 1_700_000_000).unwrap();
        assert_eq!(large.len(), 3 * BLOCK);
        assert_eq!(&large[..23], b"PaxHeaders.0/state.bin\0");
        assert_eq!(large[156], b'x');
        assert_eq!(&large[BLOCK..BLOCK + 20], b"19 size=8589934592\n\0");
        assert_eq!(&large[2 * BLOCK..][SIZE], b"00000000000\0");
        assert_eq!(first(&large[..]), "state.bin 8589934592");
        assert_eq!(first(&headers("state.bin", 1 << 62, 0).unwrap()[..]), "state.bin 4611686018427387904");
    }

    #[test]
    fn sizes_in_bytes_are_read_too() {
        let with_size = |size: [u8; 12]| {
            let mut header = tar::Header::from_byte_slice(&headers("state.bin", 1, 0).unwrap()).clone();
            header.as_old_mut().size = size;
            header.set_cksum();
            first(&header.as_bytes()[..])
        };
        assert_eq!(with_size([0x80, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 7]), "state.bin 8589934599");
        assert_eq!(with_size([0xff; 12]), "archive/tar: invalid tar header");
    }

    #[test]
    fn what_follows_an_extended_header_is_the_file() {
        let record = b"30 mtime=1700000000.123456789\n14 path=other\n";
        let mut archive = header("x", EntryType::XHeader, record.len() as u64, 0).unwrap();
        archive.extend_from_slice(record);
        archive.resize(2 * BLOCK, 0);
        write_file(&mut archive, "state.bin", 3, 0, &b"abc"[..]).unwrap();
        write_end(&mut archive).unwrap();
        let mut content = Vec::new();
        read_each(&mut &archive[..], |file| file.copy(&mut content).map_err(|error| Error::at("", &error))).unwrap();
        assert_eq!((first(&archive[..]).as_str(), &content[..]), ("other 3", &b"abc"[..]));
        for end in [BLOCK + 10, 2 * BLOCK, 2 * BLOCK + 10] {
            assert_eq!(first(&archive[..end]), "unexpected EOF", "{end}");
        }
    }

    #[test]
    fn links_and_huge_headers_are_refused() {
        assert_eq!(
            first(&header("state.bin", EntryType::Symlink, 0, 0).unwrap()[..]),
            "archive/tar: invalid tar header"
        );
        for kind in [EntryType::XHeader, EntryType::GNULongName] {
            let huge = header("x", kind, 1 << 30, 0).unwrap();
            assert_eq!(first(huge.chain(io::repeat(b'a'))), "archive/tar: header field too long");
        }
    }
}
