//! Developer commands: `cargo xtask <command>`.
//!
//! `check` is for every edit. `test` installs nothing outside of the checkout. `.ci/run` calls `tools`, `test` and `ci`.

mod cargo_install;
mod changes;
mod cross;
mod deny;
mod everyday;
mod fuzz;
mod install;
mod lint;
mod manual;
mod moving;
mod namespaces;
mod nightly;
mod package;
mod platforms;
mod properties;
mod python;
mod queue;
mod release;
mod results;
mod rust_tests;
mod sim;
mod step;
mod storm;
mod tally;
mod tiers;
mod twin;
mod ui;
mod upgrade;

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, Result};

use crate::step::{Steps, cargo};

const USAGE: &str = "Usage: cargo xtask <command>

  check [commit]            lints and quick tests of the crates that have changed (since that commit), and their users
  test [name]               unit tests, simulations, conformance, real agents, python-consul and grpcio
  ci [name]                 faults, the mesh, recorded logs, lint, python, twin, everyday, storm, moving, ui, manual
  nightly [name]            new seeds, fuzzing, a soak, Consul 1.16.3, upgrades, the installation from git; a skip fails
  tools                     builds the tests, and installs the programs that they need; as root, also Debian packages
  lint                      format, Clippy, types and lints of Python, the workflows, and the dependencies
  fix                       formats, and applies what clippy can fix by itself
  package [binary]          builds a tarball, a Debian package, a container image and a wheel into target/packages
  package --for <system> [binary]
                            the archive for linux_arm64 (with its package), windows_amd64, darwin_arm64 or darwin_amd64
  release [binary]          builds the packages, tests their binary and its upgrade, and writes them to target/publish
  platforms [system]        checks arm under QEMU and windows under Wine, and links for macos; takes long
  manual [page]             the commands of the manual, which also test the packages
  moving [test]             moves from real Consul and back; set CONSUL_ORACLE or CONSUL_1_7
  fuzz [target] [seconds]   fuzzes one target (default: each in turn), 60 seconds unless told
  properties [cases] [seed] property tests with other inputs than `test` uses (default: 10000 cases, a new seed)
  sim [seeds] [first]       simulates clusters and how they begin (default: 100 seeds, from 1), and breaks rules on purpose
  storm [options]           real clusters under load and faults, by seed; `--help` lists the options
  everyday [options]        real programs on ordinary days, compared with Consul; `--help` lists the options
  upgrade <commit>          upgrades clusters under load from that commit, in every order, and goes back once
  deny                      checks the dependencies: licences, bans, sources, advisories
  python                    the Python clients
  twin                      random and concurrent operations; also against Consul if CONSUL_ORACLE is set
  ui                        checks the web UI, also in a browser
  ui measure                how large and how fast the web UI is
  results                   writes the benchmark tables and the README's figures from crates/bench/results.md
  screenshots               takes the screenshots of the manual anew
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let filter = words.get(1).copied().unwrap_or_default();

    let done = enter_root().and_then(|()| match words[..] {
        ["check"] => tiers::check(None),
        ["check", commit] => tiers::check(Some(commit)),
        ["test"] | ["test", _] => tiers::test(filter),
        ["ci"] | ["ci", _] => tiers::ci(filter),
        ["nightly"] | ["nightly", _] => tiers::nightly(filter),
        ["tools"] => tiers::tools(),
        ["lint"] => tiers::only(&lint::all),
        ["deny"] => tiers::only(&deny::jobs),
        ["twin"] => tiers::only_with_agent(&[&twin::alone, &twin::beside_consul]),
        ["python"] => tiers::only_with_agent(&[&python::main_job, &python::others]),
        ["ui"] => tiers::only_with_agent(&[&ui::jobs]),
        ["ui", "measure"] => measure_ui(),
        ["results"] => results::write(),
        ["screenshots"] => screenshots(),
        ["manual"] | ["manual", _] => tiers::only_with_agent(&[&|| manual::jobs(filter)]),
        ["moving"] | ["moving", _] => tiers::only_with_agent(&[&|| moving::from_both(filter)]),
        ["package"] => package::package(None),
        ["package", "--for", system] => package::for_other(cross::Target::named(system)?, None),
        ["package", "--for", system, binary] => package::for_other(cross::Target::named(system)?, Some(binary)),
        ["platforms"] => platforms::check(None),
        ["platforms", system] => platforms::check(Some(system)),
        ["package", binary] => package::package(Some(binary)),
        ["release"] => release::release(None),
        ["release", binary] => release::release(Some(binary)),
        ["upgrade", commit] => upgrade::from_commit(commit),
        ["fix"] => fix(),
        ["fuzz", ref rest @ ..] => fuzz::run(rest),
        ["properties", ref rest @ ..] => properties::run(rest),
        ["sim", ref rest @ ..] => sim::run(rest),
        ["everyday", ref rest @ ..] => everyday::with_options(rest),
        ["storm", ref rest @ ..] => storm::with_options(rest),
        [] | ["help" | "--help"] => {
            print!("{USAGE}");
            Ok(())
        }
        _ => {
            eprint!("{USAGE}");
            anyhow::bail!("no such command: {:?}", words.join(" "))
        }
    });
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\nxtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Every command works from the repository's root, wherever it was called.
fn enter_root() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).context("xtask lies two levels down")?;
    std::env::set_current_dir(root).with_context(|| format!("cannot enter {}", root.display()))
}

fn screenshots() -> Result<()> {
    let mut steps = Steps::new(2);
    steps.run(&mut cargo("build -p curule --quiet"))?;
    steps.announce("screenshots into docs/images");
    ui::screenshots()?;
    steps.done();
    Ok(())
}

fn measure_ui() -> Result<()> {
    let mut steps = Steps::new(2);
    steps.run(&mut cargo("build --profile dist -p curule --quiet"))?;
    steps.announce("the web UI against a local agent");
    ui::measure()?;
    steps.done();
    Ok(())
}

fn fix() -> Result<()> {
    let mut steps = Steps::new(2);
    steps.run(&mut cargo("clippy --fix --allow-dirty --allow-staged --workspace --all-targets"))?;
    steps.run(&mut cargo("fmt --all"))?;
    steps.done();
    Ok(())
}
