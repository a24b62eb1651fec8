//! Agents without servers that tell each other about their checks, while a tenth of the instances flap.
//!
//! Each agent has one instance. It looks up the service that all agents use, and a few others.
//!
//! Not here: gossip, which runs beside this and shares no queue with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use answers::outage::exchange::Exchange;
use answers::outage::report::{Health, Report, Said};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use state::catalog::NodeService;

const INSTANCES_PER_SERVICE: usize = 10;
const OTHER_SERVICES: usize = 4;
/// An agent polls this often, and a packet arrives at the next poll.
const TICK: Duration = Duration::from_millis(50);
const FLAP_TICKS: u64 = 200;
/// The times in ticks: agents notice the outage until the first, and the figures count from the second to the third.
/// Then nothing flaps until the last.
const TIMES: [u64; 4] = [100, 400, 1600, 2000];
/// IP, UDP, and the framing and encryption of gossip.
const PACKET_OVERHEAD: usize = 28 + 36;

#[derive(Debug, Default)]
pub struct Figures {
    pub mean_bytes_per_second: usize,
    pub most_bytes_per_second: usize,
    /// The most packets that an agent has sent within one second.
    pub most_packets: usize,
    /// The median, the 99th percentile and the maximum of the time until an asker knows of a change.
    pub delays: [Duration; 3],
    pub changes_learned: usize,
    /// The askers that have a wrong report at the end.
    pub wrong: usize,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Figures { mean_bytes_per_second, most_bytes_per_second, most_packets, changes_learned, wrong, .. } = self;
        let [median, p99, longest] = self.delays;
        write!(
            f,
            "an agent sends {mean_bytes_per_second} bytes/s, the busiest {most_bytes_per_second} and up to {most_packets} \
             packets/s; {changes_learned} changes were learned after {median:?} (p99 {p99:?}, at most {longest:?}); \
             {wrong} reports are wrong at the end"
        )
    }
}

struct Agent {
    exchange: Exchange,
    hosts: BTreeSet<String>,
    starts_at: u64,
    /// When its instance flaps within each period, if it does.
    flaps_at: Option<u64>,
    health: Health,
    changed_at: u64,
    known: BTreeMap<usize, Said>,
    bytes: usize,
    packets_this_second: usize,
}

fn name(agent: usize) -> String {
    format!("ip-10-20-{agent:08}.internal")
}

fn number(name: &str) -> usize {
    name["ip-10-20-".len()..][..8].parse().expect("it was made by `name`")
}

fn new_agent(at: usize, agents: usize, rng: &mut StdRng) -> Agent {
    let others: Vec<usize> = (0..OTHER_SERVICES).map(|_| rng.random_range(0..agents / INSTANCES_PER_SERVICE)).collect();
    let instances = |service| service * INSTANCES_PER_SERVICE..(service + 1) * INSTANCES_PER_SERVICE;
    let mut exchange = Exchange::new(&name(at));
    exchange.set_report(Duration::ZERO, report(Health::Passing));
    Agent {
        exchange,
        hosts: [0].into_iter().chain(others).flat_map(instances).filter(|host| *host != at).map(name).collect(),
        starts_at: rng.random_range(0..TIMES[0]),
        flaps_at: at.is_multiple_of(INSTANCES_PER_SERVICE).then(|| rng.random_range(0..FLAP_TICKS)),
        health: Health::Passing,
        changed_at: 0,
        known: BTreeMap::new(),
        bytes: 0,
        packets_this_second: 0,
    }
}

fn report(health: Health) -> Report {
    Report::new(Health::Passing, [(&NodeService::default(), health)])
}

fn time(tick: u64) -> Duration {
    TICK * u32::try_from(tick).expect("a run is short")
}

/// `loss` is the share of packets that are lost.
#[must_use]
pub fn run(seed: u64, agents: usize, loss: f64) -> Figures {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut all: Vec<Agent> = (0..agents).map(|at| new_agent(at, agents, &mut rng)).collect();
    let (mut figures, mut delays, mut under_way) =
        (Figures::default(), Vec::new(), Vec::<(usize, bytes::Bytes)>::new());
    for tick in 0..TIMES[3] {
        let (now, is_counted) = (time(tick), (TIMES[1]..TIMES[2]).contains(&tick));
        for (to, packet) in std::mem::take(&mut under_way) {
            let Some((from, report)) = all[to].exchange.receive(now, &packet) else { continue };
            let (from, said) = (number(&from), report.about(&NodeService::default()));
            if all[to].known.insert(from, said).is_some_and(|before| before != said) && is_counted {
                delays.push(time(tick - all[from].changed_at));
            }
        }
        for agent in &mut all {
            agent.step(tick);
            for (to, packet) in agent.exchange.poll(now) {
                agent.bytes += if is_counted { packet.len() + PACKET_OVERHEAD } else { 0 };
                agent.packets_this_second += 1;
                under_way.extend((!rng.random_bool(loss)).then(|| (number(&to), packet)));
            }
            figures.most_packets = figures.most_packets.max(agent.packets_this_second);
        }
    }
    delays.sort_unstable();
    let seconds = usize::try_from(time(TIMES[2] - TIMES[1]).as_secs()).expect("a run is short");
    let is_wrong = |agent: &Agent, host: usize| agent.known.get(&host) != Some(&Said::Health(all[host].health));
    Figures {
        mean_bytes_per_second: all.iter().map(|agent| agent.bytes).sum::<usize>() / agents / seconds,
        most_bytes_per_second: all.iter().map(|agent| agent.bytes).max().unwrap_or(0) / seconds,
        delays: [50, 99, 100]
            .map(|part| delays.get(delays.len().saturating_sub(1) * part / 100).copied().unwrap_or_default()),
        changes_learned: delays.len(),
        wrong: all.iter().map(|agent| agent.hosts.iter().filter(|host| is_wrong(agent, number(host))).count()).sum(),
        ..figures
    }
}

impl Agent {
    fn step(&mut self, tick: u64) {
        if time(tick).subsec_nanos() == 0 {
            self.packets_this_second = 0;
        }
        if tick == self.starts_at {
            self.exchange.set_hosts(time(tick), &self.hosts);
        }
        if tick < TIMES[2] && self.flaps_at == Some(tick % FLAP_TICKS) {
            self.health = if self.health == Health::Passing { Health::Critical } else { Health::Passing };
            self.changed_at = tick;
            self.exchange.set_report(time(tick), report(self.health));
        }
    }
}
