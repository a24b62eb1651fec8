//! The agent's log: writes `tracing` events in Consul's format to the terminal, to a file, to syslog, and to
//! clients of `/v1/agent/monitor`.
//!
//! Each destination has its own level. An event that no destination wants costs nothing, because its call site is
//! disabled.
//!
//! Invariants: a line goes to a destination whole, in the order of the events. Each destination has its own queue: a
//! slow one loses lines (which are counted), and delays neither the agent nor the others.
//! Not here: fields of spans (call sites say what a line needs); HTTP (`api`).

pub mod file;
mod line;
mod module;
mod outlet;
mod syslog;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::mpsc;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use file::LogFile;
use line::Line;
pub use line::timestamp;
use outlet::Outlet;
use syslog::{Facility, Syslog};

/// Maximum number of lines queued per watcher, as in Consul.
pub const WAITING_LINES: usize = 512;
/// How long an exit or a panic waits for slow destinations.
const FLUSH_WAIT: Duration = Duration::from_secs(5);

/// The level of a line, or the lowest level that a destination wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
}

/// The names an operator may use, and what they mean.
const LEVEL_NAMES: [(&str, Level); 6] = [
    ("TRACE", Level::Trace),
    ("DEBUG", Level::Debug),
    ("INFO", Level::Info),
    ("WARN", Level::Warn),
    // Compat: the older name.
    ("ERR", Level::Error),
    ("ERROR", Level::Error),
];

/// Parses a level name, ignoring case; `None` if it is unknown.
#[must_use]
pub fn level_of(name: &str) -> Option<Level> {
    LEVEL_NAMES.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, level)| level)
}

impl Level {
    fn of(level: tracing::Level) -> Level {
        match level {
            tracing::Level::TRACE => Level::Trace,
            tracing::Level::DEBUG => Level::Debug,
            tracing::Level::INFO => Level::Info,
            tracing::Level::WARN => Level::Warn,
            tracing::Level::ERROR => Level::Error,
        }
    }

    fn from_number(number: u8) -> Level {
        match number {
            0 => Level::Trace,
            1 => Level::Debug,
            2 => Level::Info,
            3 => Level::Warn,
            _ => Level::Error,
        }
    }

    fn filter(self) -> LevelFilter {
        match self {
            Level::Trace => LevelFilter::TRACE,
            Level::Debug => LevelFilter::DEBUG,
            Level::Info => LevelFilter::INFO,
            Level::Warn => LevelFilter::WARN,
            Level::Error => LevelFilter::ERROR,
        }
    }
}

/// A file that the log is also written to.
#[derive(Debug, Clone)]
pub struct FileConfig {
    /// A file, or a directory ending in a slash, in which the file is `consul.log`. The directory must exist.
    pub path: PathBuf,
    /// Zero means one day.
    pub rotate_after: Duration,
    /// Zero for no limit.
    pub rotate_bytes: u64,
    /// How many rotated files stay: 0 for all, negative for none.
    pub keep: i64,
    /// The permissions of new files.
    pub mode: u32,
}

/// The configuration of the log.
#[derive(Debug, Clone)]
pub struct Config {
    pub level: Level,
    /// Lines of JSON instead of text.
    pub json: bool,
    pub file: Option<FileConfig>,
    /// The syslog facility, if lines are also sent to syslog.
    pub syslog: Option<String>,
    /// Whether the terminal's lines wait until [`Logbook::release`], so that they come after the banner.
    pub held: bool,
    /// The standard output stays free for other output.
    pub uses_stderr: bool,
}

impl Default for Config {
    fn default() -> Self {
        Config { level: Level::Info, json: false, file: None, syslog: None, held: false, uses_stderr: false }
    }
}

/// The log of this process.
pub struct Logbook {
    json: bool,
    /// The level of the terminal and the file, as a number.
    level: AtomicU8,
    /// The lowest level that any destination wants; lower events are disabled at their call sites.
    lowest: AtomicU8,
    terminal: Outlet,
    file: Option<Outlet>,
    syslog: Option<(Facility, Outlet)>,
    watchers: RwLock<Vec<Watcher>>,
    next_watcher: AtomicU64,
}

impl fmt::Debug for Logbook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logbook").field("level", &self.level()).field("json", &self.json).finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct Watcher {
    number: u64,
    level: Level,
    json: bool,
    lines: mpsc::Sender<Bytes>,
    dropped: Arc<AtomicU64>,
}

