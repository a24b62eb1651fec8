//! The log file and its rotation.
//!
//! The current file always has the configured name; when it is old or large enough it is renamed to
//! `name-<nanoseconds>.ext` and a new one begins, and the oldest renamed ones are removed.
//!
//! Invariants: each line is in one file, and whole. An existing file is appended to. A failed rotation loses no line.
//! Only files with the name of a rotated one are removed.
//! Not here: the clock; the caller passes the time.

#![expect(clippy::disallowed_methods, reason = "runs at start-up, and on the threads of the log and the audit log")]

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use platform::files::{self, FileExt as _, Identity};

use super::FileConfig;

const DEFAULT_NAME: &str = "consul.log";
const DEFAULT_EXTENSION: &str = ".log";
const DEFAULT_ROTATE_AFTER: Duration = Duration::from_secs(24 * 60 * 60);
/// The pause after a rotation has failed.
const RETRY: Duration = Duration::from_secs(60);
/// The digits of the time in the name of a rotated file.
const DIGITS: usize = 19;

#[derive(Debug)]
pub struct LogFile {
    directory: PathBuf,
    name: String,
    rotate_after: Duration,
    rotate_bytes: u64,
    keep: i64,
    mode: u32,
    file: File,
    /// Bytes written since this process opened it: like Consul, earlier content is not counted.
    written: u64,
    created: SystemTime,
    identity: Identity,
    failed_at: Option<SystemTime>,
}

impl LogFile {
    pub fn open(config: FileConfig) -> io::Result<LogFile> {
        let text = config.path.to_string_lossy().into_owned();
        let (directory, name) = text.split_at(text.rfind(std::path::is_separator).map_or(0, |last| last + 1));
        let name = if name.is_empty() { DEFAULT_NAME } else { name }.to_owned();
        let directory = if directory.is_empty() { PathBuf::from(".") } else { PathBuf::from(directory) };
        let path = directory.join(&name);
        // Compat: Consul's error texts, which contain the path.
        let fault = |what: &str, path: &Path, error: &io::Error| {
            io::Error::new(error.kind(), format!("{what} {}: {}", path.display(), go::reason(error)))
        };
        let (file, created, identity) = open(&path, config.mode).map_err(|error| fault("open", &path, &error))?;
        // The next rotation tries again, and reports a failure.
        let _ = prune(&directory, &name, config.keep);
        let rotate_after = if config.rotate_after.is_zero() { DEFAULT_ROTATE_AFTER } else { config.rotate_after };
        Ok(LogFile {
            directory,
            name,
            rotate_after,
            rotate_bytes: config.rotate_bytes,
            keep: config.keep,
            mode: config.mode,
            file,
            written: 0,
            created,
            identity,
            failed_at: None,
        })
    }

    /// Writes to the file that has the configured name now. Another program may have moved or deleted the open one.
    pub fn append(&mut self, line: &[u8]) -> io::Result<()> {
        if let Err(error) = self.follow_name() {
            // A file that was only moved can still be read.
            if files::link_count(&self.file)? == 0 {
                return Err(error);
            }
        }
        self.written += line.len() as u64;
        self.file.write_all(line)
    }

    /// Names such as /dev/stdout belong to the system.
    fn is_own(&self) -> bool {
        !files::is_system_directory(&self.directory)
    }

    fn follow_name(&mut self) -> io::Result<()> {
        if !self.is_own() {
            return Ok(());
        }
        let path = self.directory.join(&self.name);
        match files::identity_at(&path) {
            // It is shorter if it was truncated.
            Ok((named, bytes)) if named == self.identity => self.written = self.written.min(bytes),
            _ => ((self.file, self.created, self.identity), self.written) = (open(&path, self.mode)?, 0),
        }
        Ok(())
    }

    /// Returns whether it has rotated the file. After an error, the file is still written to.
    pub fn rotate_if_due(&mut self, now: SystemTime) -> io::Result<bool> {
        // The clock may have gone back.
        self.created = self.created.min(now);
        let is_due = |log: &Self| {
            (log.rotate_bytes > 0 && log.written >= log.rotate_bytes)
                || now.duration_since(log.created).is_ok_and(|age| age >= log.rotate_after)
        };
        let is_resting = self.failed_at.is_some_and(|at| now.duration_since(at).is_ok_and(|since| since < RETRY));
        if !self.is_own() || is_resting || !is_due(self) {
            return Ok(false);
        }
        // Another program may have rotated it meanwhile.
        let rotated = self.follow_name().and_then(|()| if is_due(self) { self.rotate(now) } else { Ok(()) });
        self.failed_at = rotated.is_err().then_some(now);
        rotated?;
        prune(&self.directory, &self.name, self.keep).map(|()| true)
    }

