//! The log: segments of records, appended to and synced, indexed in memory.
//!
//! Invariants: each segment begins with the hard state at the time of its creation, so that removing old segments
//! never removes the newest hard state. The index in that first record is normally zero. After a restore it is the
//! index at which the log starts again, and older segments no longer count.
//!
//! Data that is read at start counts only after this process has synced it. After a failed sync, Linux marks the
//! written pages as clean and may keep them: the file then reads as if its last append were on the disk, and another
//! sync reports success without writing anything. So the last append is written again at start.

#[cfg(test)]
mod failed_sync_tests;
mod meter;
mod scan;
#[cfg(test)]
mod shortage_tests;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::VecDeque;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use platform::files::FileExt;
use protobuf::Message;
use raft::eraftpb::{Entry, HardState};
use replica::{LogStore, Recovered, SnapshotMeta, StoreError};
use state::{Limits, State};

pub(crate) use self::verify::verify_segment;
use crate::files::{self, Files, LogFile};
use crate::segment::{self, HEADER, Header, Kind, ReadResult};
use crate::{broken, configuration, failed, load, make_dir, private, raft_dir, repair, snapshot, sync_dir, unreadable};

/// A segment is closed when it has grown past this.
const SEGMENT_BYTES: u64 = 16 << 20;
/// If the next segment cannot be created, the current one grows by this much before the next attempt.
const EXTENSION_BYTES: u64 = 1 << 20;
/// Zeros are written this far ahead of the appends. A sync within them does not have to store a new file length.
const AHEAD_BYTES: u64 = 1 << 20;
/// The append buffer is freed if it has grown past this.
const BUFFER_KEPT: usize = 256 << 10;
/// Adjacent entries are read together, up to this many bytes.
const READ_AT_ONCE: u64 = 4 << 20;

/// Position of an entry on disk.
#[derive(Debug, Clone, Copy)]
struct EntryLocation {
    /// Number of its segment.
    segment: u64,
    /// Offset of the record.
    offset: u64,
    /// Length of the body.
    length: u32,
    term: u64,
}

impl EntryLocation {
    fn end(&self) -> u64 {
        self.offset + HEADER as u64 + u64::from(self.length)
    }
}

/// The log of one server.
pub(crate) struct DiskLog<F: Files> {
    files: F,
    segment_bytes: u64,
    ahead_bytes: u64,
    data_dir: PathBuf,
    log_dir: PathBuf,
    /// Held for as long as this log is open.
    _lock: fs::File,
    hard_state: HardState,
    snapshot: Option<SnapshotMeta>,
    configuration: Option<Vec<u8>>,
    /// Numbers of the segments, oldest first.
    segments: VecDeque<u64>,
    /// The active segment, followed by its written length and its file length. The gap between the two is zero-filled.
    tail: F::File,
    tail_length: u64,
    tail_end: u64,
    /// The length at which the active segment is closed.
    tail_limit: u64,
    /// Number of the next append.
    append: u16,
    first: u64,
    places: VecDeque<EntryLocation>,
    /// Why nothing can be written any more.
    fenced: Option<StoreError>,
    buffer: Vec<u8>,
    meter: meter::Meter,
}

impl<F: Files> DiskLog<F> {
    pub(crate) fn open(data_dir: &Path, files: F) -> Result<Self, StoreError> {
        Self::open_with(data_dir, files, SEGMENT_BYTES, AHEAD_BYTES)
    }

    fn open_with(data_dir: &Path, files: F, segment_bytes: u64, ahead_bytes: u64) -> Result<Self, StoreError> {
        let lock = lock(data_dir)?;
        snapshot::remove_unfinished(data_dir)?;
        Ok(DiskLog {
            segment_bytes,
            tail_limit: segment_bytes,
            ahead_bytes,
            ..Self::open_locked(data_dir, files, lock)?
        })
    }

