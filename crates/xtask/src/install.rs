//! Programs that tests need: found, or installed from Debian's or conda-forge's packages.
//!
//! Invariants: no package that the machine already has is upgraded or removed.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::step::{output, run, succeeds};

/// Programs that some tests run: a command that detects each one, and its Debian package.
const PROGRAMS: [(&[&str], &str); 10] = [
    (&["python3", "-c", "import ensurepip"], "python3-venv"),
    (&["unshare", "--version"], "util-linux"),
    (&["ip", "-V"], "iproute2"),
    (&["tc", "-V"], "iproute2"),
    (&["iptables", "--version"], "iptables"),
    (&["nft", "--version"], "nftables"),
    (&["curl", "--version"], "curl"),
    (&["strace", "-V"], "strace"),
    (&["serf", "version"], "serf"),
    (&["/usr/sbin/logrotate", "--version"], "logrotate"),
];

/// Programs that Debian lacks, with their package and its directory: an S3 server, and a Consul under the MPL.
const FROM_CONDA_FORGE: [(&str, &str, &str); 2] =
    [("weed", "seaweedfs=4.18", "target/seaweedfs"), ("consul", "consul=1.7.3", "target/consul-1.7")];

/// Installs the missing optional programs. Failures are reported here, and the affected tests are listed as skipped.
pub(crate) fn programs_for_tests() {
    // Installing this package would start it as a service.
    if let Err(error) = unpack("prometheus", &["prometheus"]) {
        eprintln!("==> {error:#}");
    }
    for (program, package, dir) in FROM_CONDA_FORGE {
        if let Err(error) = from_conda_forge(program, package, dir) {
            eprintln!("==> {error:#}");
        }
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

pub(crate) fn from_conda_forge(program: &str, package: &str, dir: &str) -> Result<()> {
    let dir = std::path::absolute(dir)?;
    if dir.join("bin").join(program).exists() {
        return Ok(());
    }
    eprintln!("==> installing {package} into {}", dir.display());
    let mut conda = Command::new("micromamba");
    conda.args(["create", "--quiet", "--yes", "--override-channels", "--channel=conda-forge", "--prefix"]);
    run(conda.arg(dir).arg(package)).with_context(|| format!("{package} cannot be installed without micromamba"))
}

/// Unpacks these packages into `target/<program>`, unless the program is installed or already there.
pub(crate) fn unpack(program: &str, packages: &[&str]) -> Result<()> {
    let dir = Path::new("target").join(program);
    if dir.join("usr").exists() || succeeds(Command::new(program).arg("--version")) {
        return Ok(());
    }

    let _ = run(Command::new("apt-get").args(["update", "-qq"]));
    extract(program, packages, &dir)
}

/// Unpacks a package and the dependencies that the machine lacks, because installing it could start a service.
/// Returns the root of the files, or `None` if the machine has the program.
pub(crate) fn unpack_server(program: &str, package: &str) -> Result<Option<PathBuf>> {
    if succeeds(Command::new("sh").args(["-c", r#"PATH="$PATH:/usr/sbin" command -v "$0""#, program])) {
        return Ok(None);
    }

    let dir = Path::new("target").join(program);
    if !dir.join("usr").exists() {
        let _ = run(Command::new("apt-get").args(["update", "-qq"]));
        let simulate = ["install", "--simulate", "--reinstall", "--no-install-recommends", package];
        let plan = output(Command::new("apt-get").args(simulate))?;
        extract(program, &planned_packages(&plan), &dir)?;
    }
    Ok(Some(dir))
}

fn extract(program: &str, packages: &[&str], dir: &Path) -> Result<()> {
    eprintln!("==> {program} is missing; unpacking it into {}", dir.display());
    std::fs::create_dir_all("target")?;
    // An interrupted run must not leave half of it behind.
    let new = tempfile::tempdir_in("target")?;
    let script = r#"apt-get download -qq "$@" && for deb in *.deb; do dpkg-deb --extract "$deb" root || exit; done"#;
    run(Command::new("sh").args(["-c", script, "sh"]).args(packages).current_dir(&new))?;
    let _ = std::fs::remove_dir_all(dir);
    Ok(std::fs::rename(new.path().join("root"), dir)?)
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
    if !crate::namespaces::is_root() || !succeeds(Command::new("apt-get").arg("--version")) {
        bail!("{package} is missing, and only root can install it, with apt-get: {reason}");
    }
    eprintln!("==> {package} is missing; installing it");
    // The package lists may be missing or old. If the update fails, the installation reports the cause.
    let _ = run(Command::new("apt-get").args(["update", "-qq"]));
    let apt = |mode| {
        let mut apt = Command::new("apt-get");
        apt.args(["install", mode, "--no-install-recommends", package]).env("DEBIAN_FRONTEND", "noninteractive");
        apt
    };
    let plan = output(&mut apt("--simulate"))?;
    let changed = changed_packages(&plan);
    if !changed.is_empty() {
        bail!("{package} is missing, and installing it would upgrade or remove {}: {reason}", changed.join(", "));
    }
    run(apt("--yes").arg("-qq"))
}

/// The packages that a plan of `apt-get --simulate` installs.
fn planned_packages(plan: &str) -> Vec<&str> {
    plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next()).collect()
}

/// The installed packages that a plan of `apt-get --simulate` replaces or removes.
fn changed_packages(plan: &str) -> Vec<&str> {
    let changed = plan.lines().filter_map(|line| match line.split(' ').collect::<Vec<_>>()[..] {
        // The installed version stands in brackets.
        ["Inst", name, version, ..] if version.starts_with('[') => Some(name),
        ["Remv" | "Purg", name, ..] => Some(name),
        _ => None,
    });
    changed.collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn installations_upgrades_and_removals_are_found_in_a_plan() {
        let plan = "Reading state information...\n\
                    Inst systemd [252.38-1~deb12u1] (252.39-1~deb12u2 Debian:12.13/oldstable [amd64]) []\n\
                    Inst systemd-container (252.39-1~deb12u2 Debian:12.13/oldstable [amd64]) [systemd:amd64 ]\n\
                    Remv ntp [1:4.2.8p15]\n\
                    Conf systemd (252.39-1~deb12u2 Debian:12.13/oldstable [amd64])\n";
        assert_eq!(super::changed_packages(plan), ["systemd", "ntp"]);
        assert_eq!(super::planned_packages(plan), ["systemd", "systemd-container"]);
    }
}