impl Logbook {
    /// A log without a source of events: see [`Logbook::layer`]. Fails when the file cannot be opened.
    pub fn new(config: Config, mut terminal: Box<dyn Write + Send>) -> io::Result<Arc<Logbook>> {
        let notice = move |count| Line::of_dropped(count, SystemTime::now()).to_format(config.json);
        let file = config.file.map(|file| file_outlet(file, notice)).transpose()?;
        let syslog = config.syslog.as_deref().map(syslog_outlet).transpose()?;
        let write = move |line: &[u8]| terminal.write_all(line).and_then(|()| terminal.flush());
        let terminal = Outlet::start(if config.uses_stderr { "stderr" } else { "stdout" }, write, notice)?;
        if config.held {
            terminal.hold();
        }
        Ok(Arc::new(Logbook {
            json: config.json,
            level: AtomicU8::new(config.level as u8),
            lowest: AtomicU8::new(config.level as u8),
            terminal,
            file,
            syslog,
            watchers: RwLock::default(),
            next_watcher: AtomicU64::new(0),
        }))
    }

    /// Installs a log to the standard output as the log of this process. If one was installed before, that one stays in
    /// use. Call [`Logbook::flush`] before the process exits.
    #[expect(clippy::disallowed_methods, reason = "only the outlet's thread writes")]
    pub fn install(config: Config) -> io::Result<Arc<Logbook>> {
        let terminal: Box<dyn Write + Send> =
            if config.uses_stderr { Box::new(io::stderr()) } else { Box::new(io::stdout()) };
        let logbook = Logbook::new(config, terminal)?;
        Arc::clone(&logbook).report_panics()?;
        let subscriber = tracing_subscriber::registry().with(logbook.layer());
        if tracing::subscriber::set_global_default(subscriber).is_err() {
            tracing::warn!("another log is already installed");
        }
        Ok(logbook)
    }

    /// Replaces the standard report of a panic, which would overtake the queued lines, and wait for a blocked `stderr`.
    #[expect(clippy::disallowed_methods, reason = "only the outlet's thread writes")]
    fn report_panics(self: Arc<Self>) -> io::Result<()> {
        let notice = |count| Bytes::from(format!("{count} reports of panics were dropped\n"));
        let errors = Outlet::start("stderr", |report| io::stderr().write_all(report), notice)?;
        std::panic::set_hook(Box::new(move |panic| {
            let mut report = format!("\nthread '{}' {panic}\n", std::thread::current().name().unwrap_or("<unnamed>"));
            let backtrace = Backtrace::capture();
            if backtrace.status() == BacktraceStatus::Captured {
                report += &format!("stack backtrace:\n{backtrace}");
            }
            self.flush();
            errors.push(report.into());
            errors.flush(Instant::now() + FLUSH_WAIT);
        }));
        Ok(())
    }

    /// The layer that passes the events of a `tracing` subscriber to this log.
    #[must_use]
    pub fn layer(self: &Arc<Self>) -> LogLayer {
        LogLayer { logbook: Arc::clone(self) }
    }

    #[must_use]
    pub fn level(&self) -> Level {
        Level::from_number(self.level.load(Ordering::Relaxed))
    }

    /// Changes the level of the terminal and the file.
    pub fn set_level(&self, level: Level) {
        self.level.store(level as u8, Ordering::Relaxed);
        self.tell_call_sites();
    }

    /// Writes the banner to the terminal, and then the held lines.
    pub fn release(&self, banner: String) {
        self.terminal.release(banner.into());
    }

    /// Blocks until the queued lines are written, for a few seconds at most. Returns whether the terminal has them all.
    pub fn flush(&self) -> bool {
        let deadline = Instant::now() + FLUSH_WAIT;
        for outlet in self.file.iter().chain(self.syslog.iter().map(|(_, outlet)| outlet)) {
            outlet.flush(deadline);
        }
        self.terminal.flush(deadline)
    }

