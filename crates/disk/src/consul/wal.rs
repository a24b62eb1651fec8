//! Reads the write-ahead log in which newer Consul servers keep their raft log: segments of frames, and a table of
//! them.
//!
//! A frame has an 8-byte header (type, then length or checksum) and is padded to a multiple of 8. Each append ends with
//! a commit frame holding the checksum of everything since the previous one.
//!
//! Invariants: only committed entries are returned. A torn append at the end of the log was never acknowledged and is
//! ignored. Anywhere else, or before an intact append, it is corruption.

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
/// The search for an intact append after a bad one reads at most this much. Then the segment counts as damaged.
const SEARCH_BYTES_MAX: usize = 4 << 30;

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

impl Segment {
    fn name(&self) -> String {
        format!("{:020}-{:016x}.wal", self.base_index, self.id)
    }

    /// Consul lists a new segment before it creates the file, and may crash in between.
    fn was_never_created(&self, dir: &Path) -> bool {
        self.max_index == 0 && matches!(dir.join(self.name()).try_exists(), Ok(false))
    }
}

/// The name of the newest segment of a Consul data directory, if its file is missing. The log is read without it.
#[must_use]
pub fn missing_wal_segment(data_dir: &Path) -> Option<String> {
    let dir = crate::raft_dir(data_dir).join("wal");
    segments(&dir).ok()?.last().filter(|last| last.was_never_created(&dir)).map(Segment::name)
}

/// The segments of the log, in order.
fn segments(dir: &Path) -> Result<Vec<Segment>, String> {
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
    Ok(table.segments)
}

/// Calls `each` with every entry of the log, in order.
pub(super) fn entries(dir: &Path, each: &mut dyn FnMut(&[u8]) -> Result<(), String>) -> Result<(), String> {
    read_segments(dir, &segments(dir)?, each)
}

fn read_segments(
    dir: &Path,
    segments: &[Segment],
    each: &mut dyn FnMut(&[u8]) -> Result<(), String>,
) -> Result<(), String> {
    for (at, segment) in segments.iter().enumerate() {
        let (name, is_last) = (segment.name(), at + 1 == segments.len());
        if is_last && segment.was_never_created(dir) {
            break;
        }
        let failed = |error: String| format!("{name}: {error}");
        let path = dir.join(&name);
        let bytes = fs::metadata(&path).map_err(|error| failed(error.to_string()))?.len();
        if bytes > SEGMENT_BYTES_MAX {
            return Err(failed(format!("{bytes} bytes are too many for a segment")));
        }
        let bytes = fs::read(&path).map_err(|error| failed(error.to_string()))?;
        let committed = committed(&bytes, is_last).map_err(failed)?;
        if segment.max_index >= segment.base_index.saturating_add(committed.len() as u64).max(1) {
            return Err(failed(format!("damaged: it ends before entry {}", segment.max_index)));
        }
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
    let (mut entries, mut start) = (Vec::new(), 0);
    while let Ok((appended, next)) = append(segment, start) {
        entries.extend(appended);
        start = next;
    }
    // After the last append the file ends or is filled with zeros.
    let start = start.max(HEADER_BYTES);
    let is_at_end = segment.iter().skip(start).take(FRAME_BYTES).all(|byte| *byte == 0);
    if !(is_last || is_at_end) || may_have_append_after(segment, start) {
        return Err(format!("damaged in the append at byte {start}"));
    }
    Ok(entries)
}

/// The entries of the append at `start`, and its end. If it is not intact, the error says how far it was read. The
/// first append includes the header of the file.
fn append(segment: &[u8], start: usize) -> Result<(Vec<&[u8]>, usize), usize> {
    let (mut entries, mut at) = (Vec::new(), start.max(HEADER_BYTES));
    while let Some(header) = segment.get(at..at + FRAME_BYTES) {
        let value = u32::from_le_bytes([header[4], header[5], header[6], header[7]]);
        let body = at + FRAME_BYTES;
        match (header[0], segment[body..].get(..value as usize)) {
            (ENTRY, Some(entry)) => entries.push(entry),
            (INDEX, Some(_)) => {}
            (COMMIT, _) if CHECKSUM.checksum(&segment[start..at]) == value => return Ok((entries, body)),
            _ => break,
        }
        at = body + (value as usize).next_multiple_of(FRAME_BYTES);
    }
    Err(at)
}

/// Whether an intact append begins after `start`. Lengths may be damaged too, so every possible frame is tried.
fn may_have_append_after(segment: &[u8], start: usize) -> bool {
    let mut searched = 0;
    let frames = (start + FRAME_BYTES..segment.len()).step_by(FRAME_BYTES);
    frames.filter(|at| matches!(segment[*at..], [ENTRY | INDEX, 0, 0, 0, ..])).any(|at| match append(segment, at) {
        Ok(_) => true,
        Err(end) => {
            searched += end - at;
            searched > SEARCH_BYTES_MAX
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{CHECKSUM, COMMIT, ENTRY, HEADER_BYTES, Segment, committed, read_segments};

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

    #[test]
    fn damage_before_an_intact_append_is_no_torn_end() {
        let (commit, second) = (HEADER_BYTES + 4 * 8, HEADER_BYTES + 5 * 8);
        for at in (0..=commit).chain(commit + 4..second) {
            let (mut changed, mut blanked) = (segment(), segment());
            changed[at] ^= 0x55;
            blanked[at..second].fill(0);
            assert!(committed(&changed, true).is_err(), "changed at {at}");
            assert!(committed(&blanked, true).is_err(), "blanked from {at}");
        }
    }

    #[test]
    fn only_the_newest_segment_may_be_missing_and_a_sealed_one_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let listed = |base_index, max_index| Segment { base_index, max_index, ..Segment::default() };
        std::fs::write(dir.path().join(listed(1, 0).name()), segment()).unwrap();
        let count = |segments: &[Segment]| {
            let mut count = 0;
            let read = read_segments(dir.path(), segments, &mut |_| {
                count += 1;
                Ok(())
            });
            read.ok().map(|()| count)
        };
        assert_eq!(count(&[listed(1, 3), listed(4, 0)]), Some(3));
        assert_eq!(count(&[listed(1, 3), listed(4, 5), listed(6, 0)]), None);
        assert_eq!(count(&[listed(1, 4), listed(5, 0)]), None);
    }
}
