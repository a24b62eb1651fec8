//! Writes registrations to a disk.
//!
//! A registration is several files, and syncing each would be slow and not atomic. So a commit is one line in a
//! journal, with one sync. The files are replaced at once, but synced later, and then the journal is emptied.
//!
//! Invariants:
//! - After a crash, the files and the journal together hold each commit completely or not at all.
//! - A commit that has succeeded survives a loss of power.
//! - Removals succeed on a full disk, and so does a new status of a check that has one.
//! - A file that cannot be read is reported and left in place.

pub mod files;
mod journal;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::files::{
    CHECKS, Content, FileId, REMOVALS, SERVICES, STATUSES, StoredCheck, StoredRemoval, StoredService, StoredStatus,
    is_hash, status_path,
};
use self::journal::Texts;

pub const JOURNAL: &str = "registrations.journal";
/// The end of the name of a file that is being written. Consul skips such files.
const TEMPORARY: &str = ".tmp";
/// The data directory itself.
const ROOT: &str = "";
/// A smaller journal is never rewritten to drop old versions of files.
const JOURNAL_BYTES_MIN: usize = 1 << 20;

/// The data directory. Paths are relative to it. Writing creates the file and its folders, for their owner only.
pub trait Disk {
    /// The names of the files in a folder. It is empty if it does not exist.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;
    /// `None` if the file does not exist.
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>>;
    /// Replaces the content.
    fn write(&mut self, path: &str, bytes: &[u8]) -> io::Result<()>;
    /// Replaces the content in place, and fills the rest of the file with spaces. That needs no new space.
    fn overwrite(&mut self, path: &str, bytes: &[u8]) -> io::Result<()>;
    fn append(&mut self, path: &str, bytes: &[u8]) -> io::Result<()>;
    /// Does nothing if the file does not exist, like `remove` and `sync`.
    fn truncate(&mut self, path: &str, length: usize) -> io::Result<()>;
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&mut self, path: &str) -> io::Result<()>;
    /// Makes the content of a file durable, or the names in a folder.
    fn sync(&mut self, path: &str) -> io::Result<()>;
}

/// What the data directory had at the start.
#[derive(Debug, Default)]
pub struct Loaded {
    pub services: Vec<StoredService>,
    pub checks: Vec<StoredCheck>,
    pub statuses: Vec<StoredStatus>,
    pub removals: Vec<StoredRemoval>,
    /// The files that cannot be read, with the reason.
    pub damaged: BTreeMap<String, String>,
}

/// New contents of files, which are written together. `None` removes a file.
pub type Commit = BTreeMap<FileId, Option<Content>>;

/// A commit that has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub reason: String,
    /// The commit may still be found after a restart.
    pub may_persist: bool,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Failure { reason: error.to_string(), may_persist: false }
    }
}

pub struct Store<D> {
    disk: D,
    /// The files for which the journal is still needed.
    unsynced: Texts,
    /// Those of them that must be written again before they are synced.
    unwritten: BTreeSet<String>,
    /// The folders in which names may have changed since their last sync.
    unsynced_folders: BTreeSet<String>,
    journal_bytes: usize,
    /// The journal is rewritten when it has reached this size.
    journal_bytes_max: usize,
    /// Its end is not that of a commit, so nothing may be appended.
    is_journal_torn: bool,
    /// Whether its name is known to be durable.
    is_journal_linked: bool,
}

impl<D: Disk> Store<D> {
    /// Reads the data directory. It fails if a folder or the journal cannot be read, since checks would be missing.
    pub fn open(mut disk: D) -> io::Result<(Self, Loaded)> {
        let journal = disk.read(JOURNAL)?.unwrap_or_default();
        let replay = journal::decode(&journal);
        // The last process may have died between writing a commit and syncing it.
        let is_synced = !journal.is_empty() && disk.sync(JOURNAL).and_then(|()| disk.sync(ROOT)).is_ok();
        let mut store = Store {
            disk,
            unwritten: replay.texts.keys().cloned().collect(),
            // The last process may have renamed these files without syncing their folders.
            unsynced_folders: replay.texts.keys().flat_map(|path| [ROOT, folder_of(path)]).map(str::to_owned).collect(),
            unsynced: replay.texts,
            journal_bytes: journal.len(),
            journal_bytes_max: JOURNAL_BYTES_MIN,
            is_journal_torn: replay.has_bad_line || (!journal.is_empty() && !is_synced),
            is_journal_linked: is_synced,
        };
        let mut damaged = BTreeMap::new();
        if replay.has_gap {
            damaged.insert(JOURNAL.to_owned(), "a commit has a wrong checksum".to_owned());
        }
        let loaded = Loaded {
            services: store.load(SERVICES, &mut damaged)?,
            checks: store.load(CHECKS, &mut damaged)?,
            statuses: store.load(STATUSES, &mut damaged)?,
            removals: store.load(REMOVALS, &mut damaged)?,
            damaged,
        };
        Ok((store, loaded))
    }

