//! The format, Clippy, the Python programs, the workflows and the dependencies.

use std::process::Command;

use anyhow::{Result, bail};

use crate::queue::{Job, Load};
use crate::step::{at_low_priority, cargo, run, shell, succeeds};
use crate::{deny, install, python};

const CLIPPY: &str = "clippy --workspace --all-targets --quiet -- -D warnings";

pub(crate) fn all() -> Result<Vec<Job>> {
    let mut jobs = rust(at_low_priority(&cargo(CLIPPY)))?;
    jobs.extend([python::lint()?, workflows()]);
    jobs.extend(deny::jobs()?);
    Ok(jobs)
}

pub(crate) fn rust_incrementally() -> Result<Vec<Job>> {
    let mut clippy = at_low_priority(&cargo(CLIPPY));
    clippy.env("CARGO_INCREMENTAL", "1");
    rust(clippy)
}

fn rust(clippy: Command) -> Result<Vec<Job>> {
    ensure_component("rustfmt", "fmt")?;
    ensure_component("clippy", "clippy")?;

    Ok(vec![
        Job::commands("Clippy", [clippy]).costing(Load::Background, 400),
        Job::commands("the format", [cargo("fmt --all --check")]).costing(Load::Medium, 10),
    ])
}

fn workflows() -> Job {
    let lint = shell("target/actionlint/bin/actionlint .github/workflows/*.yml");
    let installed = install::from_conda_forge("actionlint", "actionlint=1.7", "target/actionlint");
    Job::commands("lints of the workflows", [lint]).needing(&installed)
}

/// A component of the toolchain that minimal installations leave out.
fn ensure_component(name: &str, subcommand: &str) -> Result<()> {
    if succeeds(cargo(subcommand).arg("--version")) {
        return Ok(());
    }

    eprintln!("==> {name} is missing; asking rustup for it");
    if !succeeds(Command::new("rustup").arg("--version")) {
        bail!("`cargo {subcommand}` is missing and there is no rustup to install it with; install {name}");
    }
    run(Command::new("rustup").args(["component", "add", name]))
}
