//! Reads the newest events back from the file of the audit log.

#![expect(clippy::disallowed_methods, reason = "its callers use a lane")]

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use serde_json::Value;

/// Only this much of the end of the file is searched: some ten thousand requests.
const SEARCHED_BYTES: u64 = 8 << 20;

/// The payloads of the last `limit` completed requests whose line has the text `search`, newest first. It blocks.
pub fn recent(path: &Path, search: &str, limit: usize) -> io::Result<Vec<Value>> {
    // Opening a pipe or a terminal, such as /dev/stdout, could block or take another reader's data.
    let about = std::fs::metadata(path)?;
    if !about.is_file() {
        return Err(io::Error::other("the sink is not a regular file"));
    }
    let (mut file, mut tail) = (File::open(path)?, Vec::new());
    file.seek(SeekFrom::Start(about.len().saturating_sub(SEARCHED_BYTES)))?;
    file.take(SEARCHED_BYTES).read_to_end(&mut tail)?;
    let tail = String::from_utf8_lossy(&tail);
    // The first and the last line may be cut, and then do not parse.
    let events = tail.lines().rev().filter(|line| line.contains(search));
    let events = events.filter_map(|line| Some(serde_json::from_str::<Value>(line).ok()?.get_mut("payload")?.take()));
    Ok(events.filter(|payload| payload["stage"] == "OperationComplete").take(limit).collect())
}
