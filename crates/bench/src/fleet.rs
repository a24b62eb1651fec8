//! A hundred client agents start at once and register twenty services each, while existing sessions are renewed.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::cluster::{Row, ask, here, leader, ours};
use crate::launcher::Process;
use crate::load::{Connection, request};
use crate::subject::binary;

const AGENTS: usize = 100;
const SERVICES: usize = 20;
const SESSIONS: usize = 50;
/// Each session is renewed this often; they live for ten seconds at least.
const RENEWAL: Duration = Duration::from_secs(1);
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Measures the time until the catalog is complete, and the latency of session renewals meanwhile.
pub(crate) async fn run() -> Result<Vec<Row>> {
    let (servers, dir) = (ours()?, here()?);
    let leads = servers.addresses[leader(&servers).await?];
    let mut sessions = Vec::new();
    for _ in 0..SESSIONS {
        let (status, said) = ask(leads, "PUT", "/v1/session/create", br#"{"TTL": "10s", "Checks": []}"#).await?;
        ensure!(status == 200, "a session is answered with {status}");
        sessions.push(said.split('"').nth(3).context("a session has an id")?.to_owned());
    }

    let services: Vec<String> =
        (0..SERVICES).map(|at| format!(r#"{{"id": "fleet-{at}", "name": "fleet", "port": {}}}"#, 9000 + at)).collect();
    let config = dir.path().join("services.json");
    std::fs::write(&config, format!(r#"{{"services": [{}]}}"#, services.join(",")))?;

    let mut fleet = Vec::new();
    let begin = Instant::now();
    for at in 1..=AGENTS {
        let own = format!("127.0.5.{at}");
        let mut command = Command::new(binary()?);
        command
            .args(["agent", "-log-level=error", "-retry-join=127.0.3.1", "-retry-join=127.0.3.2"])
            .args([format!("-node=fleet{at}"), format!("-bind={own}"), format!("-client={own}")])
            .arg(format!("-data-dir={}", dir.path().join(&own).display()))
            .arg(format!("-config-file={}", config.display()));
        fleet.push(Process::launch(&mut command)?);
    }

    let (mut slowest, mut renewed, mut failed) = (Duration::ZERO, 0, 0);
    let (mut complete, mut connection) = (None, Connection::open(leads).await?);
    // Go on for a few more rounds: work that was deferred runs after the catalog is complete.
    while complete.is_none_or(|at: Duration| begin.elapsed() < at + 3 * RENEWAL) {
        ensure!(begin.elapsed() < WAIT_TIMEOUT, "the catalog is not complete after {WAIT_TIMEOUT:?}");
        let round = Instant::now();
        for id in &sessions {
            let asked = Instant::now();
            let (status, ..) = connection.ask(&request("PUT", &format!("/v1/session/renew/{id}"), b"")).await?;
            slowest = slowest.max(asked.elapsed());
            renewed += 1;
            failed += usize::from(status != 200);
        }
        while round.elapsed() < RENEWAL {
            if complete.is_none() {
                let (_, said) = ask(leads, "GET", "/v1/catalog/service/fleet", b"").await?;
                if said.matches("\"ServiceID\":\"fleet-").count() == AGENTS * SERVICES {
                    complete = Some(begin.elapsed());
                }
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    let complete = complete.unwrap_or_default().as_secs_f64();
    Ok(vec![
        (
            format!("{AGENTS} client agents start at once with {SERVICES} services each: the catalog is complete"),
            format!("after {complete:.1} s"),
            String::new(),
        ),
        (
            format!("meanwhile {SESSIONS} sessions are renewed each second"),
            format!("{renewed} renewals, {failed} failed, the slowest took {} ms", slowest.as_millis()),
            "none fails".to_owned(),
        ),
    ])
}
