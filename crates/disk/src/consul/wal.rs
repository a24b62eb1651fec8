//! Reads the write-ahead log in which newer Consul servers keep their raft log: segments of frames, and a table of
//! them.
//!
//! A frame has an 8-byte header (type, then length or checksum) and is padded to a multiple of 8. Each append ends with
//! a commit frame holding the checksum of everything since the previous one.
//!
//! Invariants: only committed entries are returned. A torn append at the end of the log was never acknowledged and is
//! ignored; anywhere else it is corruption.

use std::fs;
use std::path::Path;

use crc::{CRC_32_ISCSI, Crc};
use serde::Deserialize;

use super::bolt::Bolt;

const TABLE: &str = "wal-meta.db";
const HEADER_BYTES: usize = 32;
const FRAME_BYTES: usize = 8;
const ENTRY: u8 = 1;
const INDEX: u8 = 2;
const COMMIT: u8 = 3;
/// A segment is full at 64 MiB by default, and the last append may go beyond that.
const SEGMENT_BYTES_MAX: u64 = 2 << 30;

const CHECKSUM: Crc<u32> = Crc::<u32>::new(&CRC_32_ISCSI);

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Table {
    segments: Vec<Segment>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Segment {
    #[serde(rename = "ID")]
    id: u64,
    /// The index of its first entry.
    base_index: u64,
    /// Entries outside this range were truncated. Zero means no bound.
    min_index: u64,
    max_index: u64,
}

/// Calls `each` with every entry of the log, in order.
pub(super) fn entries(dir: &Path, each: &mut dyn FnMut(&[u8]) -> Result<(), String>) -> Result<(), String> {
    let in_table = |error: String| format!("{TABLE}: {error}");
    let mut table = Table::default();
    Bolt::open(&dir.join(TABLE))
        .map_err(in_table)?
        .entries("wal-meta", &mut |key, value| {
            if key == b"m" {
                table = serde_json::from_slice(value).map_err(|error| error.to_string())?;
            }
            Ok(())
        })
        .map_err(in_table)?;
    table.segments.sort_by_key(|segment| segment.base_index);
    let count = table.segments.len();
    for (at, segment) in table.segments.iter().enumerate() {
        let name = format!("{:020}-{:016x}.wal", segment.base_index, segment.id);
        let failed = |error: String| format!("{name}: {error}");
        let path = dir.join(&name);
        let bytes = fs::metadata(&path).map_err(|error| failed(error.to_string()))?.len();
        if bytes > SEGMENT_BYTES_MAX {
            return Err(failed(format!("{bytes} bytes are too many for a segment")));
        }
        let bytes = fs::read(&path).map_err(|error| failed(error.to_string()))?;
        let committed = committed(&bytes, at + 1 == count).map_err(failed)?;
        for (entry, index) in committed.into_iter().zip(segment.base_index..) {
            if index >= segment.min_index && (segment.max_index == 0 || index <= segment.max_index) {
                each(entry)?;
            }
        }
    }
    Ok(())
}

/// The committed entries of a segment.
fn committed(segment: &[u8], is_last: bool) -> Result<Vec<&[u8]>, String> {
    let (mut entries, mut committed) = (Vec::new(), 0);
    let (mut at, mut since) = (HEADER_BYTES, 0);
    // After the last frame the file ends or is filled with zeros.
    while let Some(header) = segment.get(at..at + FRAME_BYTES).filter(|header| header.iter().any(|byte| *byte != 0)) {
        let value = u32::from_le_bytes([header[4], header[5], header[6], header[7]]);
        let length = if header[0] == COMMIT { 0 } else { value as usize };
        let body = at + FRAME_BYTES..at + FRAME_BYTES + length;
        let next = at + FRAME_BYTES + length.next_multiple_of(FRAME_BYTES);
        match (header[0], segment.get(body)) {
            (ENTRY, Some(entry)) => entries.push(entry),
            (INDEX, Some(_)) => {}
            (COMMIT, Some(_)) if CHECKSUM.checksum(&segment[since..at]) == value => {
                (committed, since) = (entries.len(), next);
            }
            _ if is_last => break,
            _ => return Err(format!("damaged at byte {at}")),
        }
        at = next;
    }
    entries.truncate(committed);
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::{CHECKSUM, COMMIT, ENTRY, HEADER_BYTES, committed};

    fn frame(kind: u8, value: usize, body: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&[kind, 0, 0, 0]);
        out.extend_from_slice(&u32::try_from(value).unwrap().to_le_bytes());
        out.extend_from_slice(body);
        out.resize(out.len().next_multiple_of(8), 0);
    }

    /// A segment of two appends.
    fn segment() -> Vec<u8> {
        let mut out = vec![7; HEADER_BYTES];
        let mut since = 0;
        for append in [&["one", "two"][..], &["three"]] {
            append.iter().for_each(|entry| frame(ENTRY, entry.len(), entry.as_bytes(), &mut out));
            let sum = CHECKSUM.checksum(&out[since..]) as usize;
            frame(COMMIT, sum, b"", &mut out);
            since = out.len();
        }
        out
    }

    #[test]
    fn an_append_counts_when_it_is_whole() {
        let whole = segment();
        assert_eq!(committed(&whole, true).unwrap(), [&b"one"[..], b"two", b"three"]);
        assert_eq!(committed(&[&whole[..], &[0; 64]].concat(), false).unwrap().len(), 3);
        // Truncating or corrupting the second append leaves the first intact.
        let second = HEADER_BYTES + 5 * 8;
        let commit = whole.len() - 8;
        for at in (second..=commit).chain(commit + 4..whole.len()) {
            assert_eq!(committed(&whole[..at], true).unwrap().len(), 2, "cut at {at}");
            let mut changed = whole.clone();
            changed[at] ^= 0x55;
            assert_eq!(committed(&changed, true).unwrap().len(), 2, "changed at {at}");
            assert!(committed(&changed, false).is_err(), "changed at {at}");
        }
    }
}
