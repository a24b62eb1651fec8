//! The part of tar that snapshot archives use: regular files with short names, one after the other.
//!
//! Consul writes plain ustar for files below 8 GiB. A larger file follows an extended header (PAX) with its
//! size. This is not the `tar` crate, because reading must stop at exactly the same blocks as Consul's reader,
//! with the same errors, and must not follow links.
//! Invariant: a file's content is read only up to the size its headers say.

use std::io::{self, Read, Write};

const BLOCK: usize = 512;
const MODE: u64 = 0o600;
const NAME: std::ops::Range<usize> = 0..100;
const SIZE: std::ops::Range<usize> = 124..136;
const CHECKSUM: std::ops::Range<usize> = 148..156;
const TYPE: usize = 156;
const MAGIC: std::ops::Range<usize> = 257..265;
const PREFIX: std::ops::Range<usize> = 345..500;
const FILE: u8 = b'0';
/// An extended header, which describes the file after it.
const EXTENDED: u8 = b'x';
/// The largest number in a size field of octal digits.
const OCTAL_SIZE_MAX: u64 = (8 << 30) - 1;
/// Go refuses larger extended headers.
const EXTENDED_BYTES_MAX: u64 = 1 << 20;

/// Writes one file of exactly `size` bytes.
pub(super) fn write_file<W: Write>(
    out: &mut W,
    name: &str,
    size: u64,
    modified: u64,
    content: impl Read,
) -> io::Result<()> {
    out.write_all(&headers(name, size, modified)?)?;
    let copied = io::copy(&mut content.take(size), out)?;
    if copied < size {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "EOF"));
    }
    out.write_all(&[0; BLOCK][..padding(size)])
}

/// Two blocks of zeros end the archive.
pub(super) fn write_end<W: Write>(out: &mut W) -> io::Result<()> {
    out.write_all(&[0; 2 * BLOCK])
}

/// The header blocks of a file.
fn headers(name: &str, size: u64, modified: u64) -> io::Result<Vec<u8>> {
    if size <= OCTAL_SIZE_MAX {
        return Ok(header(name, FILE, size, modified)?.to_vec());
    }
    let record = extended_record("size", &size.to_string());
    let mut out = header(&format!("PaxHeaders.0/{name}"), EXTENDED, record.len() as u64, 0)?.to_vec();
    out.extend_from_slice(record.as_bytes());
    out.resize(2 * BLOCK, 0);
    // Compat: Go leaves the field at zero when it cannot hold the size.
    out.extend_from_slice(&header(name, FILE, 0, modified)?);
    Ok(out)
}

/// `19 size=8589934592` and a line end. The number at the start is the length of the whole record, including itself.
fn extended_record(key: &str, value: &str) -> String {
    let rest = key.len() + value.len() + " =\n".len();
    let mut length = rest + 1;
    while rest + length.to_string().len() != length {
        length = rest + length.to_string().len();
    }
    format!("{length} {key}={value}\n")
}

fn header(name: &str, kind: u8, size: u64, modified: u64) -> io::Result<[u8; BLOCK]> {
    let mut block = [0; BLOCK];
    block[..name.len()].copy_from_slice(name.as_bytes());
    put_octal(&mut block[100..108], MODE)?;
    put_octal(&mut block[108..116], 0)?;
    put_octal(&mut block[116..124], 0)?;
    put_octal(&mut block[SIZE], size)?;
    put_octal(&mut block[136..148], modified)?;
    block[TYPE] = kind;
    block[MAGIC].copy_from_slice(b"ustar\x0000");
    put_octal(&mut block[329..337], 0)?;
    put_octal(&mut block[337..345], 0)?;
    let sum = checksum(&block);
    put_octal(&mut block[148..155], sum)?;
    block[155] = b' ';
    Ok(block)
}

/// Octal digits that fill all but the last byte of the field, which stays zero.
fn put_octal(field: &mut [u8], value: u64) -> io::Result<()> {
    let digits = field.len() - 1;
    let text = format!("{value:0digits$o}");
    if text.len() > digits {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "archive/tar: cannot encode header: value too large"));
    }
    field[..digits].copy_from_slice(text.as_bytes());
    Ok(())
}

/// The sum of all bytes, those of the checksum itself counting as spaces.
fn checksum(block: &[u8; BLOCK]) -> u64 {
    let all: u64 = block.iter().map(|byte| u64::from(*byte)).sum();
    let own: u64 = block[CHECKSUM].iter().map(|byte| u64::from(*byte)).sum();
    all - own + u64::from(b' ') * CHECKSUM.len() as u64
}

/// Bytes that fill the last block of a file.
fn padding(size: u64) -> usize {
    let over = usize::try_from(size % BLOCK as u64).unwrap_or(0);
    (BLOCK - over) % BLOCK
}

pub(super) struct Entry {
    pub(super) name: String,
    pub(super) size: u64,
}

