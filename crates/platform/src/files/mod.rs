//! Private files, syncs, owners and disk space.
//!
//! Permissions are given as Unix modes. On Windows, a mode without rights for others becomes an access list that names
//! only this process's account. Any other mode inherits the directory's list.
//!
//! Not here: locks and renames. The standard library has them for all systems.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

use tempfile::NamedTempFile;

pub use self::system::{
    Account, FileExt, NULL_DEVICE, Syncable, allocate, change_stamp, copy_owner, create_private_dir, forget_cached,
    identity, identity_at, is_bad_block, is_out_of_descriptors, is_socket, is_system_directory, link_count, set_mode,
    set_owner, space, symlink, user_id,
};

/// Only the owner may read and write it.
pub const PRIVATE: u32 = 0o600;

/// Like [`OpenOptions`], with the permissions that a new file gets.
#[derive(Debug, Clone)]
pub struct Options {
    options: OpenOptions,
    mode: u32,
}

#[must_use]
pub fn private() -> Options {
    with_mode(PRIVATE)
}

#[must_use]
pub fn with_mode(mode: u32) -> Options {
    Options { options: OpenOptions::new(), mode }
}

impl Options {
    pub fn read(&mut self, read: bool) -> &mut Self {
        self.options.read(read);
        self
    }

    pub fn write(&mut self, write: bool) -> &mut Self {
        self.options.write(write);
        self
    }

    pub fn append(&mut self, append: bool) -> &mut Self {
        self.options.append(append);
        self
    }

    pub fn truncate(&mut self, truncate: bool) -> &mut Self {
        self.options.truncate(truncate);
        self
    }

    pub fn create(&mut self, create: bool) -> &mut Self {
        self.options.create(create);
        self
    }

    pub fn create_new(&mut self, create_new: bool) -> &mut Self {
        self.options.create_new(create_new);
        self
    }

    pub fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        system::open(self.options.clone(), path.as_ref(), self.mode)
    }
}

/// Creates a private file with a random name that begins with `prefix`. It is removed if it is dropped.
pub fn private_temporary(directory: &Path, prefix: &str) -> io::Result<NamedTempFile> {
    let create = |path: &Path| private().read(true).write(true).create_new(true).open(path);
    tempfile::Builder::new().prefix(prefix).make_in(directory, create)
}

/// Creates a directory and its missing parents. Only the owner may enter the new ones.
pub fn create_private_dirs(path: &Path) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.is_dir();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    let mut failure = None;
    for dir in missing.into_iter().rev() {
        match create_private_dir(dir) {
            // Another thread has created it.
            Err(_) if dir.is_dir() => {}
            // A file is in the way. The next directory gets the clearer error.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => failure = Some(error),
            created => created?,
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Creates a directory and its missing parents, so that others cannot write to them. On Windows they become private,
/// because everyone may write below the root of a drive.
pub fn create_own_dirs(path: &Path) -> io::Result<()> {
    if cfg!(windows) { create_private_dirs(path) } else { std::fs::create_dir_all(path) }
}

/// Syncs a file or a directory by its name.
pub fn sync(path: &Path) -> io::Result<()> {
    Syncable::open(path)?.sync()
}

/// Like [`File::sync_all`], which uses `F_FULLFSYNC` on macOS. It also works on the network shares that lack that call.
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| system::sync_after(error, file))
}

/// The same for [`File::sync_data`].
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data().or_else(|error| system::sync_after(error, file))
}

/// Tells a file from all others on this machine, whatever its name is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity(u64, u64);

/// The size of a file system, and what this process may still write to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    pub total: u64,
    pub free: u64,
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::{ErrorKind, Seek as _, Write as _};

    use super::{FileExt as _, create_private_dirs, identity, identity_at, private, sync, with_mode};

    #[test]
    fn new_files_and_directories_are_private() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("a").join("b");
        create_private_dirs(&dir).unwrap();
        create_private_dirs(&dir).unwrap();
        let secret = home.path().join("secret");
        private().write(true).create_new(true).open(&secret).unwrap().write_all(b"x").unwrap();
        for path in [&dir, &home.path().join("a"), &secret] {
            // Wine cannot tell an access list again. tests/platforms looks at the files from Linux instead.
            #[cfg(unix)]
            assert_eq!(std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap()) & 0o077, 0);
            sync(path).unwrap();
        }
        assert_eq!(private().write(true).create_new(true).open(&secret).unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&secret).unwrap(), b"x");
        assert_eq!(private().write(true).open(dir.join("none")).unwrap_err().kind(), ErrorKind::NotFound);
        assert!(create_private_dirs(&secret).is_err() && create_private_dirs(&secret.join("below")).is_err());
    }

    #[test]
    fn a_file_keeps_its_identity_when_it_is_renamed() {
        let home = tempfile::tempdir().unwrap();
        let (first, second) = (home.path().join("first"), home.path().join("second"));
        let file = with_mode(0o644).append(true).create(true).open(&first).unwrap();
        fs::rename(&first, &second).unwrap();
        fs::write(&first, "").unwrap();
        assert_eq!(identity_at(&second).unwrap().0, identity(&file).unwrap());
        assert_ne!(identity_at(&first).unwrap().0, identity(&file).unwrap());
    }

    #[test]
    fn access_at_an_offset_leaves_the_position_alone() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"abcd").unwrap();
        file.write_all_at(b"X", 1).unwrap();
        let mut read = [0; 2];
        file.read_exact_at(&mut read, 0).unwrap();
        assert_eq!((&read, file.stream_position().unwrap()), (b"aX", 4));
        assert_eq!(file.read_exact_at(&mut read, 3).unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }
}
