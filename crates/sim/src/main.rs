//! Experiments with simulated clusters.

use std::fmt::Debug;
use std::process::ExitCode;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use sim::cluster::figures::{Outcome, run_seeds};
use sim::cluster::plan::{Plan as ClusterPlan, Planted};
use sim::cluster::{breaches, founding, mistakes, upkeep, world};
use sim::gossip::experiment::{
    Anomaly, Detection, FalsePositives, count_false_positives, detect, with_lifeguard, without_lifeguard,
};
use sim::{local, member, migration, outage};

const USAGE: &str = "\
Usage: sim detection [--seeds N] [--members N,N,...] [--loss PERCENT]
       sim lifeguard [--seeds N] [--members N]
       sim cluster [--seeds N] [--foundings N] [--first SEED] [--rules WORD]
       sim mistakes [--seeds N] [--first SEED]
       sim migration [--seeds N] [--first SEED]
       sim local [--seeds N] [--first SEED]
       sim answers [--seeds N] [--first SEED]
       sim members [--seeds N] [--members N,N,...]
       sim outage [--seeds N] [--members N,N,...] [--loss PERCENT]

detection: how soon a pool knows that a member has crashed, beside what SWIM says, and what that costs at rest.
lifeguard: who is wrongly declared dead within two minutes while the messages of some members stop and run by turns, with Lifeguard and
without, beside what the paper on Lifeguard says.
cluster: servers under crashes, partitions, pauses, drifting clocks and bad disks, and clusters that begin; which seeds break
a promise. With `rules`, the rules whose names contain the word (`all`: every one) are broken on purpose, and the seed that
notices is shown.
mistakes: clusters that grow and shrink, with old images, empty disks and wrong peers.json files.
migration: take-overs and roll-backs of a model of Consul, with crashes and partitions at every step. Then rules are
broken on purpose.
local: the services and checks of an agent, with overlapping requests, bad disks, crashes and lost replies. Then rules are
broken on purpose.
answers: what a client agent answers while its servers fail and life goes on. Then rules are broken on purpose.
members: eleven years of a managed cluster, with hosts that are off, clocks that jump, rotations and expulsions.
outage: the traffic and the delay of the reports between agents without servers, while a tenth of the instances flap.
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("sim: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<()> {
    let [experiment, flags @ ..] = arguments else { bail!("no experiment given\n\n{USAGE}") };
    if experiment == "cluster" {
        return cluster(flags);
    }
    if experiment == "migration" {
        return migration(flags);
    }
    if experiment == "mistakes" {
        return run_all("mistakes", flags, |seed| mistakes::run(seed, Planted::Nothing));
    }
    if experiment == "local" {
        return local(flags);
    }
    if experiment == "answers" {
        return answers(flags);
    }
    let plan = plan(flags)?;
    match experiment.as_str() {
        "detection" => detection(&plan),
        "lifeguard" => lifeguard(&plan),
        "members" => members(&plan)?,
        "outage" => outages(&plan),
        _ => bail!("no such experiment: {experiment}\n\n{USAGE}"),
    }
    Ok(())
}

fn members(plan: &Plan) -> Result<()> {
    for &members in if plan.members.is_empty() { &[1000][..] } else { &plan.members } {
        for seed in 1..=plan.seeds.unwrap_or(2) {
            let figures = member::run(seed, members, member::Planted::Nothing).map_err(anyhow::Error::msg);
            println!("seed {seed}, {members} members: {:?}", figures.with_context(|| format!("seed {seed}"))?);
        }
    }
    Ok(())
}