/// The files of an archive in order.
pub(super) struct Files<R> {
    input: R,
    /// How many bytes of the current file were not copied yet.
    unread: u64,
    /// How many bytes fill up its last block.
    padding: usize,
}

impl<R: Read> Files<R> {
    pub(super) fn new(input: R) -> Files<R> {
        Files { input, unread: 0, padding: 0 }
    }

    /// Goes to the next file; `None` at the end, which is two blocks of zeros or the end of the input.
    pub(super) fn next(&mut self) -> io::Result<Option<Entry>> {
        self.copy(&mut io::sink())?;
        let mut block = [0; BLOCK];
        // Compat: an archive that ends within padding ends there without complaint.
        if fill(&mut self.input, &mut block[..self.padding])? < self.padding {
            return Ok(None);
        }
        self.padding = 0;
        if !self.read_block(&mut block)? {
            return Ok(None);
        }
        if block == [0; BLOCK] {
            let ended = !self.read_block(&mut block)? || block == [0; BLOCK];
            return if ended { Ok(None) } else { Err(invalid()) };
        }
        let (kind, mut entry) = parse_header(&block)?;
        let extended = match kind {
            EXTENDED => {
                let extended = self.read_extended(entry.size)?;
                if !self.read_block(&mut block)? {
                    return Err(unexpected_eof());
                }
                let (kind, file) = parse_header(&block)?;
                if kind != FILE {
                    return Err(invalid());
                }
                entry = file;
                extended
            }
            _ => Extended::default(),
        };
        entry.size = extended.size.unwrap_or(entry.size);
        entry.name = extended.name.unwrap_or(entry.name);
        self.unread = entry.size;
        self.padding = padding(entry.size);
        Ok(Some(entry))
    }

    /// Reads the content of an extended header. Its header block was read already.
    fn read_extended(&mut self, size: u64) -> io::Result<Extended> {
        if size > EXTENDED_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "archive/tar: header field too long"));
        }
        let mut records = vec![0; usize::try_from(size).unwrap_or(0)];
        let mut rest = [0; BLOCK];
        let rest = &mut rest[..padding(size)];
        if fill(&mut self.input, &mut records)? < records.len() || fill(&mut self.input, rest)? < rest.len() {
            return Err(unexpected_eof());
        }
        Extended::parse(&records).ok_or_else(invalid)
    }

    /// Copies the rest of the current file.
    pub(super) fn copy<W: Write>(&mut self, out: &mut W) -> io::Result<()> {
        let copied = io::copy(&mut self.input.by_ref().take(self.unread), out)?;
        if copied < self.unread {
            return Err(unexpected_eof());
        }
        self.unread = 0;
        Ok(())
    }

    /// False at the end of the input.
    fn read_block(&mut self, block: &mut [u8; BLOCK]) -> io::Result<bool> {
        match fill(&mut self.input, block)? {
            0 => Ok(false),
            BLOCK => Ok(true),
            _ => Err(unexpected_eof()),
        }
    }
}

/// Reads until the buffer is full or the input ends; returns how much was read.
fn fill<R: Read>(input: &mut R, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match input.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(len) => filled += len,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Values of an extended header that replace those in the file's own header.
#[derive(Debug, Default, PartialEq, Eq)]
struct Extended {
    size: Option<u64>,
    name: Option<String>,
}

impl Extended {
    /// Reads the records. Times, owners and the like are ignored.
    fn parse(mut records: &[u8]) -> Option<Extended> {
        let mut extended = Extended::default();
        while !records.is_empty() {
            let space = records.iter().position(|byte| *byte == b' ')?;
            let length: usize = std::str::from_utf8(&records[..space]).ok()?.parse().ok()?;
            let record = records.get(space + 1..length)?.strip_suffix(b"\n")?;
            let (key, value) = std::str::from_utf8(record).ok()?.split_once('=')?;
            match key {
                "size" => extended.size = Some(value.parse().ok()?),
                "path" => extended.name = Some(value.to_owned()),
                // The stored bytes of a sparse file are not its content.
                key if key.starts_with("GNU.sparse.") => return None,
                _ => {}
            }
            records = &records[length..];
        }
        Some(extended)
    }
}

/// The kind of what follows (a file, or an extended header), with its name and size.
fn parse_header(block: &[u8; BLOCK]) -> io::Result<(u8, Entry)> {
    let stated = octal(&block[CHECKSUM]).ok_or_else(invalid)?;
    if stated != checksum(block) {
        return Err(invalid());
    }
    let size = number(&block[SIZE]).ok_or_else(invalid)?;
    let mut name = text(&block[NAME]);
    let prefix = text(&block[PREFIX]);
    if block[MAGIC].starts_with(b"ustar\0") && !prefix.is_empty() {
        name = format!("{prefix}/{name}");
    }
    // Links, directories and sparse files have no place in a snapshot.
    match block[TYPE] {
        FILE | 0 => Ok((FILE, Entry { name, size })),
        EXTENDED => Ok((EXTENDED, Entry { name, size })),
        _ => Err(invalid()),
    }
}

/// The field up to its first zero byte.
fn text(field: &[u8]) -> String {
    let len = field.iter().position(|byte| *byte == 0).unwrap_or(field.len());
    String::from_utf8_lossy(&field[..len]).into_owned()
}

/// Parses an octal number, or a binary one if the top bit is set (GNU tar's format for large sizes).
fn number(field: &[u8]) -> Option<u64> {
    let Some((first, rest)) = field.split_first().filter(|(first, _)| **first & 0x80 != 0) else {
        return octal(field);
    };
    // The second bit marks a negative number.
    let first = u64::from(first & 0x7f);
    let too_large = |value: u64| value >= 1 << 55;
    let whole = rest.iter().try_fold(first, |value, byte| (!too_large(value)).then(|| value << 8 | u64::from(*byte)));
    whole.filter(|_| first & 0x40 == 0)
}

/// An octal number, padded with spaces or zero bytes.
fn octal(field: &[u8]) -> Option<u64> {
    let digits = text(field);
    let digits = digits.trim_matches(' ');
    if digits.is_empty() {
        return Some(0);
    }
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    u64::from_str_radix(digits, 8).ok()
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "archive/tar: invalid tar header")
}

