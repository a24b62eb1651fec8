//! Records the agent's metrics in intervals, as Consul does, and returns them as a summary or as Prometheus
//! text.
//!
//! [`Telemetry`] is a recorder for the `metrics` crate. Call sites use `counter!("consul.raft.apply")`,
//! `histogram!("consul.api.http", "method" => ..)` in milliseconds, `gauge!("consul.server.isLeader")`; the summary of
//! the last complete interval of ten seconds is what `/v1/agent/metrics` returns, and the same series are written as
//! Prometheus text.
//!
//! Invariants: recording reads no clock and takes no lock that is held longer than a few additions; intervals start at
//! multiples of ten seconds; the number of series, intervals and waiting stream items is bounded.
//! Not here: HTTP (`api`), and the gauges that read the agent (`agent::features::telemetry`).

mod aggregate;
mod declared;
mod gauges;
mod host;
mod name;
mod prometheus;
mod push;
mod series;
mod summary;

pub use gauges::record_runtime;
pub use host::HostMeter;
pub use name::Filter;
pub use push::Receivers;
pub use series::MAX_SERIES;
pub use summary::{GaugeValue, MetricsSummary, PointValue, SampledValue};

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use parking_lot::{Mutex, RwLock};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use wire::time::GoTime;

use aggregate::Aggregate;
use name::{Kind, Name, Naming};
use series::{Series, Table};

/// Seconds in an interval.
const INTERVAL: u64 = 10;
/// How many intervals wait for a slow reader of the stream: one minute.
const STREAM_BACKLOG: usize = 6;
/// Half of the ten-second window for Prometheus quantiles.
const HALF_WINDOW: u64 = 5;
/// How often the runtime gauges are set and intervals are checked for their end: at every whole second.
const TICK: Duration = Duration::from_secs(1);
/// A series that was not used for this many seconds is dropped, once it has also left the Prometheus text.
const ABANDONED_AFTER: u64 = 120;

/// The metrics settings (`telemetry` in the configuration).
#[derive(Debug, Clone)]
pub struct Config {
    /// The first part of all names.
    pub metrics_prefix: String,
    /// Included in gauge names; empty when the operator disabled it or the host has no name.
    pub hostname: String,
    pub filter: Filter,
    /// How long the Prometheus output keeps a series that is not updated; zero disables the output.
    pub prometheus_retention: Duration,
    pub receivers: Receivers,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            metrics_prefix: "consul".to_owned(),
            hostname: String::new(),
            filter: Filter::default(),
            prometheus_retention: Duration::ZERO,
            receivers: Receivers::default(),
        }
    }
}

/// The recorder and what it recorded.
#[derive(Debug)]
pub struct Telemetry {
    naming: Naming,
    /// Reloadable; read when a series is made, not when something is recorded.
    filter: RwLock<Filter>,
    prometheus_retention: u64,
    gauges: Table,
    counters: Table,
    samples: Table,
    /// Metrics that call sites described: the Prometheus text shows them even before their first value.
    described: Mutex<BTreeMap<(Kind, String), String>>,
    /// Locked, so that an interval cannot end while the last one is read.
    intervals: Mutex<Intervals>,
    finished: broadcast::Sender<Arc<MetricsSummary>>,
    queues: push::Queues,
    /// Moved out when [`Telemetry::run`] starts them.
    pushers: Mutex<Vec<push::Pusher>>,
}

#[derive(Debug)]
struct Intervals {
    /// Start of the running interval, in seconds since the epoch.
    start: u64,
    half_window: u64,
    last_finished: Option<Arc<MetricsSummary>>,
}

impl Telemetry {
    /// A recorder that is not installed yet.
    #[must_use]
    pub fn new(config: Config, now: SystemTime) -> Arc<Telemetry> {
        let now = unix_seconds(now);
        let (queues, pushers) = config.receivers.open();
        Arc::new(Telemetry {
            naming: Naming { prefix: config.metrics_prefix, host: config.hostname },
            filter: RwLock::new(config.filter),
            prometheus_retention: config.prometheus_retention.as_secs_f64().ceil() as u64,
            gauges: Table::default(),
            counters: Table::default(),
            samples: Table::default(),
            described: Mutex::default(),
            intervals: Mutex::new(Intervals {
                start: now - now % INTERVAL,
                half_window: now / HALF_WINDOW,
                last_finished: None,
            }),
            finished: broadcast::channel(STREAM_BACKLOG).0,
            queues,
            pushers: Mutex::new(pushers),
        })
    }

    /// Installs a recorder for this process. If one was installed before, call sites keep using that one, and the new
    /// one records nothing.
    #[must_use]
    pub fn install(config: Config) -> Arc<Telemetry> {
        let telemetry = Telemetry::new(config, SystemTime::now());
        if metrics::set_global_recorder(Arc::clone(&telemetry)).is_err() {
            tracing::warn!("another recorder of metrics is already installed");
        }
        telemetry
    }