    fn rotate(&mut self, now: SystemTime) -> io::Result<()> {
        // The names decide which files are the oldest, so they must rise even if the clock does not.
        let newest = rotated_times(&self.directory, &self.name).unwrap_or_default().pop();
        let nanos = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let nanos = newest.map_or(nanos, |newest| nanos.max(newest + 1));
        fs::rename(self.directory.join(&self.name), self.directory.join(rotated_name(&self.name, nanos)))?;
        self.follow_name()?;
        // Windows gives a new file the creation time of one that had its name a moment ago.
        self.created = self.created.max(now);
        Ok(())
    }
}

fn open(path: &Path, mode: u32) -> io::Result<(File, SystemTime, Identity)> {
    let mut file = files::with_mode(mode).create(true).append(true).open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_file() && ends_within_line(path, metadata.len()) {
        // If the disk is still full, the first line reports that.
        let _ = file.write_all(b"\n");
    }
    // Each write sets the change time, so with that one an agent that restarts often never rotates.
    let created = metadata.created().or_else(|_| metadata.modified())?;
    let identity = files::identity(&file)?;
    Ok((file, created, identity))
}

/// A crash or a full disk may have cut the last line.
fn ends_within_line(path: &Path, bytes: u64) -> bool {
    let mut last = [0];
    bytes > 0 && File::open(path).and_then(|file| file.read_exact_at(&mut last, bytes - 1)).is_ok() && last != *b"\n"
}

/// The parts of a rotated file's name before and after the time.
fn parts(name: &str) -> (&str, &str) {
    match name.rfind('.') {
        Some(dot) => name.split_at(dot),
        None => (name, DEFAULT_EXTENSION),
    }
}

fn rotated_name(name: &str, nanos: u128) -> String {
    let (stem, extension) = parts(name);
    format!("{stem}-{nanos:0DIGITS$}{extension}")
}

/// The times in the names of the rotated files, oldest first.
fn rotated_times(directory: &Path, name: &str) -> io::Result<Vec<u128>> {
    let (stem, extension) = parts(name);
    let time_in = |found: &str| {
        let digits = found.strip_prefix(stem)?.strip_prefix('-')?.strip_suffix(extension)?;
        digits.parse().ok().filter(|_| digits.len() == DIGITS && digits.bytes().all(|digit| digit.is_ascii_digit()))
    };
    let mut times: Vec<u128> =
        fs::read_dir(directory)?.flatten().filter_map(|entry| time_in(entry.file_name().to_str()?)).collect();
    times.sort_unstable();
    Ok(times)
}

/// The rotated files that belong to this one, oldest first.
pub fn rotated_paths(path: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    Ok(rotated_times(directory, &name)?.into_iter().map(|time| directory.join(rotated_name(&name, time))).collect())
}

