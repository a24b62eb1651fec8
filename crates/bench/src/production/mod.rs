//! `bench production [<peer>] [<scenario>...]`: applications talk to a client agent, in front of three servers with
//! ACLs and TLS. The peer is another binary, such as Consul. It runs the same scenarios, for comparison.
//!
//! Except in the scenarios of `ONLY_OURS`, only commands, settings and routes that Consul has too are used.

mod checks;
mod deployment;
mod external;
mod flap;
pub(crate) mod limit;
mod proxies;
mod proxyless;
pub(crate) mod registrations;
mod requests;
mod rollout;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use crate::row::{HEADING, Row};
use crate::subject::binary;
use crate::watchers;

const SCENARIOS: [&str; 12] = [
    "requests",
    "limit",
    "tenfold",
    "rollout",
    "flap",
    "checks",
    "hanging",
    "death",
    "proxies",
    "watchers",
    "external",
    "proxyless",
];
/// The peer does not run these.
const ONLY_OURS: [&str; 3] = ["limit", "external", "proxyless"];

/// One result of one binary.
struct Figure {
    name: String,
    unit: &'static str,
    value: f64,
    /// For the ratio to the peer.
    goal: &'static str,
}

impl Figure {
    fn new(name: impl Into<String>, unit: &'static str, value: f64, goal: &'static str) -> Self {
        Figure { name: name.into(), unit, value, goal }
    }
}

pub(crate) async fn run(arguments: &[String]) -> Result<()> {
    let (named, peers): (Vec<&str>, Vec<&str>) =
        arguments.iter().map(String::as_str).partition(|word| SCENARIOS.contains(word));
    ensure!(peers.len() <= 1, "usage: bench production [<peer binary>] [{}]...", SCENARIOS.join(" | "));
    let peer = peers.first().map(|peer| Path::new(peer).canonicalize().context(peer.to_string())).transpose()?;
    let ours = binary()?.canonicalize()?;
    println!("{}", HEADING.replace("limit", "peer"));
    for scenario in SCENARIOS.into_iter().filter(|scenario| named.is_empty() || named.contains(scenario)) {
        let figures = measure(scenario, &ours).await?;
        let theirs = if let Some(peer) = peer.as_ref().filter(|_| !ONLY_OURS.contains(&scenario)) {
            measure(scenario, peer).await?
        } else {
            Vec::new()
        };
        for (at, Figure { name, unit, value, goal }) in figures.into_iter().enumerate() {
            let row = match theirs.get(at) {
                Some(peer) => Row::ratio(name, unit, value, peer.value, goal),
                None => Row::plain(name, unit, value),
            };
            println!("{row}");
        }
    }
    Ok(())
}

async fn measure(scenario: &str, binary: &Path) -> Result<Vec<Figure>> {
    match scenario {
        "requests" => requests::cost(binary).await,
        "limit" => limit::run().await,
        "tenfold" => requests::growth(binary).await,
        "rollout" => rollout::run(binary).await,
        "flap" => flap::run(binary).await,
        "checks" => checks::cost(binary).await,
        "hanging" => checks::beside_hanging(binary).await,
        "proxies" => proxies::run(binary).await,
        "external" => external::run(binary).await,
        "proxyless" => proxyless::run(binary).await,
        "death" => checks::death(binary).await,
        _ => {
            let name = "one server: until 5,000 watchers of a key have its new value, p99";
            Ok(vec![Figure::new(name, "ms", watchers::measure(binary).await?.delivery_ms, "≤ 0.33")])
        }
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
