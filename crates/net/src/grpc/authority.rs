//! Removes an empty `:authority` from the requests of an HTTP/2 connection.
//!
//! Consul Dataplane and the controllers of consul-k8s send one. Consul accepts it, but `h2` resets the stream.
//!
//! A field cannot just be dropped, because later ones may refer to it through HPACK's dynamic table (RFC 7541). So
//! [`Filter`] keeps that table and writes every field out as a literal. Strings stay Huffman-coded, so their sizes are
//! unknown. That is safe: indexes count from the newest entry, and our table holds at least what the client's does.
//!
//! Invariants: all other frames pass unchanged. Memory is limited, and time is linear in the input.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The length of the preface that starts an HTTP/2 connection.
pub(super) const PREFACE_BYTES: usize = 24;
const HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// The limit for the headers of a request, as `h2` has it. They also fit in one frame then.
const BLOCK_BYTES_MAX: usize = 16 << 10;
/// The entries of the static table.
const STATIC_ENTRIES: usize = 61;
/// A client's table has 4,096 bytes, and each entry counts as at least 32.
const ENTRIES_MAX: usize = 128;
/// A Huffman code has at most 30 bits for a byte.
const TABLE_BYTES_MAX: usize = 4 * 4096;

/// The start of a literal `:authority`: by its static index, as text, and Huffman-coded.
const AUTHORITY: [&[u8]; 3] = [b"\x01", b"\x00\x0a:authority", b"\x00\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];

/// The client has broken the protocol or exceeded a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed or oversized HTTP/2 headers")]
pub struct Malformed;

/// A literal field without indexing, in its two encoded parts.
#[derive(Clone)]
struct Field {
    name: Vec<u8>,
    value: Vec<u8>,
}

/// Rewrites the bytes that a client sends.
pub struct Filter {
    /// How many of the next bytes pass unchanged.
    passing: usize,
    /// The frame that is arriving.
    frame: Vec<u8>,
    /// The head of the first frame and the fields of a block that is not complete yet.
    block: Option<([u8; HEAD_BYTES], Vec<u8>)>,
    /// The bytes of the frames of that block. Empty frames count too.
    block_bytes: usize,
    /// The dynamic table, newest first.
    table: VecDeque<Field>,
    table_bytes: usize,
}

impl Default for Filter {
    fn default() -> Self {
        Filter {
            passing: PREFACE_BYTES,
            frame: Vec::new(),
            block: None,
            block_bytes: 0,
            table: VecDeque::new(),
            table_bytes: 0,
        }
    }
}

impl Filter {
    /// Takes some bytes from the start of `input`, and appends at most one frame to `out`.
    pub fn step(&mut self, input: &mut &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
        if self.passing > 0 {
            let passed = take_up_to(input, self.passing);
            self.passing -= passed.len();
            out.extend_from_slice(passed);
            return Ok(());
        }
        let missing = HEAD_BYTES.saturating_sub(self.frame.len());
        self.frame.extend_from_slice(take_up_to(input, missing));
        let Some(&head) = self.frame.first_chunk::<HEAD_BYTES>() else { return Ok(()) };
        let (length, kind) = (u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize, head[3]);
        match (kind, &self.block) {
            (HEADERS, None) => {}
            (CONTINUATION, Some((first, _))) if first[5..] == head[5..] => {}
            (_, Some(_)) => return Err(Malformed),
            (_, None) => {
                self.passing = length;
                out.append(&mut self.frame);
                return Ok(());
            }
        }
        if self.block_bytes + length > BLOCK_BYTES_MAX {
            return Err(Malformed);
        }
        let missing = HEAD_BYTES + length - self.frame.len();
        self.frame.extend_from_slice(take_up_to(input, missing));
        if self.frame.len() < HEAD_BYTES + length {
            return Ok(());
        }
        let frame = std::mem::take(&mut self.frame);
        self.add_to_block(head, &frame[HEAD_BYTES..], out)
    }

    fn add_to_block(&mut self, head: [u8; HEAD_BYTES], mut payload: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
        let (kind, flags) = (head[3], head[4]);
        self.block_bytes += HEAD_BYTES + payload.len();
        if kind == HEADERS && flags & PADDED != 0 {
            let padding = usize::from(take(&mut payload, 1)?[0]);
            payload = &payload[..payload.len().checked_sub(padding).ok_or(Malformed)?];
        }
        if kind == HEADERS && flags & PRIORITY != 0 {
            take(&mut payload, PRIORITY_BYTES)?;
        }
        self.block.get_or_insert((head, Vec::new())).1.extend_from_slice(payload);
        let Some((mut head, block)) = self.block.take_if(|_| flags & END_HEADERS != 0) else { return Ok(()) };
        self.block_bytes = 0;
        let fields = self.rewrite(&block)?;
        head[..3].copy_from_slice(&u32::try_from(fields.len()).map_err(|_| Malformed)?.to_be_bytes()[1..]);
        head[4] = head[4] & END_STREAM | END_HEADERS;
        out.extend_from_slice(&head);
        out.extend_from_slice(&fields);
        Ok(())
    }

    /// The same fields without references to the dynamic table, and without an empty `:authority`.
    fn rewrite(&mut self, mut block: &[u8]) -> Result<Vec<u8>, Malformed> {
        let mut fields = Vec::new();
        while let Some(&first) = block.first() {
            let field = match first {
                0x80.. => match integer(&mut block, 7)? {
                    // The first static entry is the empty `:authority`.
                    1 => None,
                    2..=STATIC_ENTRIES => Some(Field { name: vec![first], value: Vec::new() }),
                    index => Some(self.entry(index)?.clone()),
                },
                0x40.. => Some(self.literal(&mut block, 6)?).inspect(|field| self.insert(field.clone())),
                // A new size of the client's table.
                0x20.. => integer(&mut block, 5).map(|_| None)?,
                _ => Some(self.literal(&mut block, 4)?),
            };
            let is_empty_authority =
                |field: &Field| AUTHORITY.contains(&&*field.name) && matches!(*field.value, [0 | 0x80]);
            if let Some(Field { name, value }) = field.filter(|field| !is_empty_authority(field)) {
                fields.extend(name.into_iter().chain(value));
            }
            if fields.len() > BLOCK_BYTES_MAX {
                return Err(Malformed);
            }
        }
        Ok(fields)
    }

    fn literal(&self, block: &mut &[u8], prefix_bits: u32) -> Result<Field, Malformed> {
        let name = match integer(block, prefix_bits)? {
            0 => [&[0], string(block)?].concat(),
            index @ 1..15 => vec![index as u8],
            index @ 15..=STATIC_ENTRIES => vec![15, index as u8 - 15],
            index => self.entry(index)?.name.clone(),
        };
        Ok(Field { name, value: string(block)?.to_vec() })
    }

    fn entry(&self, index: usize) -> Result<&Field, Malformed> {
        index.checked_sub(STATIC_ENTRIES + 1).and_then(|at| self.table.get(at)).ok_or(Malformed)
    }

    fn insert(&mut self, field: Field) {
        self.table_bytes += field.name.len() + field.value.len();
        self.table.push_front(field);
        while (self.table.len() > ENTRIES_MAX || self.table_bytes > TABLE_BYTES_MAX)
            && let Some(oldest) = self.table.pop_back()
        {
            self.table_bytes -= oldest.name.len() + oldest.value.len();
        }
    }
}

fn take_up_to<'a>(input: &mut &'a [u8], length: usize) -> &'a [u8] {
    input.split_off(..length.min(input.len())).unwrap_or_default()
}