    /// Sets the runtime gauges, ends the intervals on time and pushes to receivers. Runs until it is dropped.
    pub async fn run(self: Arc<Self>) {
        for pusher in std::mem::take(&mut *self.pushers.lock()) {
            tokio::spawn(pusher.run());
        }
        loop {
            // Advance first, so that gauges set after a boundary belong to the new interval.
            self.advance(SystemTime::now());
            metrics::with_local_recorder(&*self, record_runtime);
            // Wake on whole seconds, so that intervals end on time.
            let into_second = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.subsec_nanos());
            tokio::time::sleep(TICK.saturating_sub(Duration::from_nanos(u64::from(into_second)))).await;
        }
    }

    /// Declares the metrics of an agent to Prometheus. Call it before they are recorded.
    pub fn declare(&self, is_server: bool) {
        if self.prometheus_retention == 0 {
            return;
        }
        for (kind, name, help) in declared::AGENT.iter().chain(if is_server { declared::SERVER } else { &[] }) {
            self.describe(*kind, &KeyName::from_const_str(name), &SharedString::const_str(help));
        }
    }

    /// Whether the filter lets a counter or timer through.
    #[must_use]
    pub fn allows(&self, name: &str) -> bool {
        self.filter.read().allows(&self.naming.text(Kind::Sample, name))
    }

    /// Replaces the filter, also for the series that exist.
    pub fn set_filter(&self, filter: Filter) {
        // Set the filter first, then update the existing series: one that is created meanwhile either reads the new
        // filter or is found below.
        *self.filter.write() = filter.clone();
        for table in [&self.gauges, &self.counters, &self.samples] {
            for series in table.all() {
                series.keep(filter.allows(&series.name().text));
            }
        }
    }

    /// Ends the current interval if it has elapsed.
    pub fn advance(&self, now: SystemTime) {
        let now = unix_seconds(now);
        let mut intervals = self.intervals.lock();
        self.advance_locked(&mut intervals, now);
    }

    fn advance_locked(&self, intervals: &mut Intervals, now: u64) {
        if now / HALF_WINDOW != intervals.half_window {
            intervals.half_window = now / HALF_WINDOW;
            for series in self.samples.all() {
                if let Series::Sampled(sampled) = series {
                    sampled.turn_window();
                }
            }
        }
        let start = now - now % INTERVAL;
        // A clock that is set back also ends an interval.
        if start == intervals.start {
            return;
        }
        let summary = Arc::new(self.summarize(intervals.start, |gauge| gauge.drain(now), |sampled| sampled.drain(now)));
        intervals.start = start;
        intervals.last_finished = Some(Arc::clone(&summary));
        // Fails if there are no receivers, which is fine.
        let _ = self.finished.send(summary);
        let unused_since = now.saturating_sub(ABANDONED_AFTER.max(self.prometheus_retention));
        for table in [&self.gauges, &self.counters, &self.samples] {
            table.drop_abandoned(unused_since);
        }
    }

    /// The last complete interval, or the running one when none is complete.
    #[must_use]
    pub fn snapshot(&self) -> Arc<MetricsSummary> {
        self.snapshot_at(SystemTime::now())
    }

    #[must_use]
    pub fn snapshot_at(&self, now: SystemTime) -> Arc<MetricsSummary> {
        let mut intervals = self.intervals.lock();
        self.advance_locked(&mut intervals, unix_seconds(now));
        match &intervals.last_finished {
            Some(finished) => Arc::clone(finished),
            None => Arc::new(self.summarize(
                intervals.start,
                |gauge| gauge.is_set().then(|| gauge.value()),
                series::Sampled::peek,
            )),
        }
    }

    /// The Prometheus text, `None` when it is turned off.
    #[must_use]
    pub fn prometheus(&self) -> Option<String> {
        self.prometheus_at(SystemTime::now())
    }

    #[must_use]
    pub fn prometheus_at(&self, now: SystemTime) -> Option<String> {
        if self.prometheus_retention == 0 {
            return None;
        }
        let now = unix_seconds(now);
        let mut text = prometheus::Text::default();
        let filter = self.filter.read().clone();
        for ((kind, name), help) in &*self.described.lock() {
            let name = self.naming.text(*kind, name);
            if filter.allows(&name) {
                text.describe(*kind, &name, help);
            }
        }
        let is_shown = |name: &Name, touched: u64| {
            let is_recent = touched.saturating_add(self.prometheus_retention) >= now;
            touched != 0 && (is_recent || (name.is_permanent && filter.allows(&name.text)))
        };
        for table in [&self.gauges, &self.counters, &self.samples] {
            for series in table.all() {
                match series {
                    Series::Gauge(gauge) if is_shown(&gauge.name, gauge.touched(now)) => {
                        text.gauge(&gauge.name, gauge.value())
                    }
                    Series::Gauge(_) => {}
                    Series::Sampled(sampled) => {
                        let totals = sampled.totals(now);
                        if is_shown(&sampled.name, totals.touched) {
                            text.sampled(sampled.kind, &sampled.name, &totals);
                        } else if totals.touched != 0 {
                            sampled.forget_totals();
                        }
                    }
                }
            }
        }
        prometheus::add_process(&mut text);
        Some(text.finish())
    }

    /// Subscribes to completed intervals.
    #[must_use]
    pub fn interval_stream(&self) -> IntervalStream {
        IntervalStream { receiver: self.finished.subscribe() }
    }

    /// How many times something could not be recorded because there were too many series.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.gauges.refused() + self.counters.refused() + self.samples.refused()
    }

    fn summarize(
        &self,
        start: u64,
        gauge_value: impl Fn(&series::Gauge) -> Option<f32>,
        collected: impl Fn(&series::Sampled) -> Aggregate,
    ) -> MetricsSummary {
        let mut gauges = BTreeMap::new();
        for series in self.gauges.all() {
            let Series::Gauge(gauge) = series else { continue };
            if let Some(value) = gauge_value(&gauge) {
                let Name { text, sort_key, labels, .. } = gauge.name.clone();
                gauges.insert(sort_key, GaugeValue { name: text, value, labels });
            }
        }
        let sampled = |table: &Table| {
            let mut found = BTreeMap::new();
            for series in table.all() {
                let Series::Sampled(sampled) = series else { continue };
                let values = collected(&sampled);
                if values.count > 0 {
                    let name = sampled.name.clone();
                    found.insert(name.sort_key.clone(), sampled_value(name, &values));
                }
            }
            found.into_values().collect()
        };
        MetricsSummary {
            timestamp: timestamp(start),
            gauges: gauges.into_values().collect(),
            points: Vec::new(),
            counters: sampled(&self.counters),
            samples: sampled(&self.samples),
        }
    }

    fn series(&self, kind: Kind, key: &Key) -> Option<Series> {
        let table = match kind {
            Kind::Gauge => &self.gauges,
            Kind::Counter => &self.counters,
            Kind::Sample => &self.samples,
        };
        table.get_or_insert(key, |key| {
            let mut name = self.naming.name(kind, key);
            name.is_permanent = (kind == Kind::Gauge || name.labels.is_empty())
                && self.described.lock().contains_key(&(kind, key.name().to_owned()));
            let kept = self.filter.read().allows(&name.text);
            let hostless = self.naming.text(Kind::Counter, key.name());
            let outlets = self.queues.outlets(kind, &name.text, &hostless, key);
            Series::new(kind, name, kept, self.prometheus_retention > 0, outlets)
        })
    }

    fn describe(&self, kind: Kind, name: &KeyName, help: &SharedString) {
        let mut described = self.described.lock();
        if described.len() < MAX_SERIES {
            described.insert((kind, name.as_str().to_owned()), help.to_string());
        }
    }
}