/// Runs both kinds of simulations with `seeds` and `first`.
fn cluster(flags: &[String]) -> Result<()> {
    let (mut seeds, mut foundings, mut first, mut rules) = (20_u64, None, 1_u64, None);
    for flag in flags.chunks(2) {
        let [name, value] = flag else { bail!("{} needs a value", flag[0]) };
        match name.as_str() {
            "--seeds" => seeds = number(name, value)?,
            "--foundings" => foundings = Some(number(name, value)?),
            "--first" => first = number(name, value)?,
            "--rules" => rules = Some(value.as_str()),
            _ => bail!("no such flag: {name}\n\n{USAGE}"),
        }
    }
    let foundings = foundings.unwrap_or(3 * seeds);
    let (mut wrong, figures) = run_seeds(first, seeds, |seed| world::run(ClusterPlan::of_seed(seed)));
    println!("{seeds} seeds of clusters, from {first}:\n{figures}");
    let (others, figures) = run_seeds(first, seeds, world::slow_link::run);
    println!("{seeds} seeds of servers behind a slow link, from {first}:\n{figures}");
    wrong.extend(others);
    let (others, figures) = run_seeds(first, foundings, |seed| founding::run(seed, Planted::Nothing));
    println!("{foundings} seeds of clusters that begin, from {first}:\n{figures}");
    wrong.extend(others);
    let (others, figures) = run_seeds(first, foundings, |seed| upkeep::run(seed, Planted::Nothing));
    println!("{foundings} seeds of servers that fail in turn, from {first}:\n{figures}");
    wrong.extend(others);
    for (seed, breach) in &wrong {
        println!("seed {seed}: {breach}");
    }
    let mut missed = 0;
    let is_wanted =
        |planted: &Planted| rules.is_some_and(|word| word == "all" || format!("{planted:?}").contains(word));
    for planted in Planted::ALL.into_iter().filter(is_wanted) {
        match breaches(planted, 1).next() {
            Some((seed, breach)) => println!("{planted:?}: noticed by seed {seed}: {breach:.160}"),
            None => {
                missed += 1;
                println!("{planted:?}: NOT NOTICED");
            }
        }
    }
    anyhow::ensure!(wrong.is_empty() && missed == 0, "{} seeds broke a promise, {missed} broken rules", wrong.len());
    Ok(())
}

fn migration(flags: &[String]) -> Result<()> {
    run_all("migrations", flags, |seed| migration::run(seed, migration::Planted::Nothing).0)?;
    migration::Planted::ALL.into_iter().try_for_each(|planted| show_breach(planted, planted.find_breach()))
}

fn local(flags: &[String]) -> Result<()> {
    run_all("an agent's registrations", flags, |seed| local::run(seed, local::Planted::Nothing))?;
    local::Planted::ALL.into_iter().try_for_each(|planted| show_breach(planted, planted.find_breach()))
}

fn answers(flags: &[String]) -> Result<()> {
    use sim::answers::{Planted, run};

    run_all("a client agent's answers", flags, |seed| run(seed, Planted::Nothing))?;
    Planted::ALL.into_iter().try_for_each(|(planted, word)| show_breach(planted, planted.find_breach(word)))
}

fn outages(plan: &Plan) {
    for &agents in if plan.members.is_empty() { &[5000][..] } else { &plan.members } {
        for seed in 1..=plan.seeds.unwrap_or(1) {
            println!("{agents} agents, seed {seed}: {}", outage::run(seed, agents, plan.loss));
        }
    }
}

/// Runs the seeds that the flags name, 10,000 by default.
fn run_all(what: &str, flags: &[String], run: impl Fn(u64) -> Outcome + Sync) -> Result<()> {
    let (mut seeds, mut first) = (10_000, 1);
    for flag in flags.chunks(2) {
        match flag {
            [name, value] if name == "--seeds" => seeds = number(name, value)?,
            [name, value] if name == "--first" => first = number(name, value)?,
            _ => bail!("no such flag: {}\n\n{USAGE}", flag.join(" ")),
        }
    }
    let (wrong, figures) = run_seeds(first, seeds, run);
    println!("{seeds} seeds of {what}, from {first}:\n{figures}");
    wrong.iter().for_each(|(seed, breach)| println!("seed {seed}: {breach}"));
    anyhow::ensure!(wrong.is_empty(), "{} seeds broke a promise", wrong.len());
    Ok(())
}

fn show_breach(planted: impl Debug, found: Option<(u64, String)>) -> Result<()> {
    let (seed, breach) = found.with_context(|| format!("{planted:?} was not noticed"))?;
    println!("{planted:?}: noticed by seed {seed}: {breach}");
    Ok(())
}

struct Plan {
    seeds: Option<u64>,
    members: Vec<usize>,
    /// The share of packets that are lost.
    loss: f64,
}

fn plan(flags: &[String]) -> Result<Plan> {
    let mut plan = Plan { seeds: None, members: Vec::new(), loss: 0.0 };
    for flag in flags.chunks(2) {
        let [name, value] = flag else { bail!("{} needs a value", flag[0]) };
        match name.as_str() {
            "--seeds" => plan.seeds = Some(number::<u64>(name, value)?.max(1)),
            "--members" => {
                let sizes = value.split(',').map(|size| number::<usize>(name, size).map(|size| size.max(3)));
                plan.members = sizes.collect::<Result<_>>()?;
            }
            "--loss" => plan.loss = number::<f64>(name, value)?.clamp(0.0, 90.0) / 100.0,
            _ => bail!("no such flag: {name}\n\n{USAGE}"),
        }
    }
    Ok(plan)
}

