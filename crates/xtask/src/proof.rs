//! The two levels of checks: `test` is for every change, and `ci` has the slow ones.

use std::process::Command;

use anyhow::{Result, bail, ensure};

use crate::step::{Steps, cargo, run, succeeds};
use crate::tally::Tally;
use crate::{cargo_install, deny, install, manual, moving, python, rust_tests, twin, ui};

const ONLY_IN_CI: &str = "only `.ci/run` has: lints and type checks, the tests that need more programs, py-consul, \
                          a slow and full disk, random operations, real Consul, browsers, the manual, the packages, \
                          and the installation from git";

type Check = fn(&mut Steps, &mut Tally) -> Result<()>;

/// Installs nothing outside of the checkout.
pub(crate) fn test() -> Result<()> {
    let checked = counted(rust_tests::STEPS + python::MAIN_JOB_STEPS, &[rust_tests::check, python::main_job]);
    println!("{ONLY_IN_CI}");
    checked
}

/// Installs the programs without which some tests of `test` are skipped.
pub(crate) fn tools() {
    install::programs_for_tests();
    if let Err(error) = python::envoy() {
        eprintln!("==> {error:#}");
    }
}

pub(crate) fn ci() -> Result<()> {
    let checks: [Check; 8] = [
        lint,
        build,
        python::others,
        twin::check,
        |steps, tally| moving::check("", steps, tally),
        ui::check,
        |steps, tally| manual::check("", steps, tally),
        cargo_install::check,
    ];
    counted(LINT_STEPS + 3 + python::OTHER_STEPS + twin::STEPS + moving::STEPS + ui::STEPS, &checks)
}

pub(crate) fn lint_only() -> Result<()> {
    counted(LINT_STEPS, &[lint])
}

const LINT_STEPS: usize = 4;

fn lint(steps: &mut Steps, tally: &mut Tally) -> Result<()> {
    for component in ["rustfmt", "clippy"] {
        ensure_component(component)?;
    }
    steps.run(&mut cargo("fmt --all --check"))?;
    steps.announce("types and lints of the Python programs");
    python::lint()?;
    steps.announce("cargo deny");
    deny::check(tally)?;
    steps.run(&mut cargo("clippy --workspace --all-targets --quiet -- -D warnings"))
}

fn build(steps: &mut Steps, _: &mut Tally) -> Result<()> {
    steps.run(&mut cargo("build --quiet"))
}

pub(crate) fn deny_only() -> Result<()> {
    let mut tally = Tally::default();
    deny::check(&mut tally)?;
    tally.report();
    Ok(())
}

pub(crate) fn python_only() -> Result<()> {
    counted(1 + python::MAIN_JOB_STEPS + python::OTHER_STEPS, &[build, python::main_job, python::others])
}

pub(crate) fn twin_only() -> Result<()> {
    build_and_check(twin::STEPS, twin::check)
}

pub(crate) fn ui_only() -> Result<()> {
    build_and_check(ui::STEPS, ui::check)
}

pub(crate) fn manual_only(page: &str) -> Result<()> {
    build_and_check(1, |steps, tally| manual::check(page, steps, tally))
}

pub(crate) fn moving_only(test: &str) -> Result<()> {
    build_and_check(moving::STEPS, |steps, tally| moving::check(test, steps, tally))
}

fn build_and_check(step_count: usize, check: impl Fn(&mut Steps, &mut Tally) -> Result<()>) -> Result<()> {
    counted(
        1 + step_count,
        &[|steps: &mut Steps, tally: &mut Tally| build(steps, tally).and_then(|()| check(steps, tally))],
    )
}

/// Runs all checks, also after a failure, so that one run shows every fault. Then it counts the tests.
fn counted(step_count: usize, checks: &[impl Fn(&mut Steps, &mut Tally) -> Result<()>]) -> Result<()> {
    let (mut steps, mut tally) = (Steps::new(step_count), Tally::default());
    let errors = checks.iter().filter_map(|check| check(&mut steps, &mut tally).err());
    let errors: Vec<_> = errors.map(|error| format!("{error:#}")).inspect(|error| eprintln!("==> {error}")).collect();
    if errors.is_empty() {
        steps.done();
    } else {
        tally.fail();
    }
    tally.report();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// A component of the toolchain that minimal installations leave out.
fn ensure_component(name: &str) -> Result<()> {
    let subcommand = if name == "rustfmt" { "fmt" } else { name };
    if succeeds(cargo(subcommand).arg("--version")) {
        return Ok(());
    }
    eprintln!("==> {name} is missing; asking rustup for it");
    if !succeeds(Command::new("rustup").arg("--version")) {
        bail!("`cargo {subcommand}` is missing and there is no rustup to install it with; install {name}");
    }
    run(Command::new("rustup").args(["component", "add", name]))
}