    /// The destinations that take no lines now.
    pub fn blocked(&self) -> Vec<&'static str> {
        let others = self.file.iter().chain(self.syslog.iter().map(|(_, outlet)| outlet));
        others.chain([&self.terminal]).filter_map(Outlet::name_if_blocked).collect()
    }

    /// Subscribes to future lines with the given level and format.
    #[must_use]
    pub fn subscribe(self: &Arc<Self>, level: Level, json: bool) -> Subscription {
        let (sender, lines) = mpsc::channel(WAITING_LINES);
        let number = self.next_watcher.fetch_add(1, Ordering::Relaxed);
        let dropped = Arc::new(AtomicU64::new(0));
        let watcher = Watcher { number, level, json, lines: sender, dropped: Arc::clone(&dropped) };
        self.watchers.write().push(watcher);
        self.tell_call_sites();
        Subscription { number, lines, dropped, logbook: Arc::downgrade(self) }
    }

    fn tell_call_sites(&self) {
        {
            // Computed and stored under the lock, so that the last change is the one that stays.
            let watchers = self.watchers.write();
            let lowest = watchers.iter().map(|watcher| watcher.level).fold(self.level(), Level::min);
            self.lowest.store(lowest as u8, Ordering::Relaxed);
        }
        tracing::callsite::rebuild_interest_cache();
    }

    fn wants(&self, metadata: &Metadata<'_>) -> bool {
        let level = Level::of(*metadata.level());
        level >= Level::from_number(self.lowest.load(Ordering::Relaxed)) && level >= module::floor(metadata.target())
    }

    fn write(&self, line: &Line) {
        // Each format is rendered once, and only if a destination wants it.
        let (mut text, mut json) = (None, None);
        let mut form = |as_json: bool| -> Bytes {
            let kept = if as_json { &mut json } else { &mut text };
            kept.get_or_insert_with(|| line.to_format(as_json)).clone()
        };
        if line.level >= self.level() {
            self.terminal.push(form(self.json));
            if let Some(file) = &self.file {
                file.push(form(self.json));
            }
            if let Some((facility, syslog)) = &self.syslog {
                syslog.push(facility.packet(line));
            }
        }
        for watcher in &*self.watchers.read() {
            if line.level >= watcher.level && watcher.lines.try_send(form(watcher.json)).is_err() {
                watcher.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

fn file_outlet(config: FileConfig, notice: impl Fn(u64) -> Bytes + Send + 'static) -> io::Result<Outlet> {
    let (mut file, mut has_warned) = (LogFile::open(config)?, false);
    let write = move |line: &[u8]| {
        // A file that cannot be rotated is still written to, so no line is lost.
        match file.rotate_if_due(SystemTime::now()) {
            Ok(has_rotated) => has_warned &= !has_rotated,
            // Writing the warning may start another rotation. A warning for each failure could repeat forever.
            Err(_) if has_warned => {}
            Err(error) => {
                has_warned = true;
                tracing::warn!(target: "agent", error = go::reason(&error), "cannot rotate the log file, or remove an old one");
            }
        }
        file.append(line)
    };
    Outlet::start("file", write, notice)
}

fn syslog_outlet(facility: &str) -> io::Result<(Facility, Outlet)> {
    let (facility, mut syslog) = (Facility::named(facility)?, Syslog::new());
    let notice = move |count| facility.packet(&Line::of_dropped(count, SystemTime::now()));
    Ok((facility, Outlet::start("syslog", move |packet| syslog.send(packet), notice)?))
}

/// The lines for one watcher. Dropping it ends the subscription.
#[derive(Debug)]
pub struct Subscription {
    number: u64,
    lines: mpsc::Receiver<Bytes>,
    dropped: Arc<AtomicU64>,
    logbook: Weak<Logbook>,
}

impl Subscription {
    /// The next line with its line end. `None` when the log is gone.
    pub async fn next(&mut self) -> Option<Bytes> {
        self.lines.recv().await
    }

    /// The next line, if one is queued.
    pub fn try_next(&mut self) -> Option<Bytes> {
        self.lines.try_recv().ok()
    }

    /// How many lines were lost because too many were waiting.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let Some(logbook) = self.logbook.upgrade() else { return };
        logbook.watchers.write().retain(|watcher| watcher.number != self.number);
        logbook.tell_call_sites();
        if self.dropped() > 0 {
            tracing::warn!(target: "agent", dropped_count = self.dropped(), "Dropped logs during monitor request");
        }
    }
}

/// The part of a [`Logbook`] that `tracing` calls.
#[derive(Debug)]
pub struct LogLayer {
    logbook: Arc<Logbook>,
}

impl<S: Subscriber> Layer<S> for LogLayer {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.logbook.wants(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _context: Context<'_, S>) -> bool {
        self.logbook.wants(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(Level::from_number(self.logbook.lowest.load(Ordering::Relaxed)).filter())
    }

    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        self.logbook.write(&Line::of(event, SystemTime::now()));
    }
}

#[cfg(test)]
mod tests;
