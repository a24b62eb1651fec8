//! `platforms`: checks Linux on ARM under QEMU, and Windows under Wine. For macOS, it only compiles and links.

use std::path::{Path, absolute};
use std::process::Command;
use std::thread;

use anyhow::{Result, bail, ensure};

use crate::cross::{ARM_ROOT, Target};
use crate::install::debian_packages;
use crate::namespaces::in_own_network;
use crate::python;
use crate::step::{Steps, cargo, output, run, succeeds};

/// The crates that do not ship. Their simulations would take hours under QEMU.
const NOT_SHIPPED: [&str; 5] = ["bench", "conformance", "fuzzing", "sim", "xtask"];

/// These conformance tests expect the words of Linux for a refused connection.
const WITH_ERRORS_OF_LINUX: [&str; 6] = [
    "agent::refusals",
    "checks::failures_apply_only_at_the_threshold",
    "checks::http_refused",
    "checks::tcp",
    "checks::the_first_result_counts_at_once",
    "checks::udp",
];

/// Under QEMU, a program cannot start itself, and does not learn why another one has not started.
const BEYOND_QEMU: [&str; 5] = [
    "registrations::check::os_service::tests::a_machine_without_systemd_says_so",
    "registrations::check::script::tests::spawn_errors_are_reported",
    "logbook::tests::a_panic_is_reported_after_the_queued_lines",
    "lock::tests::the_child_exit_status_is_reported",
    "watch::tests::a_program_runs_on_every_change_until_it_fails",
];

type Check = fn(&mut Steps) -> Result<()>;
/// Each system with its number of steps.
const SYSTEMS: [(&str, Check, usize); 3] = [("windows", windows, 5), ("macos", macos, 2), ("arm", arm, 4)];

/// Checks one system, or all.
pub(crate) fn check(only: Option<&str>) -> Result<()> {
    let chosen: Vec<_> = SYSTEMS.into_iter().filter(|(name, ..)| only.is_none_or(|only| only == *name)).collect();
    if chosen.is_empty() {
        bail!("no such system; choose windows, macos or arm");
    }
    ensure!(succeeds(in_own_network().arg("true")), "these checks need root, or user namespaces");
    let mut steps = Steps::new(chosen.iter().map(|(.., count)| count).sum());
    chosen.into_iter().try_for_each(|(_, check, _)| check(&mut steps))?;
    steps.done();
    Ok(())
}

fn windows(steps: &mut Steps) -> Result<()> {
    steps.announce("building for Windows");
    debian_packages(&["wine", "wine64", "dig:bind9-dnsutils"], "Windows programs are tested with it")?;
    let binary = Target::Windows.build("dev")?;
    let wine = absolute("tests/platforms/wine.sh")?;
    steps.run(&mut lint(Target::Windows)?)?;
    let mut units = Target::Windows.cargo("test")?;
    steps.run(units.args(["-p", "platform"]).env("CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER", &wine))?;
    let start = format!("'{}' '{}'", wine.display(), binary.display());
    conformance(steps, &start, &WITH_ERRORS_OF_LINUX)?;
    with_real_agents(steps, "test_windows.py", &start, &binary)
}

fn macos(steps: &mut Steps) -> Result<()> {
    steps.announce("building for macOS");
    Target::MacArm.build("dev")?;
    steps.run(&mut lint(Target::MacArm)?)
}

fn arm(steps: &mut Steps) -> Result<()> {
    steps.announce("building for Linux on ARM");
    let binary = Target::LinuxArm.build("dev")?;
    let start = format!("qemu-aarch64 -L {ARM_ROOT} '{}'", binary.display());
    conformance(steps, &start, &[])?;
    with_real_agents(steps, "test_arm.py", &start, &binary)?;
    let tests = |selection: &[&str]| -> Result<Command> {
        let mut tests = Target::LinuxArm.cargo("test")?;
        tests
            .args(["--quiet", "--no-fail-fast", "--workspace"])
            .args(NOT_SHIPPED.map(|name| format!("--exclude={name}")));
        tests.args(selection);
        Ok(tests)
    };
    steps.announce("unit tests and recorded logs, for about half an hour");
    // Some tests measure the memory of their process. QEMU's translation of a parallel test would add to it.
    let mut units = tests(&["--lib", "--bins", "--", "--test-threads=1", "--exact"])?;
    units.args(BEYOND_QEMU.map(|name| format!("--skip={name}")));
    let mut logs = tests(&["--test=recorded_logs", "--", "--test-threads=1"])?;
    thread::scope(|scope| {
        let logs = scope.spawn(|| run(&mut logs));
        run(&mut units).and(logs.join().expect("running a command does not panic"))
    })
}

/// The other crates have the same code on all systems.
fn lint(target: Target) -> Result<Command> {
    let mut clippy = target.cargo("clippy")?;
    clippy.args(["-p", "platform", "--all-targets", "--", "-D", "warnings"]);
    Ok(clippy)
}

/// The tests run on this machine. Only the agent is the other system's.
///
/// Each module has an agent that runs until the test program ends. Under QEMU, all of them together would use two cores
/// while idle. So each module gets its own run.
fn conformance(steps: &mut Steps, start: &str, skipped: &[&str]) -> Result<()> {
    steps.announce("conformance");
    let (tests, script) = (|| cargo("test --quiet --workspace --test api -- --exact"), script_for(start)?);
    let list = output(tests().arg("--list"))?;
    let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
    let names: Vec<&str> = names.filter(|name| !skipped.contains(name)).collect();
    ensure!(!names.is_empty(), "no conformance tests were found");
    names
        .chunk_by(|one, next| one.split("::").next() == next.split("::").next())
        .try_for_each(|module| run(tests().args(module).env("CURULE_BIN", &script)))
}

fn with_real_agents(steps: &mut Steps, file: &str, start: &str, binary: &Path) -> Result<()> {
    steps.announce(&format!("tests/platforms/{file}"));
    run(&mut cargo("build --quiet"))?;
    let ([_, (client, packages)], script) = (python::CLIENTS, script_for(start)?);
    let mut tests = in_own_network();
    tests.arg(python::environment(client, packages, "consul, requests")?);
    tests.args(["-B", "-m", "unittest", "discover", "-v", "-s", "tests/platforms", "-p", file]);
    tests
        .env("CURULE_BINARY", absolute("target/debug/curule")?)
        .env("OTHER_BINARY", binary)
        .env("START_OTHER", &script);
    run(tests.env("PYTHONPATH", "tests/upgrades:tests").env("no_proxy", "*").env_remove("CONSUL_HTTP_ADDR"))
}

/// A script that passes its arguments to this command line.
fn script_for(start: &str) -> Result<tempfile::TempPath> {
    use std::os::unix::fs::PermissionsExt as _;
    let script =
        tempfile::Builder::new().permissions(std::fs::Permissions::from_mode(0o700)).tempfile()?.into_temp_path();
    std::fs::write(&script, format!("#!/bin/sh\nexec {start} \"$@\"\n"))?;
    Ok(script)
}