    /// Changes nothing if a file is damaged.
    pub(crate) fn open_locked(data_dir: &Path, files: F, lock: fs::File) -> Result<Self, StoreError> {
        crate::discarded::resume(data_dir)?;

        let log_dir = raft_dir(data_dir).join("log");
        make_dir(&log_dir)?;
        let configuration = configuration::read(data_dir)?;
        let snapshot = snapshot::newest(data_dir)?;
        let found = scan::scan(&log_dir, snapshot)?;
        for number in &found.obsolete {
            remove(&path_of(&log_dir, *number))?;
        }
        let newest = found.segments.back().copied().unwrap_or(1);
        let path = path_of(&log_dir, newest);
        let mut tail = files.open(&path).map_err(|error| failed(&path, "cannot open", &error))?;
        // Truncate any torn write before appending after it.
        let length = fs::metadata(&path).map_err(|error| broken(&path, "cannot stat", &error))?.len();
        if found.is_unfinished {
            tracing::warn!(path = %path.display(), from = length, to = found.tail_length, "cutting off an unfinished write");
        }
        if length != found.tail_length {
            tail.set_len(found.tail_length).map_err(|error| broken(&path, "cannot cut", &error))?;
        }
        let written = write_again(&mut tail, &path, found.last_append, found.tail_length);
        written.and_then(|()| tail.sync_data()).map_err(|error| broken(&path, "cannot sync", &error))?;
        sync_dir(&log_dir)?;
        let mut log = DiskLog {
            files,
            segment_bytes: SEGMENT_BYTES,
            ahead_bytes: AHEAD_BYTES,
            data_dir: data_dir.to_owned(),
            log_dir,
            _lock: lock,
            hard_state: found.hard_state,
            snapshot,
            configuration,
            segments: found.segments,
            tail,
            tail_length: found.tail_length,
            tail_end: found.tail_length,
            tail_limit: SEGMENT_BYTES,
            append: found.append.unwrap_or_default(),
            first: found.first,
            places: found.places,
            fenced: None,
            buffer: Vec::new(),
            meter: meter::Meter::new(),
        };
        if log.segments.is_empty() {
            log.segments.push_back(newest);
        }
        if let Some(meta) = snapshot
            && log.last_index() < meta.index
        {
            // The process crashed after storing a restored snapshot but before resetting the log.
            log.reset_after(meta)?;
        }
        Ok(log)
    }

    /// The number of the segment that is appended to.
    fn newest(&self) -> u64 {
        self.segments.back().copied().unwrap_or(1)
    }

    /// Makes later segments no larger than about this.
    pub(crate) fn limit_segments(&mut self, bytes: u64) {
        let bytes = bytes.min(SEGMENT_BYTES);
        if bytes != self.segment_bytes {
            (self.segment_bytes, self.tail_limit, self.ahead_bytes) = (bytes, bytes, AHEAD_BYTES.min(bytes / 4));
        }
    }

    /// Begins a new segment, even if the directory was deleted.
    pub(crate) fn close_segment(&mut self) -> Result<(), StoreError> {
        self.check_fence()?;
        make_dir(&self.log_dir)?;
        self.rotate(0)
    }

