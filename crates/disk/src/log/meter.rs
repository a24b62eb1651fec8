//! Metrics of the log, under the names of Consul's write-ahead log.

use std::time::Instant;

use metrics::{Counter, counter, gauge};
use raft::eraftpb::Entry;

pub(super) struct Meter {
    appends: Counter,
    entries_written: Counter,
    bytes_written: Counter,
    segment_opened: Instant,
}

impl Meter {
    pub(super) fn new() -> Self {
        Meter {
            appends: counter!("consul.raft.wal.log_appends"),
            entries_written: counter!("consul.raft.wal.log_entries_written"),
            bytes_written: counter!("consul.raft.wal.log_entry_bytes_written"),
            segment_opened: Instant::now(),
        }
    }

    /// `replaced` is the number of conflicting entries that the append removed.
    pub(super) fn appended(&self, entries: &[Entry], replaced: u64) {
        self.appends.increment(1);
        self.entries_written.increment(entries.len() as u64);
        self.bytes_written.increment(bytes(entries));
        if replaced > 0 {
            counter!("consul.raft.wal.tail_truncations").increment(replaced);
        }
    }

    pub(super) fn rotated(&mut self) {
        counter!("consul.raft.wal.segment_rotations").increment(1);
        gauge!("consul.raft.wal.last_segment_age_seconds").set(self.segment_opened.elapsed().as_secs_f64());
        self.segment_opened = Instant::now();
    }
}

pub(super) fn count_read(entries: &[Entry]) {
    counter!("consul.raft.wal.log_entries_read").increment(entries.len() as u64);
    counter!("consul.raft.wal.log_entry_bytes_read").increment(bytes(entries));
}

fn bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.data.len() as u64).sum()
}