    fn load<T: DeserializeOwned>(
        &mut self,
        folder: &str,
        damaged: &mut BTreeMap<String, String>,
    ) -> io::Result<Vec<T>> {
        let mut paths = BTreeSet::new();
        for name in self.disk.list(folder)? {
            if name.strip_suffix(TEMPORARY).is_some_and(is_hash) {
                let _ = self.disk.remove(&format!("{folder}/{name}"));
            } else if name.rfind('.').is_none_or(|at| at == 0) {
                paths.insert(format!("{folder}/{name}"));
            }
        }
        paths.extend(self.unsynced.keys().filter(|path| folder_of(path) == folder).cloned());
        let mut records = Vec::new();
        for path in paths {
            match self.read(&path) {
                Ok(record) => records.extend(record),
                Err(error) => drop(damaged.insert(path, error.to_string())),
            }
        }
        Ok(records)
    }

    fn read<T: DeserializeOwned>(&self, path: &str) -> io::Result<Option<T>> {
        let bytes = match self.unsynced.get(path) {
            Some(text) => text.clone().map(String::into_bytes),
            None => self.disk.read(path)?,
        };
        // Other versions may have written fields that we do not know.
        let decode = |bytes: Vec<u8>| wire::json::from_slice(&bytes, wire::json::Options::LENIENT);
        bytes.map(decode).transpose().map_err(io::Error::other)
    }

    /// Makes all of these changes durable, or none.
    pub fn commit(&mut self, commit: &Commit) -> Result<(), Failure> {
        let texts = commit.iter().map(|(file, content)| Ok((file.path(), content.as_ref().map(to_json).transpose()?)));
        let mut texts = texts.collect::<io::Result<Texts>>()?;
        texts.retain(|path, text| text.is_none() || !self.has_durably(path, text.as_deref()));
        if texts.is_empty() {
            return Ok(());
        }
        // The files take their space first, so that a full disk refuses the commit.
        let prepared = texts.iter().try_for_each(|(path, text)| self.prepare(path, text.as_deref()));
        if let Err(failure) = prepared.map_err(Failure::from).and_then(|()| self.append(&texts)) {
            if texts.values().all(Option::is_none) {
                return self.remove_without_journal(commit).map_err(|_| Failure { may_persist: true, ..failure });
            }
            texts.keys().for_each(|path| drop(self.disk.remove(&temporary(path))));
            return Err(failure);
        }
        // A program that does not know the journal must never find a service without its checks.
        let paths = commit.keys().map(FileId::path).filter(|path| texts.contains_key(path));
        let (removed, written): (Vec<_>, Vec<_>) = paths.partition(|path| texts[path].is_none());
        for path in written.into_iter().rev().chain(removed) {
            if self.replace(&path, texts[&path].is_some()).is_ok() {
                self.unwritten.remove(&path);
            } else {
                self.unwritten.insert(path);
            }
        }
        self.unsynced.extend(texts);
        Ok(())
    }

    /// Whether the file has this text, and the journal says nothing else.
    fn has_durably(&self, path: &str, text: Option<&str>) -> bool {
        !self.is_journal_torn && !self.unwritten.contains(path) && holds(&self.disk, path, text).unwrap_or(false)
    }

    fn prepare(&mut self, path: &str, text: Option<&str>) -> io::Result<()> {
        text.map_or(Ok(()), |text| self.disk.write(&temporary(path), text.as_bytes()))
    }

    fn replace(&mut self, path: &str, is_prepared: bool) -> io::Result<()> {
        // The folder itself may be new.
        self.unsynced_folders.extend([ROOT, folder_of(path)].map(str::to_owned));
        if is_prepared { self.disk.rename(&temporary(path), path) } else { self.disk.remove(path) }
    }

    fn append(&mut self, texts: &Texts) -> Result<(), Failure> {
        if self.is_journal_torn || self.journal_bytes > self.journal_bytes_max {
            self.rewrite_journal()?;
        }
        let line = journal::encode(texts);
        let appended = self.disk.append(JOURNAL, &line).and_then(|()| self.disk.sync(JOURNAL));
        if let Err(error) = appended.and_then(|()| self.link_journal()) {
            self.is_journal_torn = self.cut_journal(self.journal_bytes).is_err();
            return Err(Failure { reason: error.to_string(), may_persist: self.is_journal_torn });
        }
        self.journal_bytes += line.len();
        Ok(())
    }

    fn link_journal(&mut self) -> io::Result<()> {
        if !self.is_journal_linked {
            self.disk.sync(ROOT)?;
            self.is_journal_linked = true;
        }
        Ok(())
    }

