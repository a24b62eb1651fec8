//! Tests `cargo install --git`, which sees neither ignored files nor `.cargo/config.toml`.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::install::debian_packages;
use crate::queue::{Job, Load};
use crate::step::{at_low_priority, cargo, output};
use crate::tally::Tally;

pub(crate) fn job() -> Job {
    let git = debian_packages(&["git:git"], "the test needs a repository");
    Job::new("cargo install --git", check).costing(Load::Background, 600).needing(&git)
}

/// Commits the working tree to a temporary repository, installs from its URL, and runs the result.
fn check(tally: &mut Tally) -> Result<()> {
    let dir = tempfile::tempdir().context("no temporary directory")?;
    let repository = dir.path().join("curule.git");
    output(Command::new("git").args(["init", "--bare"]).arg(&repository))?;
    for arguments in ["add --all", "-c user.name=test -c user.email=test@localhost commit --no-gpg-sign -m test"] {
        output(Command::new("git").env("GIT_DIR", &repository).env("GIT_WORK_TREE", ".").args(arguments.split(' ')))?;
    }
    // This must not share our target directory: Cargo would reuse our crates instead of compiling those of the clone.
    let mut install = cargo("install --quiet --locked --debug curule --git");
    install.arg(format!("file://{}", repository.display())).arg("--root").arg(dir.path());
    output(&mut at_low_priority(&install))?;
    let version = output(Command::new(dir.path().join("bin/curule")).arg("version"))?;
    ensure!(version.contains("Protocol 2"), "the installed program printed {version:?}");
    tally.pass();
    Ok(())
}
