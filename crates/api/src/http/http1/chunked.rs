//! Decodes a request body with `Transfer-Encoding: chunked` (RFC 9112, 7.1).
//!
//! Invariants: each line must end with CR LF, because proxies disagree about other line ends. Extensions and trailers
//! are limited and ignored.

use super::decoder::take_data;
use super::error::BodyError;

/// The longest line, as in Go's server.
const LINE_BYTES_MAX: usize = 4096;
/// The limit for all extensions and trailers of a body. They do not count as its size.
const IGNORED_BYTES_MAX: usize = 16 << 10;
const SIZE_DIGITS_MAX: usize = 16;

/// A position in a chunked body.
#[derive(Default)]
pub(super) struct Chunked {
    next: Part,
    ignored_bytes: usize,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Part {
    #[default]
    Size,
    /// This many bytes of a chunk.
    Data(u64),
    /// The line break after a chunk.
    DataEnd,
    Trailer,
    Nothing,
}

impl Chunked {
    pub(super) fn has_ended(&self) -> bool {
        self.next == Part::Nothing
    }

    /// Appends the data in `input` to `out`. Returns how much of `input` it has used; pass the rest again.
    pub(super) fn decode(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<usize, BodyError> {
        let mut used = 0;
        while used < input.len() && !self.has_ended() {
            if let Part::Data(length) = &mut self.next {
                used += take_data(&input[used..], length, out);
                if *length == 0 {
                    self.next = Part::DataEnd;
                }
            } else {
                let Some(line) = first_line(&input[used..])? else { break };
                self.next = self.after(line)?;
                used += line.len() + 2;
            }
        }
        Ok(used)
    }

    fn after(&mut self, line: &[u8]) -> Result<Part, BodyError> {
        match self.next {
            Part::DataEnd if line.is_empty() => Ok(Part::Size),
            Part::Trailer if line.is_empty() => Ok(Part::Nothing),
            Part::Trailer if is_header(line) => self.ignore(line).map(|()| Part::Trailer),
            Part::Size => {
                let (digits, extension) =
                    line.split_at(line.iter().take_while(|byte| byte.is_ascii_hexdigit()).count());
                let after_spaces = extension.iter().find(|byte| !matches!(byte, b' ' | b'\t'));
                if digits.len() > SIZE_DIGITS_MAX || after_spaces.is_some_and(|byte| *byte != b';') {
                    return Err(BodyError::Chunks);
                }
                self.ignore(extension)?;
                let size = str::from_utf8(digits).ok().and_then(|digits| u64::from_str_radix(digits, 16).ok());
                size.map(|size| if size == 0 { Part::Trailer } else { Part::Data(size) }).ok_or(BodyError::Chunks)
            }
            _ => Err(BodyError::Chunks),
        }
    }

    fn ignore(&mut self, bytes: &[u8]) -> Result<(), BodyError> {
        self.ignored_bytes += bytes.len();
        if self.ignored_bytes < IGNORED_BYTES_MAX { Ok(()) } else { Err(BodyError::Chunks) }
    }
}

/// The first line without its end. `None` if it is incomplete.
fn first_line(input: &[u8]) -> Result<Option<&[u8]>, BodyError> {
    let end = input.iter().take(LINE_BYTES_MAX).position(|byte| matches!(byte, b'\r' | b'\n'));
    match end.map(|end| input.split_at(end)) {
        Some((line, [b'\r', b'\n', ..])) => Ok(Some(line)),
        Some((_, [b'\r'])) => Ok(None),
        None if input.len() < LINE_BYTES_MAX => Ok(None),
        _ => Err(BodyError::Chunks),
    }
}

fn is_header(line: &[u8]) -> bool {
    let block = [line, b"\r\n\r\n"].concat();
    httparse::parse_headers(&block, &mut [httparse::EMPTY_HEADER]).is_ok()
}
