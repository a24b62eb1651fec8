//! Files on Linux and macOS.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io;
pub use std::os::unix::fs::FileExt;
use std::os::unix::fs::{
    DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::Path;

use nix::errno::Errno;

use super::{Identity, Space};

pub const NULL_DEVICE: &str = "/dev/null";

pub(super) fn open(mut options: OpenOptions, path: &Path, mode: u32) -> io::Result<File> {
    options.mode(mode).open(path)
}

/// Fails if the directory exists, or if its parent does not.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// A file or a directory that was opened to be synced.
pub struct Syncable(File);

impl Syncable {
    pub fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Syncable)
    }

    pub fn sync(self) -> io::Result<()> {
        super::sync_all(&self.0)
    }
}

/// Syncs in another way if the first one is not supported. Any other error stands: a second sync could hide lost data.
pub(super) fn sync_after(error: io::Error, file: &File) -> io::Result<()> {
    let lacks_full_sync = cfg!(target_os = "macos") && error.raw_os_error() == Some(Errno::ENOTSUP as i32);
    if lacks_full_sync { Ok(nix::unistd::fsync(file)?) } else { Err(error) }
}

pub fn identity(file: &File) -> io::Result<Identity> {
    file.metadata().map(|file| Identity(file.dev(), file.ino()))
}

/// Also returns the file's length.
pub fn identity_at(path: &Path) -> io::Result<(Identity, u64)> {
    path.metadata().map(|file| (Identity(file.dev(), file.ino()), file.len()))
}

/// Zero if the file was deleted.
pub fn link_count(file: &File) -> io::Result<u64> {
    Ok(file.metadata()?.nlink())
}

/// Changes whenever a file is written or replaced.
#[must_use]
pub fn change_stamp(file: &Metadata) -> [u64; 4] {
    [file.ino(), file.len(), file.ctime().cast_unsigned(), file.ctime_nsec().cast_unsigned()]
}

/// Whether the names in this directory belong to the system, as `/dev/stdout` does.
#[must_use]
pub fn is_system_directory(path: &Path) -> bool {
    path == Path::new("/dev") || path.starts_with("/proc")
}

#[must_use]
pub fn is_socket(file: &Metadata) -> bool {
    file.file_type().is_socket()
}

pub fn symlink(target: &Path, link: &Path) -> io::Result<()> {
    std::os::unix::fs::symlink(target, link)
}

pub fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// `None` keeps the user or the group.
pub fn set_owner(path: &Path, user: Option<u32>, group: Option<u32>) -> io::Result<()> {
    std::os::unix::fs::chown(path, user, group)
}

/// Does not follow a symbolic link.
pub fn copy_owner(path: &Path, like: &Metadata) -> io::Result<()> {
    Account::owning(like).give(path)
}

/// A user and a group.
#[derive(Debug, Clone, Copy)]
pub struct Account {
    user: u32,
    group: u32,
}

impl Account {
    #[must_use]
    pub fn owning(file: &Metadata) -> Self {
        Account { user: file.uid(), group: file.gid() }
    }

    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let user = nix::unistd::User::from_name(name).ok()??;
        Some(Account { user: user.uid.as_raw(), group: user.gid.as_raw() })
    }

    #[must_use]
    pub fn is_root(self) -> bool {
        self.user == 0
    }

    /// Whether it cannot read this file, or write to this directory. The user may be in any group but root's.
    #[must_use]
    pub fn is_denied(self, file: &Metadata) -> bool {
        let for_others = if file.is_dir() { 0o002 } else { 0o004 };
        let for_group = if file.gid() == 0 && self.group != 0 { 0 } else { for_others << 3 };

        file.uid() != self.user && file.mode() & (for_group | for_others) == 0
    }

    /// Makes it the owner. Does not follow a symbolic link.
    pub fn give(self, path: &Path) -> io::Result<()> {
        std::os::unix::fs::lchown(path, Some(self.user), Some(self.group))
    }
}

/// `None` if there is no such user.
pub fn user_id(name: &str) -> io::Result<Option<u32>> {
    Ok(nix::unistd::User::from_name(name)?.map(|user| user.uid.as_raw()))
}

#[allow(clippy::useless_conversion, reason = "the width of the counts depends on the system")]
pub fn space(path: &Path) -> io::Result<Space> {
    // On macOS, `statvfs` has only 32 bits for the number of blocks.
    let (facts, block) = cfg_select! {
        target_os = "linux" => nix::sys::statvfs::statvfs(path).map(|facts| (facts, facts.fragment_size()))?,
        _ => nix::sys::statfs::statfs(path).map(|facts| (facts, facts.block_size()))?,
    };
    let free = if nix::unistd::geteuid().is_root() { facts.blocks_free() } else { facts.blocks_available() };
    let bytes = |blocks: u64| blocks.saturating_mul(block.into());
    Ok(Space { total: bytes(facts.blocks()), free: bytes(free) })
}

/// Extends a file, and takes the space for it from the disk.
#[cfg(target_os = "linux")]
pub fn allocate(file: &File, length: u64) -> io::Result<()> {
    Ok(nix::fcntl::fallocate(file, nix::fcntl::FallocateFlags::empty(), 0, i64::try_from(length).unwrap_or(i64::MAX))?)
}

/// Extends a file, and takes the space for it from the disk. The bytes are written, because APFS keeps a file that was
/// only extended sparse.
#[cfg(target_os = "macos")]
pub fn allocate(file: &File, length: u64) -> io::Result<()> {
    const PIECE: usize = 1 << 20;
    let zeros = vec![0; PIECE];
    for at in (file.metadata()?.len()..length).step_by(PIECE) {
        file.write_all_at(&zeros[..usize::try_from(length - at).map_or(PIECE, |left| left.min(PIECE))], at)?;
    }
    Ok(())
}

/// Asks the kernel to drop the first bytes of a file from its cache, so that the next read reaches the disk. Zero means
/// all. Only Linux can do that.
#[cfg_attr(target_os = "macos", expect(unused_variables))]
pub fn forget_cached(file: &File, length: u64) {
    #[cfg(target_os = "linux")]
    {
        use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
        // If it refuses, the cached bytes are read instead.
        let _ = posix_fadvise(file, 0, i64::try_from(length).unwrap_or(0), PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }
}

#[must_use]
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(errno(error), Some(Errno::EMFILE | Errno::ENFILE))
}

/// Whether a read has failed because the stored bytes are damaged.
#[must_use]
pub fn is_bad_block(error: &io::Error) -> bool {
    match errno(error) {
        Some(Errno::EIO | Errno::EBADMSG) => true,
        #[cfg(target_os = "linux")]
        Some(Errno::EUCLEAN) => true,
        _ => false,
    }
}

fn errno(error: &io::Error) -> Option<Errno> {
    error.raw_os_error().map(Errno::from_raw)
}