fn number<T: FromStr<Err: std::error::Error + Send + Sync + 'static>>(name: &str, value: &str) -> Result<T> {
    value.parse().with_context(|| format!("{name} {value}"))
}

/// The number of seeds that gives each pool size roughly the same number of crashes.
fn seeds_for(members: usize) -> u64 {
    match members {
        0..20 => 60,
        20..100 => 20,
        100..1000 => 6,
        _ => 1,
    }
}

fn detection(plan: &Plan) {
    let sizes = if plan.members.is_empty() { &[3, 10, 32, 100, 320, 1000][..] } else { &plan.members };
    println!(
        "Seconds, mean / p99. SWIM: the expected time until somebody probes the crashed one is e/(e-1) = 1.58 protocol \
         periods (here a second each), whatever the size; news is everywhere after a number of rounds (here 0.2 s each) \
         that grows with log n.\n"
    );
    println!(
        "| members | Lifeguard | first suspected | first declared | then all within | all know | packets/s | bytes/s | \
         wrong |"
    );
    println!("|---|---|---|---|---|---|---|---|---|");
    for &members in sizes {
        let seeds = plan.seeds.unwrap_or_else(|| seeds_for(members));
        for (name, configure) in LIFEGUARD {
            let outcome = detect(seeds, members, plan.loss, configure);
            let Detection { suspected, declared, spread, known, packets, bytes, mistakes } = &outcome;
            let both = [suspected, declared, spread, known]
                .map(|times| format!("{:.2} / {:.2}", times.mean().as_secs_f64(), times.quantile(0.99).as_secs_f64()));
            println!("| {members} | {name} | {} | {packets:.1} | {bytes:.0} | {mistakes} |", both.join(" | "));
        }
    }
}

type Configure = fn(&mut gossip::memberlist::Config);
const LIFEGUARD: [(&str, Configure); 2] = [("on", with_lifeguard), ("off", without_lifeguard)];

/// A selection: the paper has many more combinations.
fn anomalies() -> Vec<Anomaly> {
    let mut anomalies = Vec::new();
    for slow in [4, 16, 32] {
        for stop in [2048, 8192, 16_384, 32_768] {
            for run in [64, 1024, 16_384] {
                let (stop, run) = (Duration::from_millis(stop), Duration::from_millis(run));
                anomalies.push(Anomaly { slow, stop, run });
            }
        }
    }
    anomalies
}

fn lifeguard(plan: &Plan) {
    let members = plan.members.first().copied().unwrap_or(128);
    let anomalies = anomalies();
    let counts =
        LIFEGUARD.map(|(_, configure)| count_false_positives(plan.seeds.unwrap_or(1), members, &anomalies, configure));
    println!("{members} members; off -> on. FP: the healthy declared dead by anybody; FP-: by the healthy.\n");
    println!("| slow | stop s | run s | FP | FP- | the slow, by the healthy |");
    println!("|---|---|---|---|---|---|");
    let row = |what: &str, on: &FalsePositives, off: &FalsePositives| {
        let both = [
            (off.healthy, on.healthy),
            (off.healthy_by_healthy, on.healthy_by_healthy),
            (off.slow_by_healthy, on.slow_by_healthy),
        ];
        println!("| {what} | {} |", both.map(|(off, on)| format!("{off} -> {on}")).join(" | "));
    };
    let [on, off] = &counts;
    let mut sums = [FalsePositives::default(); 2];
    for ((Anomaly { slow, stop, run }, on), off) in anomalies.iter().zip(on).zip(off) {
        row(&format!("{slow} | {:.1} | {:.2}", stop.as_secs_f64(), run.as_secs_f64()), on, off);
        sums[0] += *on;
        sums[1] += *off;
    }
    row("all |  | ", &sums[0], &sums[1]);
    let share = |on: usize, off: usize| 100.0 * on as f64 / off.max(1) as f64;
    println!(
        "\nWith Lifeguard {:.1} % of the FP and {:.1} % of the FP- remain; the paper has 1 to 2 %.",
        share(sums[0].healthy, sums[1].healthy),
        share(sums[0].healthy_by_healthy, sums[1].healthy_by_healthy)
    );
}
