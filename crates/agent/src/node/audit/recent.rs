//! Reads the newest events back from the files of the audit log.

#![expect(clippy::disallowed_methods, reason = "its callers use a lane")]

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::ControlFlow;
use std::path::Path;

use serde_json::Value;

/// Only this much of the end of the log is searched: about half a million requests.
const SEARCHED_BYTES: u64 = 256 << 20;
/// The files are read backwards in pieces of this size. No event is that long.
const PIECE_BYTES: u64 = 4 << 20;

#[derive(Debug, Default)]
pub struct Found {
    /// The payloads, newest first.
    pub events: Vec<Value>,
    /// If the search has stopped early: the time of the newest event that it has left out.
    pub stopped_at: Option<String>,
    /// The time of the oldest event that it has read. A rotation may have deleted older ones.
    pub oldest: Option<String>,
}

/// The last `limit` completed requests whose line has the text `search`. It blocks.
pub fn recent(path: &Path, search: &str, limit: usize) -> io::Result<Found> {
    Search { text: search, limit, bytes_left: SEARCHED_BYTES, piece_bytes: PIECE_BYTES, found: Found::default() }
        .run(path)
}

struct Search<'a> {
    text: &'a str,
    limit: usize,
    bytes_left: u64,
    piece_bytes: u64,
    found: Found,
}

impl Search<'_> {
    fn run(mut self, path: &Path) -> io::Result<Found> {
        // A rotation during the search must not make it read this file twice.
        let rotated = observe::logbook::file::rotated_paths(path)?;
        if self.read_file(path)?.is_break() {
            return Ok(self.found);
        }

        for older in rotated.iter().rev() {
            match self.read_file(older) {
                Ok(ControlFlow::Break(())) => break,
                // A rotation has removed it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => drop(other?),
            }
        }
        Ok(self.found)
    }

    fn read_file(&mut self, path: &Path) -> io::Result<ControlFlow<()>> {
        // Opening a pipe or a terminal, such as /dev/stdout, could block or take another reader's data.
        let about = std::fs::metadata(path)?;
        if !about.is_file() {
            return Err(io::Error::other("the sink is not a regular file"));
        }

        let mut file = File::open(path)?;
        let mut end = about.len();
        while end > 0 {
            let start = end.saturating_sub(self.piece_bytes);
            let mut piece = Vec::new();
            file.seek(SeekFrom::Start(start))?;
            (&file).take(end - start).read_to_end(&mut piece)?;

            // The next piece has the whole of the first line.
            let first_break =
                piece.iter().position(|byte| *byte == b'\n').filter(|at| start > 0 && at + 1 < piece.len());
            let skipped = first_break.map_or(0, |at| at + 1);
            if self.read_lines(&String::from_utf8_lossy(&piece[skipped..])).is_break() {
                return Ok(ControlFlow::Break(()));
            }
            self.bytes_left = self.bytes_left.saturating_sub(end - start);
            end = start + skipped as u64;
        }
        Ok(ControlFlow::Continue(()))
    }

    fn read_lines(&mut self, lines: &str) -> ControlFlow<()> {
        let is_over = self.bytes_left == 0;
        for payload in lines.lines().rev().filter(|line| is_over || line.contains(self.text)).filter_map(completed) {
            if is_over || self.found.events.len() >= self.limit {
                self.found.stopped_at = Some(time_of(&payload));
                return ControlFlow::Break(());
            }
            self.found.events.push(payload);
        }

        if let Some(first) = lines.lines().find_map(completed) {
            self.found.oldest = Some(time_of(&first));
        }
        ControlFlow::Continue(())
    }
}

fn time_of(payload: &Value) -> String {
    payload["timestamp"].as_str().unwrap_or_default().to_owned()
}

/// A line that is still being written does not parse.
fn completed(line: &str) -> Option<Value> {
    let payload = serde_json::from_str::<Value>(line).ok()?.get_mut("payload")?.take();
    (payload["stage"] == "OperationComplete").then_some(payload)
}

#[cfg(test)]
mod tests {
    use super::{Found, Search};

    #[test]
    fn a_search_goes_through_rotated_files_and_says_where_it_has_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let line = |time| format!("{{\"payload\":{{\"stage\":\"OperationComplete\",\"timestamp\":\"t{time:02}\"}}}}\n");
        for (name, times) in [("audit-1000000000000000000.json", 0..20), ("audit.json", 20..40)] {
            std::fs::write(directory.path().join(name), times.map(line).collect::<String>()).unwrap();
        }
        let search = |text, limit, bytes_left| {
            let search = Search { text, limit, bytes_left, piece_bytes: 200, found: Found::default() };
            let found = search.run(&directory.path().join("audit.json")).unwrap();
            (found.events.len(), found.stopped_at.ok_or(found.oldest))
        };

        let whole = || Err(Some("t00".to_owned()));
        assert_eq!(search("", 40, u64::MAX), (40, whole()));
        assert_eq!(search("t03", 40, u64::MAX), (1, whole()));
        assert_eq!(search("", 5, u64::MAX), (5, Ok("t34".to_owned())));
        assert_eq!(search("t03", 40, 400), (0, Ok("t33".to_owned())));
    }
}
