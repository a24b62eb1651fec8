//! The Python wheel, built from `pyproject.toml`.

use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::python;
use crate::step::output;

/// Writes it into `dir`, and returns its path.
pub(crate) fn wheel(binary: &Path, dir: &Path) -> Result<PathBuf> {
    let mut build = Command::new(python::wheel_environment()?);
    build.env("CURULE_WHEEL_BINARY", absolute(binary)?);

    let printed = output(build.args(["-B", "-m", "hatchling", "build", "--target=wheel", "--directory"]).arg(dir))?;
    let name = printed.lines().next_back().and_then(|line| Path::new(line).file_name());
    Ok(dir.join(name.context("hatchling has named no wheel")?))
}
