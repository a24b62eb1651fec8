//! The `consul.host.*` gauges (`telemetry.enable_host_metrics`).
//!
//! Invariants: a value that cannot be read is left out, never shown as zero.

use std::collections::BTreeMap;

use metrics::gauge;
use platform::host::{Disk, Machine};

/// The times of a CPU, in clock ticks: user, nice, system, idle, iowait, irq, softirq, steal.
type Ticks = [u64; 8];

/// Reports the load of this machine.
#[derive(Debug)]
pub struct HostMeter {
    /// Empty if the agent has none.
    data_dir: String,
    /// The previous reading of each CPU.
    cpus: BTreeMap<String, Ticks>,
}

impl HostMeter {
    #[must_use]
    pub fn new(data_dir: String) -> Self {
        HostMeter { data_dir, cpus: BTreeMap::new() }
    }

    /// Sets the gauges. This reads files: call it where blocking is allowed.
    #[expect(clippy::disallowed_methods, reason = "its caller uses a lane")]
    pub fn report(&mut self) {
        let machine = Machine::this();
        if let Ok(memory) = machine.memory() {
            gauge!("consul.host.memory.total").set(memory.total as f64);
            gauge!("consul.host.memory.available").set(memory.available as f64);
            gauge!("consul.host.memory.free").set(memory.free as f64);
            gauge!("consul.host.memory.used").set(memory.used as f64);
            gauge!("consul.host.memory.used_percent").set(memory.used_percent);
            gauge!("consul.host.uptime").set(machine.uptime().floor());
        }
        if let Ok(disk) = Disk::of(&self.data_dir) {
            let labels = [("path", disk.path)];
            gauge!("consul.host.disk.size", &labels).set(disk.total as f64);
            gauge!("consul.host.disk.used", &labels).set(disk.used as f64);
            gauge!("consul.host.disk.available", &labels).set(disk.free as f64);
            gauge!("consul.host.disk.used_percent", &labels).set(disk.used_percent);
            gauge!("consul.host.disk.inodes_percent", &labels).set(disk.inodes_used_percent);
        }
        for (cpu, ticks) in machine.cpu_times().lines().filter_map(parse_cpu) {
            let before = self.cpus.insert(cpu.to_owned(), ticks).unwrap_or_default();
            for (name, percent) in percentages(before, ticks).into_iter().flatten() {
                gauge!(format!("consul.host.cpu.{name}"), "cpu" => cpu.to_owned()).set(percent);
            }
        }
    }
}

fn parse_cpu(line: &str) -> Option<(&str, Ticks)> {
    let mut words = line.split_whitespace();
    // The line without a number is the sum of all CPUs.
    let name = words.next().filter(|name| name.starts_with("cpu") && *name != "cpu")?;
    let ticks: Vec<u64> = words.map_while(|word| word.parse().ok()).collect();
    Some((name, *ticks.first_chunk()?))
}

/// How the time between two readings was spent; `None` if none has passed.
fn percentages(before: Ticks, after: Ticks) -> Option<[(&'static str, f64); 5]> {
    let spent: Ticks = std::array::from_fn(|at| after[at].saturating_sub(before[at]));
    let all: u64 = spent.iter().sum();
    let [user, _, system, idle, iowait, ..] = spent;
    let parts = [("total", all - idle), ("user", user), ("system", system), ("idle", idle), ("iowait", iowait)];
    (all > 0).then(|| parts.map(|(name, ticks)| (name, ticks as f64 * 100.0 / all as f64)))
}

#[cfg(test)]
mod tests {
    use super::{parse_cpu, percentages};

    #[test]
    fn load_is_the_difference_of_two_readings() {
        let (_, before) = parse_cpu("cpu1 100 0 100 1000 0 0 0 0 0 0").unwrap();
        let (_, after) = parse_cpu("cpu1 150 10 120 1100 20 0 0 0 0 0").unwrap();
        let expected = [("total", 50.0), ("user", 25.0), ("system", 10.0), ("idle", 50.0), ("iowait", 10.0)];
        assert_eq!(percentages(before, after), Some(expected));
        assert_eq!(percentages(after, after), None);
        assert_eq!(parse_cpu("cpu  1 2 3 4 5 6 7 8"), None);
        assert_eq!(parse_cpu("cpu0 1 2"), None);
    }
}