fn unexpected_eof() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "unexpected EOF")
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::{BLOCK, Files, SIZE, checksum, headers, write_end, write_file};

    /// What a reader finds in a file that begins with these headers.
    fn found(headers: &[u8]) -> (String, u64) {
        let entry = Files::new(headers).next().unwrap().unwrap();
        (entry.name, entry.size)
    }

    #[test]
    fn a_file_of_8_gib_says_so_in_an_extended_header() {
        let small = headers("state.bin", (8 << 30) - 1, 1_700_000_000).unwrap();
        assert_eq!((small.len(), &small[SIZE]), (BLOCK, &b"77777777777\0"[..]));
        assert_eq!(found(&small), ("state.bin".to_owned(), (8 << 30) - 1));

        // As Go writes it: the record, then a header whose size is zero.
        let large = headers("state.bin", 8 << 30, 1_700_000_000).unwrap();
        assert_eq!(large.len(), 3 * BLOCK);
        assert_eq!(&large[..23], b"PaxHeaders.0/state.bin\0");
        assert_eq!(large[156], b'x');
        assert_eq!(&large[BLOCK..BLOCK + 20], b"19 size=8589934592\n\0");
        assert_eq!(&large[2 * BLOCK..][SIZE], b"00000000000\0");
        assert_eq!(found(&large), ("state.bin".to_owned(), 8 << 30));
        assert_eq!(found(&headers("state.bin", u64::MAX, 0).unwrap()).1, u64::MAX);
    }

    #[test]
    fn sizes_in_bytes_are_read_too() {
        let mut block: [u8; BLOCK] = headers("state.bin", 1, 0).unwrap().try_into().unwrap();
        let mut change = |size: [u8; 12]| {
            block[SIZE].copy_from_slice(&size);
            let sum = format!("{:06o}\0 ", checksum(&block));
            block[148..156].copy_from_slice(sum.as_bytes());
            Files::new(&block[..]).next().map(|entry| entry.unwrap().size).map_err(|error| error.to_string())
        };
        assert_eq!(change([0x80, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 7]), Ok((8 << 30) + 7));
        let refused = Err("archive/tar: invalid tar header".to_owned());
        assert_eq!(change([0xff; 12]), refused);
        assert_eq!(change([0x80, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0]), refused);
    }

    #[test]
    fn what_follows_an_extended_header_is_the_file() {
        let mut archive = Vec::new();
        let record = b"30 mtime=1700000000.123456789\n14 path=other\n";
        archive.extend_from_slice(&super::header("x", super::EXTENDED, record.len() as u64, 0).unwrap());
        archive.extend_from_slice(record);
        archive.resize(2 * BLOCK, 0);
        write_file(&mut archive, "state.bin", 3, 0, &b"abc"[..]).unwrap();
        write_end(&mut archive).unwrap();
        let mut files = Files::new(&archive[..]);
        assert_eq!(files.next().unwrap().unwrap().name, "other");
        let mut content = Vec::new();
        files.copy(&mut content).unwrap();
        assert_eq!(content, b"abc");
        assert!(files.next().unwrap().is_none());
        // An archive that was cut off is refused, wherever the cut is.
        for end in [BLOCK + 10, 2 * BLOCK, 2 * BLOCK + 10] {
            let mut cut = archive[..end].take(u64::MAX);
            assert!(Files::new(&mut cut).next().is_err(), "{end}");
        }
    }
}
