//! A disk that forgets what was not synced, and that fills up or fails.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::rc::Rc;

use local::store::{Disk, JOURNAL};
use rand::RngExt as _;
use rand::rngs::StdRng;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Well,
    Slow,
    Hung,
    Full,
    /// Some operations fail.
    Failing,
}

#[derive(Clone, Default)]
struct Content {
    current: Vec<u8>,
    durable: Vec<u8>,
}

pub(super) struct Medium {
    pub condition: Condition,
    /// The process dies after so many more operations.
    pub dies_after: Option<u32>,
    pub skips_journal_sync: bool,
    rng: StdRng,
    contents: Vec<Content>,
    /// The position in `contents` by path, as it is seen and as it was synced.
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
}

/// A handle that outlives the process.
#[derive(Clone)]
pub(super) struct SimDisk(pub Rc<RefCell<Medium>>);

fn folder_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(folder, _)| folder)
}

impl SimDisk {
    pub(super) fn new(rng: StdRng, skips_journal_sync: bool) -> Self {
        let (names, durable_names, contents) = Default::default();
        let condition = Condition::Well;
        SimDisk(Rc::new(RefCell::new(Medium {
            condition,
            dies_after: None,
            skips_journal_sync,
            rng,
            contents,
            names,
            durable_names,
        })))
    }

    pub(super) fn condition(&self) -> Condition {
        self.0.borrow().condition
    }

    pub(super) fn is_dead(&self) -> bool {
        self.0.borrow().dies_after == Some(0)
    }

    /// Each name and each content that was not synced is lost or not, by itself.
    pub(super) fn lose_power(&self) {
        let Medium { rng, contents, names, durable_names, .. } = &mut *self.0.borrow_mut();
        durable_names.retain(|path, _| names.contains_key(path) || rng.random());
        durable_names.extend(std::mem::take(names).into_iter().filter(|_| rng.random()));
        names.clone_from(durable_names);
        for Content { current, durable } in contents.iter_mut().filter(|content| content.current != content.durable) {
            match rng.random_range(0..3) {
                0 => current.clone_from(durable),
                1 => current.truncate(rng.random_range(common_prefix(current, durable)..=current.len())),
                _ => {}
            }
            durable.clone_from(current);
        }
    }

    /// Changes the content of a file, which is created if necessary. A full disk keeps only a part of what is new.
    fn change(&self, path: &str, change: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        let medium = &mut *self.0.borrow_mut();
        medium.begin()?;
        let file = *medium.names.entry(path.to_owned()).or_insert_with(|| {
            medium.contents.push(Content::default());
            medium.contents.len() - 1
        });
        let content = &mut medium.contents[file].current;
        let length = content.len();
        change(content);
        if medium.condition == Condition::Full && content.len() > length {
            content.truncate(medium.rng.random_range(length..content.len()));
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

impl Medium {
    /// Call this before each operation that changes something.
    fn begin(&mut self) -> io::Result<()> {
        self.dies_after = self.dies_after.map(|left| left.saturating_sub(1));
        if self.dies_after == Some(0) || (self.condition == Condition::Failing && self.rng.random_ratio(1, 4)) {
            return Err(io::Error::other("input/output error"));
        }
        Ok(())
    }
}

impl Disk for SimDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let medium = self.0.borrow();
        let paths = medium.names.keys().filter(|path| folder_of(path) == folder);
        Ok(paths.map(|path| path[folder.len() + 1..].to_owned()).collect())
    }

    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        let medium = self.0.borrow();
        Ok(medium.names.get(path).map(|file| medium.contents[*file].current.clone()))
    }

    fn write(&mut self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.change(path, Vec::clear)?;
        self.append(path, bytes)
    }

    fn overwrite(&mut self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.change(path, |content| {
            let length = content.len().max(bytes.len());
            bytes.clone_into(content);
            content.resize(length, b' ');
        })
    }

    fn append(&mut self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.change(path, |content| content.extend_from_slice(bytes))
    }

    fn truncate(&mut self, path: &str, length: usize) -> io::Result<()> {
        let exists = self.0.borrow().names.contains_key(path);
        if exists { self.change(path, |content| content.truncate(length)) } else { Ok(()) }
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let mut medium = self.0.borrow_mut();
        medium.begin()?;
        let file = medium.names.remove(from).ok_or(ErrorKind::NotFound)?;
        medium.names.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&mut self, path: &str) -> io::Result<()> {
        let mut medium = self.0.borrow_mut();
        medium.begin()?;
        medium.names.remove(path);
        Ok(())
    }

    fn sync(&mut self, path: &str) -> io::Result<()> {
        let medium = &mut *self.0.borrow_mut();
        medium.begin()?;
        match medium.names.get(path).map(|file| &mut medium.contents[*file]) {
            Some(_) if path == JOURNAL && medium.skips_journal_sync => {}
            Some(content) => content.durable.clone_from(&content.current),
            None => {
                medium.durable_names.retain(|name, _| folder_of(name) != path);
                let names = medium.names.iter().filter(|(name, _)| folder_of(name) == path);
                medium.durable_names.extend(names.map(|(name, file)| (name.clone(), *file)));
            }
        }
        Ok(())
    }
}
