//! The configuration of the cluster: one small file, replaced as a whole.
//!
//! Invariants: the file holds the complete old or the complete new configuration; damage is reported as an error.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use replica::StoreError;

use crate::{broken, failed, files, make_dir, private, raft_dir, sync_dir, unreadable};

/// Bytes of the checksum (CRC-32, little-endian) before the configuration.
const CHECKSUM: usize = 4;
pub(crate) const NAME: &str = "configuration";

fn path(data_dir: &Path) -> PathBuf {
    raft_dir(data_dir).join(NAME)
}

pub(crate) fn read(data_dir: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    read_in(&raft_dir(data_dir))
}

pub(crate) fn read_in(home: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    let path = home.join(NAME);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(&path, &error)),
    };
    let whole = bytes.split_at_checked(CHECKSUM).filter(|(sum, rest)| *sum == crc32fast::hash(rest).to_le_bytes());
    match whole {
        Some((_, rest)) => Ok(Some(rest.to_vec())),
        None => Err(StoreError::Damaged(format!("{} is damaged: checksum mismatch", path.display()))),
    }
}

pub(crate) fn write(data_dir: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    write_in(&raft_dir(data_dir), bytes)
}

/// Puts a copy beside files that are set aside, unless the configuration is lost.
pub(crate) fn copy_to(data_dir: &Path, dir: &Path) -> Result<(), StoreError> {
    match read(data_dir) {
        Ok(Some(bytes)) => write_in(dir, &bytes),
        Ok(None) | Err(StoreError::Damaged(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

fn write_in(home: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    make_dir(home)?;
    let path = home.join(NAME);
    let scratch = home.join("configuration.tmp");
    let written = (|| {
        let mut file = files::open(&scratch, private().create(true).truncate(true).write(true))?;
        file.write_all(&crc32fast::hash(bytes).to_le_bytes())?;
        file.write_all(bytes)?;
        platform::files::sync_all(&file)?;
        fs::rename(&scratch, &path)
    })();
    written.map_err(|error| failed(&path, "cannot write", &error))?;
    // The file has been replaced, so even a shortage leaves its state unknown.
    sync_dir(home).map_err(|error| StoreError::Broken(error.to_string()))
}

pub(crate) fn remove_if_damaged(data_dir: &Path) -> Result<(), StoreError> {
    let path = path(data_dir);
    match read(data_dir) {
        Err(StoreError::Damaged(_)) => fs::remove_file(&path).map_err(|error| broken(&path, "cannot remove", &error)),
        read => read.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::{path, read, write};

    #[test]
    fn configuration_is_intact_or_reported_as_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()), Ok(None));
        write(dir.path(), b"one").unwrap();
        write(dir.path(), b"two").unwrap();
        assert_eq!(read(dir.path()), Ok(Some(b"two".to_vec())));
        let whole = std::fs::read(path(dir.path())).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            std::fs::write(path(dir.path()), &damaged).unwrap();
            assert!(read(dir.path()).is_err());
            std::fs::write(path(dir.path()), &whole[..at]).unwrap();
            assert!(read(dir.path()).is_err());
        }
    }
}
