//! The files that `debug` records: a directory, which is packed into an archive at the end.
//!
//! Invariants: only the owner can read them, and nothing that existed before is overwritten or deleted.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::file::PRIVATE;

pub(super) struct Bundle {
    directory: PathBuf,
    /// `None` if the directory is the result.
    archive: Option<PathBuf>,
}

impl Bundle {
    pub(super) fn create(output: &str, is_archived: bool) -> Result<Bundle, String> {
        // Without a trailing slash, which would put the archive into the directory.
        let directory: PathBuf = Path::new(output).components().collect();
        let archive = is_archived.then(|| directory.with_added_extension("tar.gz"));
        if directory.exists() {
            return Err(format!("output directory already exists: {output}"));
        }
        if let Some(archive) = archive.as_ref().filter(|archive| archive.exists()) {
            return Err(format!("output archive already exists: {}", archive.display()));
        }
        let parents = directory.parent().map_or(Ok(()), fs::create_dir_all);
        let created = parents.and_then(|()| platform::files::create_private_dir(&directory));
        created
            .map_err(|error| format!("could not create output directory: mkdir {output}: {}", go::reason(&error)))?;
        Ok(Bundle { directory, archive })
    }

    /// Where the result will be.
    pub(super) fn path(&self) -> &Path {
        self.archive.as_ref().unwrap_or(&self.directory)
    }

    /// Creates a file, and its subdirectory if the name has one.
    pub(super) fn file(&self, name: &str) -> io::Result<File> {
        let path = self.directory.join(name);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        create_private(&path)
    }

    /// Replaces the directory by the archive. If that fails, the directory stays.
    pub(super) fn finish(&self) -> io::Result<()> {
        let Some(archive) = &self.archive else { return Ok(()) };
        self.pack(create_private(archive)?).inspect_err(|_| drop(fs::remove_file(archive)))?;
        fs::remove_dir_all(&self.directory)
    }

    fn pack(&self, file: File) -> io::Result<()> {
        let mut tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        tar.append_dir_all(self.directory.file_name().unwrap_or_default(), &self.directory)?;
        platform::files::sync_all(&tar.into_inner()?.finish()?)
    }
}

fn create_private(path: &Path) -> io::Result<File> {
    platform::files::with_mode(PRIVATE).write(true).create_new(true).open(path)
}
