//! Builds the Rust tests, and makes a job of each program. `cargo test` would run one after the other.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::queue::{self, Job, Load};
use crate::step::{at_low_priority, cargo, output};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    Test,
    Ci,
    Nightly,
}

/// The first matching start of `crate/program/test` gives a test its tier. All other tests are in [`Tier::Test`].
const LATER_TIERS: [(&str, Tier); 6] = [
    ("curule/process/consul::consul_versions::v1_16::", Tier::Nightly),
    ("curule/process/consul::", Tier::Ci),
    ("curule/process/faults::", Tier::Ci),
    ("curule/process/mesh::", Tier::Ci),
    ("disk/recorded_logs/", Tier::Ci),
    ("bench/", Tier::Ci),
];

/// Its tests start agents. Other programs that open ports could take those of its agents.
const PROCESS_TESTS: &str = "curule/process";
const PROCESS_TESTS_PER_CORE: usize = 4;
/// The process tests that `check` runs.
const QUICK_PROCESS_TESTS: &str = "curule/process/single::";

/// The load and the seconds of the long programs, by the start of their names.
const COSTS: [(&str, Load, u32); 6] = [
    (PROCESS_TESTS, Load::Exclusive, 600),
    ("bench/bench", Load::Medium, 300),
    ("sim/simulations", Load::Background, 240),
    ("disk/recorded_logs", Load::Background, 200),
    ("fuzzing/", Load::Background, 40),
    ("state/", Load::Background, 30),
];

/// With only some packages, Cargo would choose other features, and compile the dependencies again.
const BUILD: &str = "test --workspace --no-run --message-format=json-render-diagnostics";

pub(crate) struct Program {
    crate_name: String,
    /// Its crate and its target.
    name: String,
    path: PathBuf,
    crate_dir: PathBuf,
    pub variables: Vec<(&'static str, String)>,
}

pub(crate) fn build() -> Result<Vec<Program>> {
    built_by(&mut cargo(BUILD))
}

pub(crate) fn build_incrementally() -> Result<Vec<Program>> {
    built_by(cargo(BUILD).env("CARGO_INCREMENTAL", "1"))
}

/// The tests that have `filter` in `crate/program/test`. The names of the jobs have it too.
pub(crate) fn of_tier(programs: &[Program], tier: Tier, filter: &str) -> Result<Vec<Job>> {
    let is_wanted = |test: &str| tier_of(test) == tier && test.contains(filter);
    let name = |job: Job| {
        if job.name.contains(filter) { job } else { Job { name: format!("{} ({filter})", job.name), ..job } }
    };

    programs.iter().filter_map(|program| program.job(is_wanted).transpose()).map(|job| job.map(name)).collect()
}

/// The quick tests of these crates.
pub(crate) fn of_crates(programs: &[Program], crates: &BTreeSet<String>) -> Result<Vec<Job>> {
    let is_quick = |test: &str| {
        test.starts_with(QUICK_PROCESS_TESTS) || !test.starts_with(PROCESS_TESTS) && tier_of(test) == Tier::Test
    };

    let chosen = programs.iter().filter(|program| crates.contains(&program.crate_name));
    chosen.filter_map(|program| program.job(is_quick).transpose()).collect()
}

fn tier_of(test: &str) -> Tier {
    LATER_TIERS.iter().find(|(start, _)| test.starts_with(start)).map_or(Tier::Test, |(_, tier)| *tier)
}

fn built_by(build: &mut Command) -> Result<Vec<Program>> {
    let built = build.stderr(Stdio::inherit()).output().context("cargo could not be started")?;
    ensure!(built.status.success(), "the tests cannot be built");

    let messages = serde_json::Deserializer::from_slice(&built.stdout).into_iter::<Value>();
    Ok(messages.collect::<Result<Vec<_>, _>>()?.iter().filter_map(Program::of).collect())
}

impl Program {
    /// The test program that a message of Cargo announces.
    fn of(message: &Value) -> Option<Program> {
        let path = message["executable"].as_str().filter(|_| message["profile"]["test"] == true)?;
        let crate_dir = PathBuf::from(message["manifest_path"].as_str()?).parent()?.to_owned();
        let crate_name = crate_dir.file_name()?.display().to_string();

        let name = format!("{crate_name}/{}", message["target"]["name"].as_str()?);
        Some(Program { crate_name, name, path: path.into(), crate_dir, variables: Vec::new() })
    }

    /// `None` if none of its tests is wanted.
    fn job(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Option<Job>> {
        let list = output(Command::new(&self.path).args(["--list", "--format=terse"]))?;
        let all = list.lines().map(|line| line.strip_suffix(": test").with_context(|| format!("no test: {line}")));
        let mut tests = all.collect::<Result<Vec<_>>>()?;
        tests.retain(|test| is_wanted(&format!("{}/{test}", self.name)));
        if tests.is_empty() {
            return Ok(None);
        }

        let cost = COSTS.into_iter().find(|(start, ..)| self.name.starts_with(start));
        let (_, load, seconds) = cost.unwrap_or(("", Load::Medium, 10));

        let mut command = self.command(load);
        command.arg("--exact").args(tests);
        Ok(Some(Job::tests(&self.name, command).costing(load, seconds)))
    }

    fn command(&self, load: Load) -> Command {
        let mut command = Command::new(&self.path);
        if load == Load::Background {
            command = at_low_priority(&command);
        }
        if self.name == PROCESS_TESTS {
            command.arg(format!("--test-threads={}", PROCESS_TESTS_PER_CORE * queue::cores()));
        }

        command.envs(self.variables.iter().cloned());

        // The runner has no stable option that prints the time of each test.
        command.env("RUSTC_BOOTSTRAP", "1").args(["-Zunstable-options", "--report-time"]).current_dir(&self.crate_dir);
        command
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{LATER_TIERS, Program, Tier, of_tier, tier_of};

    #[test]
    fn a_filter_chooses_tests_by_their_names() {
        let programs = [Program {
            crate_name: "xtask".into(),
            name: "xtask/xtask".into(),
            path: std::env::current_exe().unwrap(),
            crate_dir: ".".into(),
            variables: Vec::new(),
        }];
        let names =
            |tier, filter| Vec::from_iter(of_tier(&programs, tier, filter).unwrap().into_iter().map(|job| job.name));

        assert_eq!(names(Tier::Test, ""), ["xtask/xtask"]);
        assert_eq!(names(Tier::Test, "a_filter_chooses"), ["xtask/xtask (a_filter_chooses)"]);
        assert!(names(Tier::Test, "no_such_test").is_empty());
        assert!(names(Tier::Ci, "a_filter_chooses").is_empty());
    }

    #[test]
    fn each_rule_applies_to_a_folder_that_exists() {
        for (start, tier) in LATER_TIERS {
            let folder = start.replace("::", "/").trim_end_matches('/').replacen('/', "/tests/", 1);

            assert!(Path::new("..").join(&folder).is_dir(), "there is no folder crates/{folder}");
            assert_eq!(tier_of(&format!("{start}a_test")), tier, "an earlier rule hides {start}");
        }
    }
}
