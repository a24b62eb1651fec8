//! Runs real programs through ordinary days, and compares what they notice with Consul (`tests/everyday`).
//!
//! A program that cannot be installed is reported here, and the suite lists its scenarios as skipped.

use std::ffi::OsString;
use std::path::{PathBuf, absolute};
use std::process::Command;

use anyhow::Result;

use crate::moving::ORACLE;
use crate::queue::{Job, Load};
use crate::step::{cargo, run};
use crate::{install, namespaces, python};

const SCRIPT: [&str; 2] = ["-B", "tests/everyday/everyday.py"];
const PYTHON_PACKAGES: [&str; 6] = [
    "python-consul==1.1.0",
    "requests==2.34.2",
    "flask==3.1.3",
    "gunicorn==27.0.1",
    "uvicorn==0.59.1",
    "dnspython==2.9.2",
];

/// Each program with its Debian package.
const FROM_DEBIAN: [(&str, &str); 3] = [("nginx", "nginx"), ("haproxy", "haproxy"), ("dnsmasq", "dnsmasq-base")];
/// Debian has no Traefik, and its Prometheus lacks discovery by Consul.
const FROM_CONDA_FORGE: [(&str, &str, &str); 2] =
    [("traefik", "traefik=3.7", "target/traefik"), ("prometheus", "prometheus=2.34", "target/prometheus-2.34")];

pub(crate) fn beside_recording() -> Result<Vec<Job>> {
    let unit_tests = python::unit_tests("everyday: the comparison rejects worse counts", "tests/everyday");
    Ok(vec![unit_tests, job("everyday: no count is worse than Consul's recorded one", OsString::new())])
}

pub(crate) fn beside_consul() -> Result<Vec<Job>> {
    let name = "everyday: no count is worse than that of Consul 1.16.3";
    Ok(vec![ORACLE.path().map_or_else(|reason| Job::skipped(name, &reason), |consul| job(name, consul))])
}

/// An empty path stands for the recording.
fn job(name: &str, consul: OsString) -> Job {
    match suite() {
        Ok(mut suite) => {
            suite.env(ORACLE.variable, consul);
            Job::tests(name, suite).costing(Load::Exclusive, 240)
        }
        Err(reason) => Job::skipped(name, &reason),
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
    namespaces::probe(probe, "it needs root or user namespaces, `ip`, and a kernel with bridges and veth")?;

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
