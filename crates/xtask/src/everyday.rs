//! Runs real programs through ordinary days, and compares what they notice with Consul (`tests/everyday`).
//!
//! A program that cannot be installed is reported here, and the suite lists its scenarios as skipped.

use std::ffi::OsString;
use std::path::{PathBuf, absolute};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::moving::in_own_network;
use crate::step::{Steps, cargo, run, succeeds};
use crate::tally::Tally;
use crate::{install, python};

pub(crate) const STEPS: usize = 2;

const SCRIPT: [&str; 2] = ["-B", "tests/everyday/everyday.py"];
const PYTHON_PACKAGES: [&str; 6] = [
    "python-consul==1.1.0",
    "requests==2.34.2",
    "flask==3.1.3",
    "gunicorn==27.0.1",
    "uvicorn==0.58.0",
    "dnspython==2.9.2",
];

/// Each program with its Debian package.
const FROM_DEBIAN: [(&str, &str); 3] = [("nginx", "nginx"), ("haproxy", "haproxy"), ("dnsmasq", "dnsmasq-base")];
/// Debian has no Traefik, and its Prometheus lacks discovery by Consul.
const FROM_CONDA_FORGE: [(&str, &str, &str); 2] =
    [("traefik", "traefik=3.7", "target/traefik"), ("prometheus", "prometheus=2.34", "target/prometheus-2.34")];

pub(crate) fn check(steps: &mut Steps, tally: &mut Tally) -> Result<()> {
    steps.announce("the comparison of ordinary days rejects worse counts");
    let unit_tests = ["-B", "-m", "unittest", "discover", "-s", "tests/everyday/unit", "-t", "tests/everyday"];
    tally.run(Command::new("python3").args(unit_tests))?;

    let name = "an ordinary day is never worse than with Consul";
    steps.announce(name);
    match suite() {
        Ok(mut suite) => tally.run(&mut suite),
        Err(error) => {
            tally.skip(name, &format!("{error:#}"));
            Ok(())
        }
    }
}

/// Passes the options on. Builds the binary only if the runs need it.
pub(crate) fn with_options(options: &[&str]) -> Result<()> {
    let has = |name: &str| options.iter().any(|option| option.split('=').next() == Some(name));
    if has("--help") {
        return run(Command::new(environment()?).args(SCRIPT).args(options));
    }

    let mut suite = suite()?;
    if !has("--binary") {
        run(&mut cargo("build --quiet"))?;
    }
    run(suite.args(options))
}

fn environment() -> Result<PathBuf> {
    python::environment("everyday", &PYTHON_PACKAGES, "consul, dns, flask, gunicorn, uvicorn")
}

/// Installs what the suite needs, and returns its command. An error says why no scenario can run.
fn suite() -> Result<Command> {
    let probe = "mount -t tmpfs run /run && ip netns add host && ip link add name switch type bridge \
                 && ip link add name port type veth peer name eth0 netns host";
    ensure!(
        succeeds(in_own_network().args(["sh", "-c", probe])),
        "it needs root or user namespaces, `ip`, and a kernel with bridges and veth"
    );

    let mut suite = Command::new(environment()?);
    let (programs, libraries) = install_programs();
    suite.args(SCRIPT).env("PATH", in_front_of("PATH", programs)?);
    if !libraries.is_empty() {
        suite.env("LD_LIBRARY_PATH", in_front_of("LD_LIBRARY_PATH", libraries)?);
    }
    Ok(suite)
}

/// Returns the directories with the programs, and those with their libraries.
fn install_programs() -> (Vec<PathBuf>, Vec<PathBuf>) {
    let mut programs = Vec::new();
    let mut libraries = Vec::new();

    for (program, package) in FROM_DEBIAN {
        match install::unpack_server(program, package) {
            Ok(Some(root)) => {
                let architecture = format!("{}-linux-gnu", std::env::consts::ARCH);
                programs.push(root.join("usr/sbin"));
                libraries.extend(["lib", "usr/lib"].map(|dir| root.join(dir).join(&architecture)));
            }
            Ok(None) => {}
            Err(error) => eprintln!("==> {error:#}"),
        }
    }

    for (program, package, dir) in FROM_CONDA_FORGE {
        match install::from_conda_forge(program, package, dir) {
            Ok(()) => programs.push(PathBuf::from(dir).join("bin")),
            Err(error) => eprintln!("==> {error:#}"),
        }
    }
    (programs, libraries)
}

/// The search path in this variable, with more directories at its start.
fn in_front_of(variable: &str, dirs: Vec<PathBuf>) -> Result<OsString> {
    let mut all = dirs.into_iter().map(absolute).collect::<Result<Vec<_>, _>>()?;
    all.extend(std::env::var_os(variable).iter().flat_map(std::env::split_paths));
    Ok(std::env::join_paths(all)?)
}
