//! Checks the dependencies with `cargo-deny`, by the rules in `deny.toml`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::queue::Job;
use crate::step::{cargo, output, run, succeeds};
use crate::tally::Tally;

const VERSION: &str = "0.19.0";
/// Where the program is installed, unless it is on the `PATH`.
const DIR: &str = "target/cargo-deny";
/// A firewall may drop the connection to the advisory database instead of refusing it.
const FETCH_SECONDS_MAX: &str = "60";

const ADVISORIES: &str = "advisories for dependencies";

pub(crate) fn jobs() -> Result<Vec<Job>> {
    let program = program()?;
    let mut rules = Command::new(&program);
    rules.args(["--locked", "check", "licenses", "bans", "sources"]);

    Ok(vec![
        Job::commands("licences, bans and sources of dependencies", [rules]),
        Job::new(ADVISORIES, move |tally| check_advisories(&program, tally)),
    ])
}

fn check_advisories(program: &Path, tally: &mut Tally) -> Result<()> {
    if succeeds(Command::new("timeout").arg(FETCH_SECONDS_MAX).arg(program).args(["fetch", "db"])) {
        output(Command::new(program).args(["--locked", "check", "--disable-fetch", "advisories"]))?;
        tally.pass();
    } else {
        tally.skip(ADVISORIES, "`cargo deny fetch db` cannot fetch the RustSec database");
    }
    Ok(())
}

/// Finds this version of the program, or installs it. Other versions read `deny.toml` and their flags differently.
fn program() -> Result<PathBuf> {
    let installed = std::env::current_dir()?.join(DIR).join("bin/cargo-deny");
    if let Some(found) = [Path::new("cargo-deny"), &installed].into_iter().find(|program| has_version(program)) {
        return Ok(found.to_owned());
    }
    eprintln!("==> cargo-deny {VERSION} is missing; installing it into {DIR}");
    // conda-forge's build takes seconds to install. Compiling takes minutes, even without optimization.
    let mut conda = Command::new("micromamba");
    conda.args(["create", "--yes", "--override-channels", "--channel=conda-forge", "--prefix"]);
    if !succeeds(conda.arg(Path::new(".").join(DIR)).arg(format!("cargo-deny={VERSION}"))) || !has_version(&installed) {
        let install = format!("install --quiet --force --locked --debug --root {DIR} cargo-deny@{VERSION}");
        run(cargo(&install).env("CARGO_PROFILE_DEV_DEBUG", "0")).context("cargo-deny cannot be installed")?;
    }
    Ok(installed)
}

fn has_version(program: &Path) -> bool {
    let output = Command::new(program).arg("--version").output();
    output.is_ok_and(|output| output.stdout.trim_ascii_end() == format!("cargo-deny {VERSION}").as_bytes())
}
