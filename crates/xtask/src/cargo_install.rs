//! Tests `cargo install --git`, which sees neither ignored files nor `.cargo/config.toml`.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::install::debian_packages;
use crate::step::{Steps, cargo, output, run};
use crate::tally::Tally;

const NAME: &str = "cargo install --git";

/// Commits the working tree to a temporary repository, installs from its URL, and runs the result.
pub(crate) fn check(steps: &mut Steps, tally: &mut Tally) -> Result<()> {
    steps.announce("installation from a git repository");
    if let Err(error) = debian_packages(&["git:git"], "the test needs a repository") {
        tally.skip(NAME, &format!("{error:#}"));
        return Ok(());
    }
    let dir = tempfile::tempdir().context("no temporary directory")?;
    let repository = dir.path().join("curule.git");
    output(Command::new("git").args(["init", "--bare"]).arg(&repository))?;
    for arguments in ["add --all", "-c user.name=test -c user.email=test@localhost commit --no-gpg-sign -m test"] {
        output(Command::new("git").env("GIT_DIR", &repository).env("GIT_WORK_TREE", ".").args(arguments.split(' ')))?;
    }
    // This must not share our target directory: Cargo would reuse our crates instead of compiling those of the clone.
    let mut install = cargo("install --quiet --locked --debug curule --git");
    run(install.arg(format!("file://{}", repository.display())).arg("--root").arg(dir.path()))?;
    let version = output(Command::new(dir.path().join("bin/curule")).arg("version"))?;
    ensure!(version.contains("Protocol 2"), "the installed program printed {version:?}");
    tally.pass(NAME);
    Ok(())
}