fn take<'a>(input: &mut &'a [u8], length: usize) -> Result<&'a [u8], Malformed> {
    input.split_off(..length).ok_or(Malformed)
}

/// RFC 7541, section 5.1.
fn integer(block: &mut &[u8], prefix_bits: u32) -> Result<usize, Malformed> {
    let prefix_max = (1 << prefix_bits) - 1;
    let mut value = usize::from(take(block, 1)?[0]) & prefix_max;
    if value < prefix_max {
        return Ok(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = take(block, 1)?[0];
        value += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(Malformed)
}

/// A string with its length, as it is encoded.
fn string<'a>(block: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    let start = *block;
    let length = integer(block, 7)?;
    take(block, length)?;
    Ok(&start[..start.len() - block.len()])
}

/// A connection whose input goes through a [`Filter`].
pub(super) struct Filtered<S> {
    stream: S,
    filter: Filter,
    /// Read, but not filtered yet.
    input: Bytes,
    /// Filtered, but not delivered yet.
    output: Bytes,
}

impl<S> Filtered<S> {
    pub(super) fn new(stream: S) -> Self {
        Filtered { stream, filter: Filter::default(), input: Bytes::new(), output: Bytes::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Filtered<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.output.is_empty() {
            if this.input.is_empty() {
                let filled = buf.filled().len();
                ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
                this.input = Bytes::copy_from_slice(&buf.filled()[filled..]);
                buf.set_filled(filled);
                if this.input.is_empty() {
                    return Poll::Ready(Ok(()));
                }
            }
            let (mut rest, mut output) = (&this.input[..], Vec::new());
            this.filter
                .step(&mut rest, &mut output)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            this.input.advance(this.input.len() - rest.len());
            this.output = output.into();
        }
        buf.put_slice(&this.output.split_to(this.output.len().min(buf.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Filtered<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