    fn cut_journal(&mut self, length: usize) -> io::Result<()> {
        self.disk.truncate(JOURNAL, length)?;
        self.disk.sync(JOURNAL)
    }

    /// Replaces the journal by one that has only what is still needed.
    fn rewrite_journal(&mut self) -> io::Result<()> {
        while self.sync_one_folder()? {}
        self.unsynced.retain(|path, text| text.is_some() || self.unwritten.contains(path));
        let line = journal::encode(&self.unsynced);
        let aside = temporary(JOURNAL);
        let written = self.disk.write(&aside, &line).and_then(|()| self.disk.sync(&aside));
        if let Err(error) = written.and_then(|()| self.disk.rename(&aside, JOURNAL)) {
            let _ = self.disk.remove(&aside);
            return Err(error);
        }
        (self.journal_bytes, self.journal_bytes_max) = (line.len(), JOURNAL_BYTES_MIN + 2 * line.len());
        (self.is_journal_torn, self.is_journal_linked) = (false, false);
        Ok(())
    }

    /// Returns `false` if all are synced.
    fn sync_one_folder(&mut self) -> io::Result<bool> {
        let Some(folder) = self.unsynced_folders.first() else { return Ok(false) };
        self.disk.sync(folder)?;
        self.unsynced_folders.pop_first();
        Ok(true)
    }

    /// For a full disk. The journal is emptied first, because it would bring the files back.
    fn remove_without_journal(&mut self, commit: &Commit) -> io::Result<()> {
        self.settle()?;
        let paths: Vec<String> =
            commit.iter().filter(|(_, content)| content.is_none()).map(|(file, _)| file.path()).collect();
        for paths in paths.chunk_by(|one, other| folder_of(one) == folder_of(other)) {
            paths.iter().try_for_each(|path| self.disk.remove(path))?;
            self.disk.sync(folder_of(&paths[0]))?;
        }
        Ok(())
    }

    /// Whether the journal is empty, so that the files alone hold all commits.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.journal_bytes == 0 && !self.is_journal_torn
    }

    /// Syncs all files, and empties the journal.
    pub fn settle(&mut self) -> io::Result<()> {
        while !self.is_settled() {
            self.settle_one()?;
        }
        Ok(())
    }

    /// Syncs one file or folder. After the last one, it empties the journal.
    pub fn settle_one(&mut self) -> io::Result<()> {
        let Some((path, text)) = self.unsynced.pop_first() else {
            if self.sync_one_folder()? {
                return Ok(());
            }
            // If this fails, the length of the journal is not known.
            self.is_journal_torn = true;
            self.cut_journal(0)?;
            (self.journal_bytes, self.is_journal_torn) = (0, false);
            return Ok(());
        };
        self.settle_file(&path, text.as_deref()).inspect_err(|_| {
            // After a failed sync, the kernel may have dropped the content.
            self.unwritten.insert(path.clone());
            self.unsynced.insert(path.clone(), text.clone());
        })
    }

    fn settle_file(&mut self, path: &str, text: Option<&str>) -> io::Result<()> {
        if self.unwritten.remove(path) {
            let written = self.prepare(path, text).and_then(|()| self.replace(path, text.is_some()));
            // On a full disk, a file with the right content is good enough.
            if written.is_err() && !holds(&self.disk, path, text).unwrap_or(false) {
                return written;
            }
        }
        text.map_or(Ok(()), |_| self.disk.sync(path))
    }

    /// Stores or removes the status of a TTL check, without a sync. If that fails, the old status is removed.
    pub fn set_status(&mut self, check_id: &str, status: Option<&StoredStatus>) -> io::Result<()> {
        let path = status_path(check_id);
        let Some(status) = status else { return self.disk.remove(&path) };
        self.disk.overwrite(&path, to_json(status)?.as_bytes()).inspect_err(|_| drop(self.disk.remove(&path)))
    }
}

/// Whether a program that does not know the journal finds all commits. That is so unless the machine has crashed.
pub fn has_current_files(disk: &impl Disk) -> io::Result<bool> {
    let replay = journal::decode(&disk.read(JOURNAL)?.unwrap_or_default());
    replay.texts.iter().try_fold(true, |all, (path, text)| Ok(all && holds(disk, path, text.as_deref())?))
}

fn holds(disk: &impl Disk, path: &str, text: Option<&str>) -> io::Result<bool> {
    Ok(disk.read(path)?.as_deref() == text.map(str::as_bytes))
}

fn to_json(content: &impl Serialize) -> io::Result<String> {
    wire::json::to_string(content).map_err(io::Error::other)
}

fn temporary(path: &str) -> String {
    format!("{path}{TEMPORARY}")
}

fn folder_of(path: &str) -> &str {
    path.rsplit_once('/').map_or(ROOT, |(folder, _)| folder)
}