    /// Each segment, with the end of its last entry and the index after that. Both are zero if it has no entry.
    fn extents(&self) -> impl DoubleEndedIterator<Item = (u64, u64, u64)> + '_ {
        self.segments.iter().map(|number| {
            let count = self.places.partition_point(|place| place.segment <= *number);
            let last = count.checked_sub(1).map(|at| self.places[at]).filter(|last| last.segment == *number);
            last.map_or((*number, 0, 0), |last| (*number, last.end(), self.first + count as u64))
        })
    }

    /// The files of the segments, with the lengths that must be intact.
    pub(crate) fn segment_files(&self) -> Vec<(PathBuf, u64)> {
        let length = |number, end| if number == self.newest() { self.tail_length } else { end };
        self.extents().map(|(number, end, _)| (path_of(&self.log_dir, number), length(number, end))).collect()
    }

    /// The bytes that the entries up to this index take.
    pub(crate) fn bytes_through(&self, index: u64) -> u64 {
        let at = index.min(self.last_index()).checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        let Some(last) = at.and_then(|at| self.places.get(at)) else { return 0 };
        self.extents().filter(|(number, ..)| *number < last.segment).map(|(_, end, _)| end).sum::<u64>() + last.end()
    }

    /// The index after the oldest segments that together take at least `bytes`; `u64::MAX` if the log is shorter.
    pub(crate) fn end_of_oldest(&self, bytes: u64) -> u64 {
        let mut sum = 0;
        let enough = self.extents().find(|(_, end, _)| {
            sum += end;
            sum >= bytes
        });
        enough.map_or(u64::MAX, |(.., next)| next)
    }

    /// The first index of the newest segments that together take at most `bytes`.
    pub(crate) fn first_within(&self, bytes: u64) -> u64 {
        let mut sum = 0;
        let too_many = self.extents().rev().find(|(_, end, _)| {
            sum += end;
            sum > bytes
        });
        too_many.map_or(self.first, |(.., next)| next)
    }

    /// Closes the active segment and starts a new one with the hard state. A nonzero `restart` resets the log to that
    /// index.
    fn rotate(&mut self, restart: u64) -> Result<(), StoreError> {
        // In a closed segment, zeros after the records would count as damage.
        let closed = self.tail.set_len(self.tail_length).and_then(|()| self.tail.sync_data());
        if let Err(error) = closed {
            let path = path_of(&self.log_dir, self.newest());
            return Err(self.fence(broken(&path, "cannot close", &error)));
        }
        self.tail_end = self.tail_length;
        let number = self.newest() + 1;
        let path = path_of(&self.log_dir, number);
        let mut begin = Vec::new();
        let record = self.record(Kind::HardState, true, restart, self.hard_state.term);
        segment::put(&mut begin, record, &encode(&self.hard_state)?);
        let opened = self.files.open(&path);
        let mut file = opened.map_err(|error| failed(&path, "cannot make", &error))?;
        // Truncate it first: an earlier process may have left a file with this name.
        let written = file.set_len(0).and_then(|()| file.write_all_at(&begin, 0)).and_then(|()| file.sync_data());
        let stable = written.map_err(|error| failed(&path, "cannot begin", &error));
        if let Err(failure) = stable.and_then(|()| sync_dir(&self.log_dir)) {
            drop(file);
            // Appends continue in the old segment. An incomplete newer one would be reported as corruption on restart.
            let removed = fs::remove_file(&path).map_err(|error| broken(&path, "cannot remove", &error));
            return match (failure, removed) {
                (failure @ StoreError::Full(_), Ok(())) => Err(failure),
                (StoreError::Full(_), Err(failure)) | (failure, _) => Err(self.fence(failure)),
            };
        }
        self.tail = file;
        self.tail_length = begin.len() as u64;
        self.tail_end = self.tail_length;
        self.tail_limit = self.segment_bytes;
        files::refill_reserve();
        self.append = self.append.wrapping_add(1);
        self.segments.push_back(number);
        self.meter.rotated();
        Ok(())
    }

    fn record(&self, kind: Kind, ends_append: bool, index: u64, term: u64) -> Header {
        Header { kind, append: self.append, ends_append, index, term }
    }

    fn fence(&mut self, error: StoreError) -> StoreError {
        self.fenced = Some(error.clone());
        error
    }

    /// Writes and syncs the buffer, or leaves the records of the file as they were.
    fn write_out(&mut self) -> Result<(), StoreError> {
        let end = self.tail_length + self.buffer.len() as u64;
        let written = if end <= self.tail_end || self.ahead_bytes == 0 {
            self.write_to(end)
        } else {
            // Where there is no room for the zeros, there may still be some for the records.
            match self.write_to(end + self.ahead_bytes) {
                Err(StoreError::Full(_)) => self.write_to(end),
                written => written,
            }
        };
        self.buffer.clear();
        if self.buffer.capacity() > BUFFER_KEPT {
            self.buffer = Vec::new();
        }
        written?;
        self.tail_length = end;
        self.append = self.append.wrapping_add(1);
        Ok(())
    }

    /// Writes and syncs the buffer, and zeros up to `end`.
    fn write_to(&mut self, end: u64) -> Result<(), StoreError> {
        let from = self.tail_length + self.buffer.len() as u64;
        let written = self.tail.write_all_at(&self.buffer, self.tail_length);
        let written = written.and_then(|()| write_zeros(&mut self.tail, from, end));
        let written = written.and_then(|()| self.tail.sync_data());
        let Err(error) = written else {
            self.tail_end = self.tail_end.max(end);
            return Ok(());
        };
        let path = path_of(&self.log_dir, self.newest());
        let failure = failed(&path, "cannot write", &error);
        let undone = self.tail.set_len(self.tail_length).and_then(|()| self.tail.sync_data());
        self.tail_end = self.tail_length;
        match (failure, undone) {
            (failure @ StoreError::Full(_), Ok(())) => Err(failure),
            (StoreError::Full(_), Err(error)) => {
                Err(self.fence(broken(&path, "cannot undo an unfinished write in", &error)))
            }
            // After a failed sync the state on disk is unknown: this log does not write again.
            (failure, _) => Err(self.fence(failure)),
        }
    }

    fn check_fence(&self) -> Result<(), StoreError> {
        self.fenced.clone().map_or(Ok(()), Err)
    }
}

