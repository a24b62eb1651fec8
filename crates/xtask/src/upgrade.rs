//! `upgrade`: builds an earlier commit, and upgrades running clusters from it to the working tree.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::python::python_consul;
use crate::step::{Steps, cargo, output, run};

const DIR: &str = "target/upgrade";
pub(crate) const STEPS: usize = 2;

pub(crate) fn from_commit(commit: &str) -> Result<()> {
    let commit = resolve(commit)?;
    let mut steps = Steps::new(1 + STEPS);

    steps.run(&mut cargo("build --workspace --quiet"))?;
    to_binary(&commit, &std::env::current_exe()?.with_file_name("curule"), &mut steps)?;
    steps.done();
    Ok(())
}

pub(crate) fn to_binary(from: &str, new: &Path, steps: &mut Steps) -> Result<()> {
    let commit = resolve(from)?;
    let python = python_consul()?;

    steps.announce(&format!("the binary of {from}"));
    let old = build(&commit)?;
    steps.run(Command::new(python).args(["-B", "tests/upgrades/rolling.py"]).arg(old).arg(new))
}

fn resolve(commit: &str) -> Result<String> {
    let resolve = ["rev-parse", "--verify", "--end-of-options", &format!("{commit}^{{commit}}")];
    output(Command::new("git").args(resolve)).context("this repository has no such commit")
}

/// Builds a commit, unless an earlier run has. All commits share their compiled dependencies.
fn build(commit: &str) -> Result<PathBuf> {
    let dir = std::path::absolute(Path::new(DIR))?;
    let binary = dir.join(format!("curule-{commit}"));
    if binary.exists() {
        return Ok(binary);
    }
    let sources = tempfile::tempdir()?;
    run(Command::new("git").args(["clone", "--quiet", "--shared", "--no-checkout", "."]).arg(sources.path()))?;
    run(Command::new("git").args(["checkout", "--quiet", "--detach", commit]).current_dir(&sources))?;
    let mut build = cargo("build --workspace --bin curule --locked --quiet --target-dir");
    run(build.arg(&dir).env("CARGO_INCREMENTAL", "0").current_dir(&sources))?;
    fs::rename(dir.join("debug/curule"), &binary).context("the build has left no binary")?;
    Ok(binary)
}
