//! Programs that tests need: found, or installed from Debian's packages.

use std::process::Command;

use anyhow::{Result, bail};

use crate::step::{output, run, succeeds};

/// Programs that some tests run: a command that detects each one, and its Debian package.
const PROGRAMS: [(&[&str], &str); 4] = [
    (&["unshare", "--version"], "util-linux"),
    (&["ip", "-V"], "iproute2"),
    (&["tc", "-V"], "iproute2"),
    (&["serf", "version"], "serf"),
];

/// Installs the missing optional programs. Failures are reported here, and the affected tests are listed as skipped.
pub(crate) fn programs_for_tests() {
    if let Err(error) = prometheus() {
        eprintln!("==> {error:#}");
    }
    for (probe, package) in PROGRAMS {
        if succeeds(Command::new(probe[0]).args(&probe[1..])) {
            continue;
        }
        if let Err(error) = install(package, "some tests are skipped without it") {
            eprintln!("==> {error:#}");
        }
    }
}

/// Unpacks Debian's Prometheus below `target`. Installing the package would start it as a service.
fn prometheus() -> Result<()> {
    const DIR: &str = "target/prometheus";
    if ["prometheus", &format!("{DIR}/usr/bin/prometheus")]
        .iter()
        .any(|path| succeeds(Command::new(path).arg("--version")))
    {
        return Ok(());
    }
    eprintln!("==> prometheus is missing; unpacking it into {DIR}");
    std::fs::create_dir_all(DIR)?;
    let _ = run(Command::new("apt-get").args(["update", "-qq"]));
    let unpack = "apt-get download -qq prometheus && dpkg-deb --extract prometheus_*.deb . && rm prometheus_*.deb";
    run(Command::new("sh").args(["-c", unpack]).current_dir(DIR))
}

/// Installs those of these Debian packages that are missing. In `program:package`, the program may also come from
/// another source.
pub(crate) fn debian_packages(packages: &[&str], reason: &str) -> Result<()> {
    for entry in packages {
        let (program, package) = entry.split_once(':').unwrap_or((entry, entry));
        let status = output(Command::new("dpkg-query").args(["--show", "--showformat=${db:Status-Status}", package]));
        let is_on_path = program != *entry && succeeds(Command::new("sh").args(["-c", "command -v \"$0\"", program]));
        if !is_on_path && !status.is_ok_and(|status| status == "installed") {
            install(package, reason)?;
        }
    }
    Ok(())
}

/// Installs a Debian package; `reason` tells the user why it is needed.
pub(crate) fn install(package: &str, reason: &str) -> Result<()> {
    let root = Command::new("id").arg("-u").output().is_ok_and(|id| id.stdout.trim_ascii() == b"0");
    if !root || !succeeds(Command::new("apt-get").arg("--version")) {
        bail!("{package} is missing, and only root can install it, with apt-get: {reason}");
    }
    eprintln!("==> {package} is missing; installing it");
    // The package lists may be missing or old. If the update fails, the installation reports the cause.
    let _ = run(Command::new("apt-get").args(["update", "-qq"]));
    run(Command::new("apt-get").args(["install", "-y", "-qq", package]).env("DEBIAN_FRONTEND", "noninteractive"))
}
