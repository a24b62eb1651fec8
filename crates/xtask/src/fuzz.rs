//! `fuzz`: runs the targets of `fuzz/` under cargo-fuzz, which needs a nightly toolchain.
//!
//! An ordinary test runs the same targets for a short time. This command searches for longer.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};

use crate::step::{Steps, succeeds};

const SECONDS_DEFAULT: u32 = 60;

pub(crate) fn run(arguments: &[&str]) -> Result<()> {
    let known = targets()?;
    let (chosen, seconds) = match *arguments {
        [] => (known, SECONDS_DEFAULT),
        [target] => (vec![target.to_owned()], SECONDS_DEFAULT),
        [target, seconds] => {
            let seconds = seconds.parse().with_context(|| format!("{seconds:?} is not a number of seconds"))?;
            (vec![target.to_owned()], seconds)
        }
        _ => bail!("fuzz takes a target and seconds"),
    };
    let nightly = |arguments: &[&str]| succeeds(Command::new("cargo").arg("+nightly").args(arguments));
    if !nightly(&["--version"]) {
        bail!("fuzzing needs a nightly toolchain: rustup toolchain install nightly --profile minimal");
    }
    if !nightly(&["fuzz", "--version"]) {
        bail!("fuzzing needs cargo-fuzz: cargo install cargo-fuzz --locked");
    }

    // Otherwise the fuzzer's workspace would take the newest versions of all libraries, and not those that we ship.
    fs::copy("Cargo.lock", "fuzz/Cargo.lock").context("cannot copy Cargo.lock")?;

    let mut steps = Steps::new(chosen.len());
    let mut failed = Vec::new();
    for target in chosen {
        // New inputs go to a corpus that git ignores; the seeds do not change.
        let (corpus, seeds) = (format!("fuzz/corpus/{target}"), format!("fuzz/seeds/{target}"));
        fs::create_dir_all(&corpus).with_context(|| format!("cannot make {corpus}"))?;
        let mut command = Command::new("cargo");
        command.args(["+nightly", "fuzz", "run", &target, &corpus, &seeds, "--"]);
        if steps.run(command.arg(format!("-max_total_time={seconds}")).arg("-timeout=10")).is_err() {
            failed.push(target);
        }
    }

    ensure!(failed.is_empty(), "these targets have failed: {}", failed.join(", "));
    steps.done();
    Ok(())
}

fn targets() -> Result<Vec<String>> {
    let dir = "fuzz/fuzz_targets";
    let mut targets = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read {dir}"))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        targets.extend(name.strip_suffix(".rs").map(str::to_owned));
    }
    targets.sort();
    Ok(targets)
}