/// Removes the oldest rotated files beyond those to keep. It goes on after a failure, and returns the first one.
fn prune(directory: &Path, name: &str, keep: i64) -> io::Result<()> {
    if keep == 0 {
        return Ok(());
    }
    let (times, mut result) = (rotated_times(directory, name)?, Ok(()));
    for old in &times[..times.len().saturating_sub(usize::try_from(keep).unwrap_or(0))] {
        result = result.and(fs::remove_file(directory.join(rotated_name(name, *old))));
    }
    result
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::time::{Duration, SystemTime};

    use super::{FileConfig, LogFile};

    fn names(directory: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    fn config(directory: &Path, name: &str) -> FileConfig {
        let path = format!("{}/{name}", directory.display()).into();
        FileConfig { path, rotate_after: Duration::ZERO, rotate_bytes: 0, keep: 0, mode: 0o600 }
    }

    impl LogFile {
        fn write(&mut self, line: &[u8], now: SystemTime) -> std::io::Result<()> {
            self.rotate_if_due(now)?;
            self.append(line)
        }
    }

    #[test]
    fn a_directory_gets_the_default_name_and_a_file_is_continued() {
        let directory = tempfile::tempdir().unwrap();
        for line in ["one\n", "two\n"] {
            let mut file = LogFile::open(config(directory.path(), "")).unwrap();
            file.write(line.as_bytes(), SystemTime::now()).unwrap();
        }
        assert_eq!(names(directory.path()), ["consul.log"]);
        assert_eq!(fs::read_to_string(directory.path().join("consul.log")).unwrap(), "one\ntwo\n");
    }

    #[test]
    fn a_restart_ends_a_cut_line_and_keeps_the_age() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.log");
        fs::write(&path, "cut").unwrap();
        let mut file = LogFile::open(config(directory.path(), "a.log")).unwrap();
        file.append(b"next\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "cut\nnext\n");
        if let Ok(born) = fs::metadata(&path).unwrap().created() {
            file.file.set_modified(born + Duration::from_secs(3600)).unwrap();
            assert_eq!(LogFile::open(config(directory.path(), "a.log")).unwrap().created, born);
        }
    }

    #[test]
    fn full_files_are_renamed_and_pruned() {
        let directory = tempfile::tempdir().unwrap();
        let config = FileConfig { rotate_bytes: 4, keep: 2, ..config(directory.path(), "a.txt") };
        let mut file = LogFile::open(config.clone()).unwrap();
        let now = SystemTime::now();
        for second in 0..5 {
            file.write(format!("no {second}\n").as_bytes(), now + Duration::from_secs(second)).unwrap();
        }
        let found = names(directory.path());
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(found[0].starts_with("a-") && found[0].ends_with(".txt"));
        assert_eq!(fs::read_to_string(directory.path().join(&found[1])).unwrap(), "no 3\n");
        assert_eq!(fs::read_to_string(directory.path().join("a.txt")).unwrap(), "no 4\n");
        LogFile::open(FileConfig { keep: -1, ..config }).unwrap();
        assert_eq!(names(directory.path()), ["a.txt"]);
    }

    #[test]
    fn old_files_are_renamed() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = LogFile::open(config(directory.path(), "plain")).unwrap();
        let now = SystemTime::now();
        file.write(b"one\n", now + Duration::from_secs(23 * 3600)).unwrap();
        assert_eq!(names(directory.path()), ["plain"]);
        file.write(b"two\n", now + Duration::from_secs(25 * 3600)).unwrap();
        let found = names(directory.path());
        assert_eq!(found.len(), 2);
        assert!(found[1].starts_with("plain-") && found[1].ends_with(".log"), "{found:?}");
    }

    #[test]
    fn lines_follow_the_name() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("logs");
        let [path, moved] = ["a.log", "moved"].map(|name| directory.join(name));
        fs::create_dir(&directory).unwrap();
        let mut file = LogFile::open(config(&directory, "a.log")).unwrap();
        file.append(b"one").unwrap();
        fs::rename(&path, &moved).unwrap();
        file.write(b"two", SystemTime::now() + Duration::from_secs(3600)).unwrap();
        assert_eq!([&moved, &path].map(|path| fs::read_to_string(path).unwrap()), ["one", "two"]);
        fs::remove_dir_all(&directory).unwrap();
        assert!(file.append(b"lost").is_err());
        fs::create_dir(&directory).unwrap();
        file.append(b"three").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "three");
    }

    #[test]
    fn only_own_files_are_pruned_whatever_fails_and_whatever_the_clock_says() {
        let directory = tempfile::tempdir().unwrap();
        let foreign = ["a-1000000000000000000.txt", "a-2025-incident.txt", "a-20250101.txt", "a-vault.txt"];
        // A directory cannot be removed like a file.
        fs::create_dir(directory.path().join(foreign[0])).unwrap();
        foreign[1..].iter().for_each(|name| fs::write(directory.path().join(name), "").unwrap());
        let config = FileConfig { rotate_bytes: 1, keep: 1, ..config(directory.path(), "a.txt") };
        let (mut file, now) = (LogFile::open(config).unwrap(), SystemTime::now());
        for (line, time) in [("ahead", now + Duration::from_secs(1 << 25)), ("right", now)] {
            file.append(line.as_bytes()).unwrap();
            assert!(file.rotate_if_due(time).is_err());
        }
        let mut own = names(directory.path());
        own.retain(|name| !foreign.contains(&&**name));
        assert_eq!((names(directory.path()).len(), own.len()), (6, 2));
        assert_eq!(fs::read_to_string(directory.path().join(&own[0])).unwrap(), "right");
    }

    #[test]
    fn a_missing_directory_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("no/such/file");
        let error = LogFile::open(config(directory.path(), "no/such/file")).unwrap_err();
        assert_eq!(error.to_string(), format!("open {}: no such file or directory", path.display()));
    }
}
