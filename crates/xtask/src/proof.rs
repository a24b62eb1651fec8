//! The two levels of checks: `test` is for every change, and `ci` has the slow ones.

use std::process::Command;
use std::thread;

use anyhow::{Result, bail, ensure};

use crate::step::{Steps, at_low_priority, cargo, output, run, succeeds};
use crate::tally::Tally;
use crate::{cargo_install, deny, everyday, install, manual, moving, python, rust_tests, storm, twin, ui};

const ONLY_IN_CI: &str = "only `.ci/run` has: lints and type checks, the tests that need more programs, py-consul, \
                          a slow and full disk, random operations, ordinary days, clusters under faults, \
                          real Consul, browsers, the manual, the packages, and the installation from git";

type Check = fn(&mut Steps, &mut Tally) -> Result<()>;

/// Installs nothing outside of the checkout.
pub(crate) fn test() -> Result<()> {
    let checked =
        counted(rust_tests::STEPS + python::MAIN_JOB_STEPS + 1, &[rust_tests::check, python::main_job, python::grpc]);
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

/// The tests with agents mostly wait. So the two long compilations run beside them, in the time that they leave.
pub(crate) fn ci() -> Result<()> {
    let checks: [Check; 8] = [
        quick_lints,
        python::others,
        twin::check,
        everyday::check,
        storm::check,
        |steps, tally| moving::check("", steps, tally),
        ui::check,
        |steps, tally| manual::check("", steps, tally),
    ];
    let step_count = 2
        + QUICK_LINT_STEPS
        + python::OTHER_STEPS
        + twin::STEPS
        + everyday::STEPS
        + storm::STEPS
        + moving::STEPS
        + ui::STEPS
        + 1;
    let (mut steps, mut tally) = (Steps::new(step_count), Tally::default());
    build(&mut steps, &mut tally)?;
    ensure_components()?;
    // Two installations of packages cannot run at once.
    let has_git = cargo_install::prepare(&mut tally);
    let errors = thread::scope(|scope| {
        let compiling = scope.spawn(|| {
            let mut own = Tally::default();
            let clippy = output(&mut at_low_priority(&cargo(CLIPPY))).map(|_| own.pass("Clippy"));
            let installed = if has_git { cargo_install::check(&mut own) } else { Ok(()) };
            (own, [clippy, installed])
        });
        let mut errors = run_all(&checks, &mut steps, &mut tally);
        steps.announce("waiting for Clippy and the installation from a git repository");
        let (own, results) = compiling.join().expect("the checks do not panic");
        tally.add(own);
        errors.extend(results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")));
        errors
    });
    conclude(&steps, tally, &errors)
}

pub(crate) fn lint_only() -> Result<()> {
    ensure_components()?;
    let checks: [Check; 2] = [quick_lints, |steps, _| steps.run(&mut cargo(CLIPPY))];
    counted(QUICK_LINT_STEPS + 1, &checks)
}

const CLIPPY: &str = "clippy --workspace --all-targets --quiet -- -D warnings";
const QUICK_LINT_STEPS: usize = 4;

fn quick_lints(steps: &mut Steps, tally: &mut Tally) -> Result<()> {
    steps.run(&mut cargo("fmt --all --check"))?;
    steps.announce("types and lints of the Python programs");
    python::lint()?;
    steps.announce("the workflows");
    lint_workflows(tally)?;
    steps.announce("cargo deny");
    deny::check(tally)
}

fn lint_workflows(tally: &mut Tally) -> Result<()> {
    let name = "lints of the workflows";
    match install::from_conda_forge("actionlint", "actionlint=1.7", "target/actionlint") {
        Ok(()) => {
            let script = "target/actionlint/bin/actionlint .github/workflows/*.yml";
            run(Command::new("sh").args(["-c", script]))?;
            tally.pass(name);
        }
        Err(error) => tally.skip(name, &format!("{error:#}")),
    }
    Ok(())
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
    counted(2 + python::MAIN_JOB_STEPS + python::OTHER_STEPS, &[build, python::main_job, python::grpc, python::others])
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

fn counted(step_count: usize, checks: &[impl Fn(&mut Steps, &mut Tally) -> Result<()>]) -> Result<()> {
    let (mut steps, mut tally) = (Steps::new(step_count), Tally::default());
    let errors = run_all(checks, &mut steps, &mut tally);
    conclude(&steps, tally, &errors)
}

/// Goes on after a failure, so that one run shows every fault. Returns the errors.
fn run_all(
    checks: &[impl Fn(&mut Steps, &mut Tally) -> Result<()>],
    steps: &mut Steps,
    tally: &mut Tally,
) -> Vec<String> {
    let errors = checks.iter().filter_map(|check| check(steps, tally).err());
    errors.map(|error| format!("{error:#}")).inspect(|error| eprintln!("==> {error}")).collect()
}

/// Counts the tests, and fails if there are errors.
fn conclude(steps: &Steps, mut tally: Tally, errors: &[String]) -> Result<()> {
    if errors.is_empty() {
        steps.done();
    } else {
        tally.fail();
    }
    tally.report();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

fn ensure_components() -> Result<()> {
    ["rustfmt", "clippy"].into_iter().try_for_each(ensure_component)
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
