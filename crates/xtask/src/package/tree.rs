//! A temporary directory with the files of a package. Their permissions do not depend on the builder's umask.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use tempfile::TempDir;

pub(super) const FILE: u32 = 0o644;
pub(super) const PROGRAM: u32 = 0o755;
pub(super) const DIRECTORY: u32 = 0o755;
/// The modification time of all packaged files. It is fixed, so that equal files give equal packages.
pub(super) const MODIFIED: &str = "1767225600";

pub(super) struct Tree(TempDir);

impl Tree {
    pub(super) fn new() -> Result<Self> {
        let dir = tempfile::tempdir().context("no temporary directory")?;
        fs::set_permissions(&dir, Permissions::from_mode(DIRECTORY))?;
        Ok(Self(dir))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name.trim_start_matches('/'))
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>, mode: u32) -> Result<()> {
        let path = self.with_parents(name)?;
        fs::write(&path, content).with_context(|| format!("cannot write {name}"))?;
        Ok(fs::set_permissions(path, Permissions::from_mode(mode))?)
    }

    pub(super) fn copy(&self, source: impl AsRef<Path>, name: &str, mode: u32) -> Result<()> {
        let source = source.as_ref();
        self.write(name, fs::read(source).with_context(|| format!("cannot read {}", source.display()))?, mode)
    }

    pub(super) fn link(&self, name: &str, target: &str) -> Result<()> {
        symlink(target, self.with_parents(name)?).with_context(|| format!("cannot create the link {name}"))
    }

    pub(super) fn directory(&self, name: &str, mode: u32) -> Result<()> {
        let path = self.with_parents(name)?;
        fs::create_dir(&path).with_context(|| format!("cannot create {name}"))?;
        Ok(fs::set_permissions(path, Permissions::from_mode(mode))?)
    }

    /// Packs all files into a compressed archive, below the directory `name`.
    pub(super) fn tarball(&self, name: &str, archive: &Path) -> Result<()> {
        crate::step::run(self.tar(archive).args(["--gzip", &format!("--transform=s,^\\.,{name},S"), "."]))
    }

    /// A `tar` command that creates `archive`. The caller adds the names of the members.
    pub(super) fn tar(&self, archive: &Path) -> Command {
        let mut tar = Command::new("tar");
        tar.args(["--create", "--sort=name", "--numeric-owner", "--owner=0", "--group=0"]);
        tar.arg(format!("--mtime=@{MODIFIED}")).arg("--file").arg(archive).arg("--directory").arg(self.0.path());
        tar
    }

    fn with_parents(&self, name: &str) -> Result<PathBuf> {
        if let Some((parent, _)) = name.rsplit_once('/').filter(|(parent, _)| !self.path(parent).exists()) {
            self.directory(parent, DIRECTORY)?;
        }
        Ok(self.path(name))
    }
}
