//! Unpacks recordings, and compares states record by record.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use replica::codec;
use state::State;
use state::consul::Version;
use state::snapshot::Record;
use tempfile::TempDir;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    Curule,
    Consul,
    /// Its snapshots lack auth methods and the indexes of nodes.
    OldConsul,
}

/// A data directory with a complete log, and archives below `states`.
pub(crate) struct Recording {
    file: PathBuf,
    dir: TempDir,
}

pub(crate) struct Saved {
    pub name: String,
    pub index: u64,
    pub term: u64,
    /// Its `state.bin`.
    pub bytes: Vec<u8>,
}

impl Recording {
    pub(crate) fn all(prefix: &str) -> Vec<Recording> {
        let dir = std::env::var("RECORDINGS").unwrap_or_else(|_| "tests/recorded_logs".to_owned());

        // `level-1` does not name `level-10`.
        let is_longer_number = |file: &PathBuf| {
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            name[prefix.len()..].starts_with(|next: char| next.is_ascii_digit())
        };
        files(dir.as_ref(), prefix).into_iter().filter(|file| !is_longer_number(file)).map(Recording::unpack).collect()
    }

    fn unpack(file: PathBuf) -> Recording {
        let dir = tempfile::tempdir().expect("there is a temporary directory");
        assert!(
            Command::new("tar")
                .arg("xzf")
                .arg(&file)
                .arg("-C")
                .arg(dir.path())
                .status()
                .expect("there is tar")
                .success()
        );
        Recording { file, dir }
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn states(&self) -> impl Iterator<Item = Saved> {
        files(&self.dir().join("states"), "").into_iter().map(|path| {
            let mut bytes = Vec::new();
            let meta = wire::archive::read(File::open(path).expect("it was listed"), &mut bytes, u64::MAX)
                .expect("the archive is intact");
            Saved {
                name: format!("{} at index {}", self.file.display(), meta.index),
                index: meta.index,
                term: meta.term,
                bytes,
            }
        })
    }
}

fn files(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("the directory exists").flatten();
    let mut paths: Vec<_> = entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|entry| entry.path())
        .collect();
    assert!(!paths.is_empty(), "{} has no file {prefix}*", dir.display());
    paths.sort();
    paths
}

pub(crate) fn difference(program: Program, replayed: &State, expected: &State, name: &str) -> Option<String> {
    let (replayed, expected) = (records(program, replayed), records(program, expected));
    let only = |one: &Records, other: &Records| -> String {
        one.iter().filter(|(bytes, _)| !other.contains_key(*bytes)).map(|(_, record)| format!("{record:?}\n")).collect()
    };
    replayed
        .keys()
        .ne(expected.keys())
        .then(|| format!("{name}\nreplayed:\n{}expected:\n{}", only(&replayed, &expected), only(&expected, &replayed)))
}

/// Records by their bytes.
type Records = BTreeMap<Vec<u8>, Record>;

fn records(program: Program, state: &State) -> Records {
    let records = state.records().filter_map(|record| comparable(program, record));
    records.map(|record| (codec::record_body(record.clone()).expect("records can be encoded"), record)).collect()
}

fn comparable(program: Program, record: Record) -> Option<Record> {
    let [old, new] = Version::TESTED;
    match program {
        Program::Curule => Some(record),
        Program::Consul => record.comparable(new),
        Program::OldConsul => record.comparable(old),
    }
}
