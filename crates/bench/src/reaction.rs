//! For how long an application gets a wrong answer, or none, after an everyday event. All settings are the defaults.
//!
//! The application asks a client agent. Consul and `etcd` are the baselines, if they are there.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use futures_util::future::try_join_all;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::cluster::{Servers, ask, etcd, etcd_member, here};
use crate::launcher::Process;
use crate::row::{HEADING, Row, percentile};
use crate::subject::binary;

const ROUNDS: usize = 5;
const SERVERS: usize = 3;
/// The client agents: one has the services, and the application asks the other.
const HOST: usize = 3;
const READER: usize = 4;
const SERVICES: u16 = 20;
const POLL: Duration = Duration::from_millis(10);
const WAIT_MAX: Duration = Duration::from_secs(120);
/// The time for a restarted server to take part again.
const REST: Duration = Duration::from_secs(6);
/// The application runs for this long, plus its longest gap.
const SPAN: Duration = Duration::from_secs(2);
/// A request to `etcd` is repeated after this time. It would otherwise wait for the lost leader.
const ETCD_PATIENCE: Duration = Duration::from_millis(100);

const CRASH: &str = "a service crashes";
const CRASH_LIMIT_MS: f64 = 1300.0;
const RETURN: &str = "it returns";
const FAULTS: [(&str, Signal, &str); 3] = [
    ("the leader gets SIGTERM", Signal::SIGTERM, "< 1"),
    ("the leader is killed", Signal::SIGKILL, "≤ 0.4"),
    ("the leader freezes", Signal::SIGSTOP, "≤ 1"),
];

type Samples = BTreeMap<String, Vec<Duration>>;

/// A service crashes and returns. The argument is a Consul binary.
pub(crate) async fn crashes(consul: Option<&str>) -> Result<()> {
    let [mut gone, mut back] = measure_crashes(&binary()?).await?;
    let slowest = percentile(&mut gone, 100);
    let ours = [(CRASH, percentile(&mut gone, 50)), (RETURN, percentile(&mut back, 50))];

    println!("{HEADING}");
    println!("{}", Row::at_most(format!("{CRASH}: the slowest round"), "ms", slowest, CRASH_LIMIT_MS));
    let Some(consul) = consul else { return Ok(()) };

    for ((event, own), mut theirs) in ours.into_iter().zip(measure_crashes(Path::new(consul)).await?) {
        println!("{}", Row::ratio(format!("{event}, beside Consul"), "ms", own, percentile(&mut theirs, 50), "< 1"));
    }
    Ok(())
}

/// The leader is lost. The argument is a Consul binary.
pub(crate) async fn run(consul: Option<&str>) -> Result<()> {
    let ours = measure(&binary()?).await?;
    let consul = match consul {
        Some(path) => measure(Path::new(path)).await?,
        None => Samples::new(),
    };
    let etcd = measure_etcd().await?;

    let median = |samples: &Samples, event: &str| Some(percentile(&mut samples.get(event)?.clone(), 50));
    let print = |event: &str, (peer, theirs): (&str, &Samples), goal| {
        let own = median(&ours, event).unwrap_or(f64::NAN);
        match median(theirs, event) {
            Some(limit) => println!("{}", Row::ratio(format!("{event}, beside {peer}"), "ms", own, limit, goal)),
            None => println!("{}", Row::plain(event, "ms", own)),
        }
    };

    println!("{HEADING}");
    for (fault, _, goal) in FAULTS {
        print(&format!("{fault}: writes"), ("etcd", &etcd), goal);
        print(&format!("{fault}: writes"), ("Consul", &consul), "");
        print(&format!("{fault}: lookups"), ("Consul", &consul), "");
    }
    Ok(())
}

fn address(at: usize) -> SocketAddr {
    (Ipv4Addr::new(127, 0, 6, at as u8 + 1), 8500).into()
}

fn start(binary: &Path, dir: &Path, at: usize) -> Result<Process> {
    let ip = address(at).ip();
    let mut command = Command::new(binary);
    command.args(["agent", "-log-level=error", "-retry-interval=1s", "-hcl=disable_update_check=true"]);
    command.args([format!("-node=n{at}"), format!("-bind={ip}"), format!("-client={ip}"), format!("-data-dir={at}")]);
    command.args((0..SERVERS).map(|server| format!("-retry-join={}", address(server).ip())));
    if at < SERVERS {
        command.args(["-server", "-bootstrap-expect=3"]);
    }
    Process::launch(command.current_dir(dir))
}

/// `None` unless it succeeds.
async fn call(address: SocketAddr, method: &str, target: &str, body: &str) -> Option<Value> {
    let (status, body) = ask(address, method, target, body.as_bytes()).await.ok()?;
    (status == 200).then(|| serde_json::from_str(&body).unwrap_or_default())
}

async fn instances(name: &str) -> Option<usize> {
    call(address(READER), "GET", &format!("/v1/health/service/{name}?passing"), "").await?.as_array().map(Vec::len)
}

async fn time_until(what: &str, holds: impl AsyncFn() -> bool) -> Result<Duration> {
    let began = Instant::now();
    while began.elapsed() < WAIT_MAX {
        if holds().await {
            return Ok(began.elapsed());
        }
        sleep(POLL).await;
    }
    bail!("not so after {WAIT_MAX:?}: {what}")
}