fn sampled_value(name: Name, values: &Aggregate) -> SampledValue {
    SampledValue {
        name: name.text,
        count: values.count,
        rate: values.sum / INTERVAL as f64,
        sum: values.sum,
        min: values.min,
        max: values.max,
        mean: values.mean(),
        stddev: values.stddev(),
        labels: name.labels,
    }
}

/// As Go prints a time in UTC without a fraction: `2006-01-02 15:04:05 +0000 UTC`.
fn timestamp(unix_seconds: u64) -> String {
    let rfc3339 = GoTime::from_unix(i64::try_from(unix_seconds).unwrap_or(i64::MAX), 0).to_string();
    format!("{} +0000 UTC", rfc3339.trim_end_matches('Z').replace('T', " "))
}

fn unix_seconds(now: SystemTime) -> u64 {
    now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Finished intervals, one after the other.
#[derive(Debug)]
pub struct IntervalStream {
    receiver: broadcast::Receiver<Arc<MetricsSummary>>,
}

impl IntervalStream {
    /// Waits for the next interval to end. A reader that is more than a minute late misses the oldest ones. `None` when
    /// the recorder is gone.
    pub async fn next(&mut self) -> Option<Arc<MetricsSummary>> {
        loop {
            match self.receiver.recv().await {
                Ok(summary) => return Some(summary),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

impl Recorder for Telemetry {
    fn describe_counter(&self, name: KeyName, _unit: Option<Unit>, description: SharedString) {
        self.describe(Kind::Counter, &name, &description);
    }

    fn describe_gauge(&self, name: KeyName, _unit: Option<Unit>, description: SharedString) {
        self.describe(Kind::Gauge, &name, &description);
    }

    fn describe_histogram(&self, name: KeyName, _unit: Option<Unit>, description: SharedString) {
        self.describe(Kind::Sample, &name, &description);
    }

    fn register_counter(&self, key: &Key, _metadata: &Metadata<'_>) -> Counter {
        match self.series(Kind::Counter, key) {
            Some(Series::Sampled(sampled)) => Counter::from_arc(sampled),
            _ => Counter::noop(),
        }
    }

    fn register_gauge(&self, key: &Key, _metadata: &Metadata<'_>) -> Gauge {
        match self.series(Kind::Gauge, key) {
            Some(Series::Gauge(gauge)) => Gauge::from_arc(gauge),
            _ => Gauge::noop(),
        }
    }

    fn register_histogram(&self, key: &Key, _metadata: &Metadata<'_>) -> Histogram {
        match self.series(Kind::Sample, key) {
            Some(Series::Sampled(sampled)) => Histogram::from_arc(sampled),
            _ => Histogram::noop(),
        }
    }
}

#[cfg(test)]
mod tests;
