//! The data directory as the disk of `local::store`.
//!
//! Invariants: files and folders are readable by their owner only, since they may hold tokens.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;

use local::store::Disk;
use platform::files::{self, Options, private};

pub(super) struct Directory(pub PathBuf);

impl Directory {
    fn open(&self, path: &str, options: &mut Options) -> io::Result<File> {
        let (path, options) = (self.0.join(path), options.create(true));
        match (options.open(&path), path.parent()) {
            (Err(error), Some(folder)) if error.kind() == ErrorKind::NotFound => {
                files::create_private_dirs(folder)?;
                options.open(&path)
            }
            (opened, _) => opened,
        }
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

impl Disk for Directory {
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let entries = if_present(fs::read_dir(self.0.join(folder)))?.into_iter().flatten();
        let files = entries.collect::<io::Result<Vec<_>>>()?.into_iter().filter(|entry| entry.path().is_file());
        Ok(files.filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }

    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        if_present(fs::read(self.0.join(path)))
    }

    fn write(&mut self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.open(path, private().write(true).truncate(true))?.write_all(bytes)
    }

    fn overwrite(&mut self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let mut file = self.open(path, private().write(true))?;
        let length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
        let mut padded = bytes.to_vec();
        padded.resize(length.max(bytes.len()), b' ');
        file.write_all(&padded)
    }

    fn append(&mut self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.open(path, private().append(true))?.write_all(bytes)
    }

    fn truncate(&mut self, path: &str, length: usize) -> io::Result<()> {
        let file = if_present(private().write(true).open(self.0.join(path)))?;
        file.map_or(Ok(()), |file| file.set_len(length as u64))
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    fn remove(&mut self, path: &str) -> io::Result<()> {
        if_present(fs::remove_file(self.0.join(path))).map(drop)
    }

    fn sync(&mut self, path: &str) -> io::Result<()> {
        if_present(files::sync(&self.0.join(path))).map(drop)
    }
}
