//! Files on Windows. `unix.rs` describes the functions.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::windows::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use windows_permissions::constants::{SeObjectType, SecurityInformation};
use windows_permissions::utilities::current_process_sid;
use windows_permissions::{LocalBox, SecurityDescriptor, wrappers};

use super::{Identity, Space};
use crate::Feature;

pub const NULL_DEVICE: &str = "NUL";

/// Allows opening a directory.
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
const ERROR_INVALID_FUNCTION: i32 = 1;
const ERROR_TOO_MANY_OPEN_FILES: i32 = 4;
const ERROR_CRC: i32 = 23;
const ERROR_FILE_CORRUPT: i32 = 1392;

pub(super) fn open(mut options: OpenOptions, path: &Path, mode: u32) -> io::Result<File> {
    if mode & 0o077 != 0 || path.try_exists()? {
        return options.open(path);
    }
    // The new file inherits the directory's access list. This handle locks other accounts out until that is replaced.
    let unshared = options.clone().share_mode(0).open(path)?;
    let restricted = restrict(path, "");
    drop(unshared);
    restricted.inspect_err(|_| drop(fs::remove_file(path)))?;
    options.create_new(false).open(path)
}

pub fn create_private_dir(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    // Files and directories inherit the entry.
    restrict(path, "OICI").inspect_err(|_| drop(fs::remove_dir(path)))
}

/// Gives this process's account all rights, and removes all other entries of the access list.
fn restrict(path: &Path, inheritance: &str) -> io::Result<()> {
    let wanted: LocalBox<SecurityDescriptor> =
        format!("D:P(A;{inheritance};FA;;;{})", current_process_sid()?).parse()?;
    let parts = SecurityInformation::Dacl | SecurityInformation::ProtectedDacl;
    // This form of the path may be longer than 260 characters.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    wrappers::SetNamedSecurityInfo(&path, SeObjectType::SE_FILE_OBJECT, parts, None, None, wanted.dacl(), None)
}

/// `None` for a directory that this process may not change, such as one above the data directory.
pub struct Syncable(Option<File>);

impl Syncable {
    pub fn open(path: &Path) -> io::Result<Self> {
        // Only a handle that may write can be synced.
        match OpenOptions::new().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied && path.is_dir() => Ok(Syncable(None)),
            opened => opened.map(|file| Syncable(Some(file))),
        }
    }

    pub fn sync(self) -> io::Result<()> {
        let Some(file) = self.0 else { return Ok(()) };
        match file.sync_all() {
            // NTFS can sync a directory, but network shares cannot.
            Err(error) if error.raw_os_error() == Some(ERROR_INVALID_FUNCTION) && file.metadata()?.is_dir() => Ok(()),
            synced => synced,
        }
    }
}

pub(super) fn sync_after(error: io::Error, _: &File) -> io::Result<()> {
    Err(error)
}

/// Reads and writes at an offset. Windows moves the file's position, so it is put back: do not share the file between
/// threads.
pub trait FileExt {
    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        at(self, offset, |mut file| file.read_exact(bytes))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        at(self, offset, |mut file| file.write_all(bytes))
    }
}

fn at(mut file: &File, offset: u64, access: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let before = file.stream_position()?;
    file.seek(SeekFrom::Start(offset))?;
    let done = access(file);
    file.seek(SeekFrom::Start(before))?;
    done
}

pub fn identity(file: &File) -> io::Result<Identity> {
    winapi_util::file::information(file).map(|file| Identity(file.volume_serial_number(), file.file_index()))
}

pub fn identity_at(path: &Path) -> io::Result<(Identity, u64)> {
    // Without any access, this works even while another program has locked the file.
    let file = OpenOptions::new().access_mode(0).open(path)?;
    Ok((identity(&file)?, file.metadata()?.len()))
}

pub fn link_count(file: &File) -> io::Result<u64> {
    Ok(winapi_util::file::information(file)?.number_of_links())
}

#[must_use]
pub fn change_stamp(file: &Metadata) -> [u64; 4] {
    [file.creation_time(), file.len(), file.last_write_time(), 0]
}

#[must_use]
pub fn is_system_directory(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().starts_with(br"\\.\")
}

#[must_use]
pub fn is_socket(_: &Metadata) -> bool {
    false
}

/// Needs the right to create symbolic links.
pub fn symlink(target: &Path, link: &Path) -> io::Result<()> {
    if link.with_file_name("").join(target).is_dir() {
        std::os::windows::fs::symlink_dir(target, link)
    } else {
        std::os::windows::fs::symlink_file(target, link)
    }
}

/// Modes and numeric owners are set only on Unix sockets.
pub fn set_mode(_: &Path, _: u32) -> io::Result<()> {
    Err(Feature::UnixSockets.refusal())
}

pub fn set_owner(_: &Path, _: Option<u32>, _: Option<u32>) -> io::Result<()> {
    Err(Feature::UnixSockets.refusal())
}

pub fn user_id(_: &str) -> io::Result<Option<u32>> {
    Err(Feature::UnixSockets.refusal())
}

/// A file stays with the account that has made it, so accounts are not told apart.
#[derive(Debug, Clone, Copy)]
pub struct Account;

impl Account {
    #[must_use]
    pub fn owning(_: &Metadata) -> Self {
        Account
    }

    #[must_use]
    pub fn named(_: &str) -> Option<Self> {
        None
    }

    #[must_use]
    pub fn is_root(self) -> bool {
        false
    }

    #[must_use]
    pub fn is_denied(self, _: &Metadata) -> bool {
        false
    }

    pub fn give(self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// A copy belongs to the account that has made it.
pub fn copy_owner(_: &Path, _: &Metadata) -> io::Result<()> {
    Ok(())
}

pub fn space(path: &Path) -> io::Result<Space> {
    fs4::statvfs(path).map(|facts| Space { total: facts.total_space(), free: facts.available_space() })
}

/// NTFS takes the space when a file is extended.
pub fn allocate(file: &File, length: u64) -> io::Result<()> {
    file.set_len(length)
}

pub fn forget_cached(_: &File, _: u64) {}

#[must_use]
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ERROR_TOO_MANY_OPEN_FILES)
}

#[must_use]
pub fn is_bad_block(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(ERROR_CRC | ERROR_FILE_CORRUPT))
}