async fn start_all(binary: &Path) -> Result<Servers> {
    let mut agents = Servers { children: Vec::new(), addresses: Vec::new(), dir: here()? };
    for at in 0..=READER {
        agents.children.push(start(binary, agents.dir(), at)?);
    }

    time_until("the servers are found", async || instances("consul").await == Some(SERVERS)).await?;
    Ok(agents)
}

/// The times until a crashed service is gone, and until it is back.
async fn measure_crashes(binary: &Path) -> Result<[Vec<Duration>; 2]> {
    let _agents = start_all(&std::path::absolute(binary)?).await?;
    let rounds = try_join_all((0..SERVICES).map(crash_and_return)).await?;

    let (gone, back) = rounds.into_iter().unzip();
    Ok([gone, back])
}

async fn measure(binary: &Path) -> Result<Samples> {
    let binary = &std::path::absolute(binary)?;
    let mut agents = start_all(binary).await?;

    let mut samples = Samples::new();
    for (fault, signal, _) in FAULTS.into_iter().cycle().take(FAULTS.len() * ROUNDS) {
        let leader = settled_leader().await?;
        let write = async || call(address(READER), "PUT", "/v1/kv/key", "value").await.is_some();
        let look_up = async || instances("consul").await.is_some();

        let child = &mut agents.children[leader];
        let (writes, lookups, sent) = tokio::join!(longest_gap(write), longest_gap(look_up), strike(child, signal));
        samples.entry(format!("{fault}: writes")).or_default().push(writes);
        samples.entry(format!("{fault}: lookups")).or_default().push(lookups);

        sent.and_then(|()| child.end())?;
        agents.children[leader] = start(binary, agents.dir(), leader)?;
    }
    Ok(samples)
}

/// Each service crashes once, because a port that keeps returning loses its extra runs.
async fn crash_and_return(number: u16) -> Result<(Duration, Duration)> {
    let name = format!("web{number}");
    let target = SocketAddr::new(address(HOST).ip(), 9000 + number);
    let definition = json!({"Name": name, "Check": {"TCP": target, "Interval": "5s"}}).to_string();
    let is_found = async |count| instances(&name).await == Some(count);
    let pause = || sleep(Duration::from_millis(rand::random_range(2000..7000)));

    let listener = TcpListener::bind(target).await?;
    call(address(HOST), "PUT", "/v1/agent/service/register", &definition).await.context("the registration fails")?;
    time_until("the service is found", async || is_found(1).await).await?;

    pause().await;
    drop(listener);
    let gone = time_until(CRASH, async || is_found(0).await).await?;

    pause().await;
    let _listener = TcpListener::bind(target).await?;
    Ok((gone, time_until(RETURN, async || is_found(1).await).await?))
}

async fn settled_leader() -> Result<usize> {
    let is_settled = async || {
        let health = call(address(READER), "GET", "/v1/operator/autopilot/health", "").await;
        health.is_some_and(|health| health["FailureTolerance"] == 1) && instances("consul").await == Some(SERVERS)
    };
    time_until("all servers are healthy", is_settled).await?;
    sleep(REST).await;

    let leader = call(address(READER), "GET", "/v1/status/leader", "").await.unwrap_or_default();
    (0..SERVERS).find(|at| leader == format!("{}:8300", address(*at).ip())).context("there is no leader")
}

/// Sends the signal after half of [`SPAN`].
async fn strike(child: &mut Process, signal: Signal) -> Result<()> {
    sleep(SPAN / 2).await;
    child.signal(signal)
}

/// The longest time between two successes. It ends when requests have succeeded for a while.
async fn longest_gap(succeeds: impl AsyncFn() -> bool) -> Duration {
    let began = Instant::now();
    let mut last = began;
    let mut longest = Duration::ZERO;

    while last < began + longest + SPAN && began.elapsed() < WAIT_MAX {
        if succeeds().await {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
        sleep(2 * POLL).await;
    }
    longest
}

async fn measure_etcd() -> Result<Samples> {
    let mut samples = Samples::new();
    let Some(mut members) = etcd() else { return Ok(samples) };

    for (fault, signal, _) in FAULTS.into_iter().cycle().take(FAULTS.len() * ROUNDS) {
        sleep(REST).await;
        let leader = etcd_leader(&members).await?;
        let follower = members.addresses[(leader + 1) % SERVERS];
        let write = async || {
            let put = call(follower, "POST", "/v3/kv/put", r#"{"key": "aw==", "value": "aw=="}"#);
            timeout(ETCD_PATIENCE, put).await.is_ok_and(|done| done.is_some())
        };

        let child = &mut members.children[leader];
        let (writes, sent) = tokio::join!(longest_gap(write), strike(child, signal));
        samples.entry(format!("{fault}: writes")).or_default().push(writes);

        sent.and_then(|()| child.end())?;
        members.children[leader] = etcd_member(members.dir(), leader + 1)?;
    }
    Ok(samples)
}

async fn etcd_leader(members: &Servers) -> Result<usize> {
    for (at, address) in members.addresses.iter().enumerate() {
        let status = call(*address, "POST", "/v3/maintenance/status", "{}").await;
        if status.is_some_and(|status| status["leader"] == status["header"]["member_id"]) {
            return Ok(at);
        }
    }
    bail!("etcd has no leader")
}
