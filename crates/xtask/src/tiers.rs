//! The commands that run checks. Each check belongs to one of `test`, `ci` and `nightly`. `check` is a part of `test`.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::queue::{self, Job, Report};
use crate::rust_tests::{self, Tier};
use crate::step::{cargo, run};
use crate::{changes, everyday, install, lint, manual, moving, nightly, python, storm, twin, ui};

/// On two cores. `.ci/run` has 40 minutes for the first build, `test` and `ci`.
const CHECK_BUDGET: Duration = Duration::from_mins(5);
const TEST_BUDGET: Duration = Duration::from_mins(10);
const CI_BUDGET: Duration = Duration::from_mins(25);

const ONLY_IN_CI: &str = "only `.ci/run` has: lints, most faults, the mesh, recorded logs, py-consul, random operations, \
                          other programs on ordinary days, real Consul, browsers, the manual and the packages";

/// Installs what some jobs need, and returns them. Two installations cannot run at once, so this precedes the queue.
pub(crate) type Suite<'a> = &'a dyn Fn() -> Result<Vec<Job>>;

const OTHER_CI_SUITES: &[Suite<'_>] = &[
    &lint::all,
    &python::others,
    &twin::alone,
    &everyday::beside_recording,
    &storm::fixed_seeds,
    &|| moving::from(moving::OLD_CONSUL, ""),
    &ui::jobs,
    &|| manual::jobs(""),
];

/// Lints and tests the crates that have changed since `base`, and their users.
pub(crate) fn check(base: Option<&str>) -> Result<()> {
    let mut report = with_budget(CHECK_BUDGET);
    let crates = changes::affected_crates(base)?;
    println!("the crates to test: {}", Vec::from_iter(crates.iter().map(String::as_str)).join(", "));

    let programs = report.prepare("building the tests", rust_tests::build_incrementally)?;
    run_suites(report, &[&|| rust_tests::of_crates(&programs, &crates), &lint::rust_incrementally], "")
}

/// Installs nothing outside of the checkout.
pub(crate) fn test(filter: &str) -> Result<()> {
    let mut report = with_budget(TEST_BUDGET);
    let programs = report.prepare("building the tests", rust_tests::build)?;

    let verdict =
        run_suites(report, &[&|| rust_tests::of_tier(&programs, Tier::Test, filter), &python::main_job], filter);
    println!("{ONLY_IN_CI}");
    verdict
}

pub(crate) fn ci(filter: &str) -> Result<()> {
    let mut report = with_budget(CI_BUDGET);
    let programs = report.prepare("building the tests", rust_tests::build)?;

    let rust: Suite<'_> = &|| rust_tests::of_tier(&programs, Tier::Ci, filter);
    run_suites(report, &[&[rust], OTHER_CI_SUITES].concat(), filter)
}

pub(crate) fn nightly(filter: &str) -> Result<()> {
    let mut report = Report::new();
    report.allows_skips = false;
    let programs = report.prepare("building the tests", rust_tests::build)?;

    let suites: [Suite<'_>; 8] = [
        &|| rust_tests::of_tier(&programs, Tier::Nightly, filter),
        &twin::beside_consul,
        &everyday::beside_consul,
        &|| moving::from(moving::ORACLE, ""),
        &storm::each_kind,
        &nightly::new_seeds,
        &nightly::soak,
        &nightly::other_builds,
    ];
    run_suites(report, &suites, filter)
}

/// Installs what `test` and `ci` can use. Downloads leave the cores idle, so it builds the tests meanwhile.
pub(crate) fn tools() -> Result<()> {
    thread::scope(|scope| {
        scope.spawn(|| {
            install::programs_for_tests();

            // A tier prepares its suites again, and then fails or skips.
            let prepared = OTHER_CI_SUITES.iter().map(|suite| suite()).chain([python::main_job()]);
            for error in prepared.filter_map(Result::err).chain(python::envoy().err()) {
                eprintln!("==> {error:#}");
            }
        });
        rust_tests::build().map(drop)
    })
}

pub(crate) fn only(suite: Suite<'_>) -> Result<()> {
    run_suites(Report::new(), &[suite], "")
}

pub(crate) fn only_with_agent(suites: &[Suite<'_>]) -> Result<()> {
    let mut report = Report::new();
    report.prepare("building the agent", || run(&mut cargo("build --quiet")))?;
    run_suites(report, suites, "")
}

fn with_budget(budget: Duration) -> Report {
    let mut report = Report::new();
    report.budget = Some(budget);
    report
}

/// Runs the jobs whose names contain `filter`. If a suite cannot be prepared, the run fails, but the others still run.
fn run_suites(mut report: Report, suites: &[Suite<'_>], filter: &str) -> Result<()> {
    let chosen = |suite: &Suite<'_>| match suite() {
        Ok(jobs) => jobs.into_iter().filter(|job| job.name.contains(filter)).collect(),
        Err(error) => vec![Job::new("preparing a suite", |_| Err(error))],
    };
    let jobs: Vec<Job> = report.prepare("installing what the checks need", || suites.iter().flat_map(chosen).collect());
    ensure!(!jobs.is_empty(), "no check has such a name");

    queue::run(jobs, queue::cores(), &mut report);
    report.conclude()
}
