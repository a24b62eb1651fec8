//! The Python wheel, built from `pyproject.toml`.

use std::fs;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::python;
use crate::step::output;

/// Writes it into `dir`, and returns its path.
pub(crate) fn wheel(binary: &Path, dir: &Path) -> Result<PathBuf> {
    let mut build = Command::new(python::wheel_environment()?);
    build.env("CURULE_WHEEL_BINARY", absolute(binary)?);

    // `dir` may have the wheels of other versions.
    let draft = tempfile::tempdir_in(dir).context("no temporary directory")?;
    output(build.args(["-B", "-m", "hatchling", "build", "--target=wheel", "--directory"]).arg(draft.path()))?;

    let built = fs::read_dir(&draft)?.next().context("hatchling has written no wheel")??;
    let path = dir.join(built.file_name());
    fs::rename(built.path(), &path)?;
    Ok(path)
}