/// Writes the bytes between two offsets of a file again, so that the next sync really stores them. The bytes stay the
/// same, so a crash in between does no harm.
fn write_again(file: &mut impl LogFile, path: &Path, mut from: u64, end: u64) -> io::Result<()> {
    if from == end {
        return Ok(());
    }
    let stored = files::open_to_read(path)?;
    let mut bytes = vec![0; usize::try_from((end - from).min(READ_AT_ONCE)).unwrap_or(usize::MAX)];
    while from < end {
        let length = usize::try_from((end - from).min(READ_AT_ONCE)).unwrap_or(usize::MAX);
        stored.read_exact_at(&mut bytes[..length], from)?;
        file.write_all_at(&bytes[..length], from)?;
        from += length as u64;
    }
    Ok(())
}

/// Writes zeros from a small static block: a large buffer would stay in memory.
fn write_zeros(file: &mut impl LogFile, mut from: u64, end: u64) -> io::Result<()> {
    static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
    while from < end {
        let length = (end - from).min(ZEROS.len() as u64);
        file.write_all_at(&ZEROS[..length as usize], from)?;
        from += length;
    }
    Ok(())
}

impl<F: Files> LogStore for DiskLog<F> {
    fn recovered(&self) -> Recovered {
        Recovered { hard_state: self.hard_state.clone(), snapshot: self.snapshot }
    }

    fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> Result<(), StoreError> {
        self.check_fence()?;
        if self.tail_length > self.tail_limit {
            match self.rotate(0) {
                // There may still be room for the entries.
                Err(StoreError::Full(reason)) => {
                    tracing::warn!(reason, "cannot create the next log segment yet");
                    self.tail_limit = self.tail_length + EXTENSION_BYTES;
                }
                rotated => rotated?,
            }
        }
        let segment = self.newest();
        // A new commit index alone is not stored: every entry that a lone voter has stored is committed.
        let hard_state_record =
            hard_state.filter(|new| new.term != self.hard_state.term || new.vote != self.hard_state.vote);
        self.buffer.clear();
        if self.tail_length == 0 && (!entries.is_empty() || hard_state_record.is_some()) {
            // The segment is still empty: it is the first one, or a crash came before its first record.
            let record = self.record(Kind::HardState, false, 0, self.hard_state.term);
            segment::put(&mut self.buffer, record, &encode(&self.hard_state)?);
        }
        let mut places = Vec::with_capacity(entries.len());
        for (at, entry) in entries.iter().enumerate() {
            let ends = at + 1 == entries.len() && hard_state_record.is_none();
            let body = encode(entry)?;
            let offset = self.tail_length + self.buffer.len() as u64;
            let record = self.record(Kind::Entry, ends, entry.index, entry.term);
            segment::put(&mut self.buffer, record, &body);
            places.push(EntryLocation {
                segment,
                offset,
                length: u32::try_from(body.len()).unwrap_or(u32::MAX),
                term: entry.term,
            });
        }
        if let Some(new) = hard_state_record {
            metrics::counter!("consul.raft.wal.stable_sets").increment(1);
            let record = self.record(Kind::HardState, true, 0, new.term);
            segment::put(&mut self.buffer, record, &encode(new)?);
        }
        if !self.buffer.is_empty() {
            self.write_out()?;
        }
        if let Some(new) = hard_state {
            self.hard_state = new.clone();
        }
        if let Some(first) = entries.first() {
            let keep = first.index.saturating_sub(self.first);
            self.meter.appended(entries, (self.places.len() as u64).saturating_sub(keep));
            self.places.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
            self.places.extend(places);
        }
        Ok(())
    }

    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, StoreError> {
        if low < self.first {
            return Err(StoreError::Broken(format!("entry {low} is compacted")));
        }
        let skip = usize::try_from(low - self.first).unwrap_or(usize::MAX);
        let count = usize::try_from(high.saturating_sub(low)).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let wanted = self.places.iter().skip(skip).take(count).enumerate().take_while(|(at, place)| {
            bytes += u64::from(place.length);
            *at == 0 || bytes <= max_bytes
        });
        let wanted: Vec<EntryLocation> = wanted.map(|(_, place)| *place).collect();
        let mut entries = Vec::with_capacity(wanted.len());
        let neighbours = wanted.chunk_by(|one, next| one.segment == next.segment && one.end() <= next.offset);
        for run in neighbours {
            let Some(first) = run.first() else { continue };
            let path = path_of(&self.log_dir, first.segment);
            let file = files::open_to_read(&path).map_err(|error| unreadable(&path, &error))?;
            let mut rest = run;
            while let Some(first) = rest.first() {
                let fits = rest.iter().take_while(|place| place.end() - first.offset <= READ_AT_ONCE).count().max(1);
                let (now, later) = rest.split_at(fits);
                read_run(&file, &path, now, &mut entries)?;
                rest = later;
            }
        }
        meter::count_read(&entries);
        Ok(entries)
    }

    /// Answered from memory: raft calls this often and cannot handle an error.
    fn term(&self, index: u64) -> Result<Option<u64>, StoreError> {
        let at = index.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        Ok(at.and_then(|at| self.places.get(at)).map(|place| place.term))
    }

    fn first_index(&self) -> u64 {
        self.first
    }

    fn last_index(&self) -> u64 {
        self.first + self.places.len() as u64 - 1
    }

    fn reset_after(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        self.check_fence()?;
        let restarted =
            HardState { commit: meta.index, term: self.hard_state.term.max(meta.term), ..self.hard_state.clone() };
        let (before, old) = (std::mem::replace(&mut self.hard_state, restarted), self.segments.len());
        // Create the new segment first. If a crash leaves both, its first record tells the next start that the old ones
        // are obsolete.
        self.rotate(meta.index + 1).inspect_err(|_| self.hard_state = before.clone())?;
        let removed = self.segments.drain(..old).try_for_each(|number| remove(&path_of(&self.log_dir, number)));
        if let Err(error) = removed.and_then(|()| sync_dir(&self.log_dir)) {
            self.hard_state = before;
            return Err(self.fence(StoreError::Broken(error.to_string())));
        }
        self.first = meta.index + 1;
        self.places.clear();
        self.snapshot = Some(meta);
        snapshot::prune_snapshots(&self.data_dir);
        Ok(())
    }

    fn snapshot_taken(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        self.snapshot = Some(meta);
        snapshot::prune_snapshots(&self.data_dir);
        Ok(())
    }

    fn compact(&mut self, index: u64) -> Result<(), StoreError> {
        let mut removed = false;
        while self.segments.len() > 1
            && let Some(oldest) = self.segments.front().copied()
        {
            // Entries are in the order of their segments.
            let count = self.places.partition_point(|place| place.segment <= oldest);
            // Without entries, the next start takes the end of the log from the snapshot.
            let is_covered = self.snapshot.is_some_and(|meta| meta.index == self.last_index());
            if self.first + count as u64 > index || count == self.places.len() && !is_covered {
                break;
            }
            remove(&path_of(&self.log_dir, oldest))?;
            self.segments.pop_front();
            self.places.drain(..count);
            self.first += count as u64;
            metrics::counter!("consul.raft.wal.head_truncations").increment(count as u64);
            removed = true;
        }
        if !removed {
            return Ok(());
        }
        if self.places.capacity() > 4 * self.places.len() {
            self.places.shrink_to(2 * self.places.len());
        }
        match sync_dir(&self.log_dir) {
            // The next sync makes it durable. Until then a crash brings old segments back, which does no harm.
            Err(StoreError::Full(_)) => Ok(()),
            synced => synced,
        }
    }

