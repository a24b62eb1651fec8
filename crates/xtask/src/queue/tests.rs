//! The order of jobs, and the verdict of a run.

use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::anyhow;

use super::Load::{Background, Exclusive, Light, Medium};
use super::{Job, Report, has_room, run};

fn report_of(jobs: Vec<Job>) -> Report {
    let mut report = Report::new();
    run(jobs, 1, &mut report);
    report
}

#[test]
fn only_background_jobs_run_beside_an_exclusive_one() {
    assert!(has_room(Exclusive, &[Background, Background], 2));
    assert!(has_room(Background, &[Exclusive, Background], 2));
    assert!(!has_room(Background, &[Background, Background], 2));
    assert!(!has_room(Exclusive, &[Light], 2));
    assert!(!has_room(Light, &[Exclusive], 2));
    assert!(has_room(Medium, &[Medium, Medium], 2));
    assert!(!has_room(Light, &[Medium, Medium, Light], 2));
}

#[test]
fn the_longest_job_starts_first() {
    let (sender, started) = mpsc::channel();
    let job = |seconds| {
        let sender = sender.clone();
        Job::new("job", move |_| Ok(sender.send(seconds)?)).costing(Exclusive, seconds)
    };

    report_of([2, 9, 5].map(job).into()).conclude().unwrap();
    assert_eq!(Vec::from_iter(started.try_iter()), [9, 5, 2]);
}

#[test]
fn every_job_runs_and_failures_are_named() {
    let jobs = [
        Job::tests("a", Command::new("false")),
        Job::commands("b", [Command::new("true")]),
        Job::new("c", |_| panic!("planted")),
        Job::commands("d", ["true", "/missing"].map(Command::new)),
    ];

    let failure = report_of(jobs.map(|job| job.costing(Medium, 1)).into()).conclude().unwrap_err();
    assert_eq!(failure.to_string(), "these steps have failed: a; c; d");
}

#[test]
fn the_summary_repeats_the_end_of_each_failure() {
    let lines = |first| Vec::from_iter((first..100).map(|line: u8| line.to_string())).join("\n");
    let report = report_of(vec![Job::new("good", |_| Ok(())), Job::new("bad", move |_| Err(anyhow!(lines(0))))]);

    assert_eq!(report.failures(), format!("\nbad has failed with:\n{}\n", lines(60)));
}

#[test]
fn a_skip_fails_only_if_skips_are_forbidden() {
    for allows_skips in [true, false] {
        let job = Job::tests("a", Command::new("false")).needing::<()>(&Err(anyhow!("no program")));
        let mut report = report_of(vec![job]);
        report.allows_skips = allows_skips;

        assert_eq!(report.conclude().is_ok(), allows_skips);
    }
}

#[test]
fn an_exceeded_budget_is_named_and_passes() {
    let mut report = report_of((0..12).map(|_| Job::new("job", |_| Ok(()))).collect());
    report.budget = Some(Duration::ZERO);

    assert_eq!(report.times_after(Duration::ZERO)[11..], ["the run took 0:00"]);
    assert_eq!(report.times_after(Duration::from_secs(61))[11..], ["the run took 1:01, more than its budget of 0:00"]);
    report.conclude().unwrap();
}