    fn open_snapshot(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        snapshot::open_newest(&self.data_dir)
    }

    fn load_snapshot(&self, limits: Limits) -> Result<State, StoreError> {
        load::state(self.open_snapshot()?, limits).map_err(|error| StoreError::Broken(error.to_string()))
    }

    fn configuration(&self) -> Option<Vec<u8>> {
        self.configuration.clone()
    }

    fn set_configuration(&mut self, bytes: Vec<u8>) -> Result<(), StoreError> {
        self.check_fence()?;
        match configuration::write(&self.data_dir, &bytes) {
            // It is unknown which configuration the file has.
            Err(error @ StoreError::Broken(_)) => return Err(self.fence(error)),
            written => written?,
        }
        self.configuration = Some(bytes);
        Ok(())
    }
}

/// Reads entries that follow each other in one file.
fn read_run(file: &fs::File, path: &Path, run: &[EntryLocation], entries: &mut Vec<Entry>) -> Result<(), StoreError> {
    let (Some(first), Some(last)) = (run.first(), run.last()) else { return Ok(()) };
    let length = usize::try_from(last.end() - first.offset).unwrap_or(usize::MAX);
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, first.offset).map_err(|error| unreadable(path, &error))?;
    for place in run {
        let at = usize::try_from(place.offset - first.offset).unwrap_or(usize::MAX);
        // Check again: the data may have been damaged since the start.
        let ReadResult::Record(_, body) = segment::read(&bytes, at) else {
            return Err(segment::damaged(path, usize::try_from(place.offset).unwrap_or(usize::MAX), "record"));
        };
        entries.push(decode(body, path)?);
    }
    Ok(())
}

fn path_of(log_dir: &Path, number: u64) -> PathBuf {
    log_dir.join(format!("{number:020}.log"))
}

fn remove(path: &Path) -> Result<(), StoreError> {
    repair::unless_missing(fs::remove_file(path)).map_err(|error| broken(path, "cannot remove", &error))
}

pub(crate) fn has_segments(data_dir: &Path) -> Result<bool, StoreError> {
    let log_dir = raft_dir(data_dir).join("log");
    make_dir(&log_dir)?;
    Ok(!scan::segments_in(&log_dir)?.is_empty())
}

/// About the space that an entry needs.
pub(crate) fn stored_size(entry: &Entry) -> u64 {
    (entry.data.len() + HEADER + 24) as u64
}

/// Locks the data directory for as long as the file, or a clone of it, is open.
pub(crate) fn lock(data_dir: &Path) -> Result<fs::File, StoreError> {
    make_dir(&raft_dir(data_dir))?;
    let path = &raft_dir(data_dir).join("lock");
    let file = files::open(path, private().create(true).truncate(false).write(true));
    let file = file.map_err(|error| broken(path, "cannot open", &error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(error) => Err(StoreError::Broken(format!(
            "the data directory is in use by another agent ({} is locked: {error})",
            path.display()
        ))),
    }
}

fn encode(message: &impl Message) -> Result<Vec<u8>, StoreError> {
    message.write_to_bytes().map_err(|error| StoreError::Broken(format!("cannot encode: {error}")))
}

/// Decodes a masked body.
fn decode<M: Message>(body: &[u8], path: &Path) -> Result<M, StoreError> {
    let mut body = body.to_vec();
    segment::mask(&mut body);
    // The fields of the message share this buffer.
    M::parse_from_carllerche_bytes(&body.into())
        .map_err(|error| StoreError::Damaged(format!("cannot decode a record of {}: {error}", path.display())))
}
