//! Levels, watchers and what reaches them.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tracing_subscriber::layer::SubscriberExt;

use super::outlet::QUEUE_BYTES_MAX;
use super::{Config, FileConfig, Level, Logbook, Subscription, WAITING_LINES, level_of};

#[derive(Clone, Default)]
struct Terminal {
    /// Holding the lock blocks the terminal.
    text: Arc<Mutex<Vec<u8>>>,
    is_full: Arc<AtomicBool>,
    logbook: OnceLock<Weak<Logbook>>,
}

impl Write for Terminal {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.text.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Terminal {
    /// What was written since the last call, without the times.
    fn lines(&self) -> Vec<String> {
        self.logbook.get().unwrap().upgrade().unwrap().flush();
        let text = String::from_utf8(std::mem::take(&mut *self.text.lock())).unwrap();
        text.lines().map(without_time).collect()
    }
}

fn without_time(line: &str) -> String {
    line.split_once(' ').unwrap().1.trim_end().to_owned()
}

fn waiting(subscription: &mut Subscription) -> Vec<String> {
    std::iter::from_fn(|| subscription.try_next()).map(|line| String::from_utf8(line.to_vec()).unwrap()).collect()
}

/// Runs a test with its own log.
fn with(config: Config, run: impl FnOnce(&Arc<Logbook>, &Terminal)) {
    let terminal = Terminal::default();
    let logbook = Logbook::new(config, Box::new(terminal.clone())).unwrap();
    terminal.logbook.set(Arc::downgrade(&logbook)).unwrap();
    let subscriber = tracing_subscriber::registry().with(logbook.layer());
    tracing::subscriber::with_default(subscriber, || run(&logbook, &terminal));
}

#[test]
fn level_names() {
    for (name, level) in [
        ("TRACE", Some(Level::Trace)),
        ("debug", Some(Level::Debug)),
        ("Info", Some(Level::Info)),
        ("WARN", Some(Level::Warn)),
        ("err", Some(Level::Error)),
        ("error", Some(Level::Error)),
        ("warning", None),
        ("", None),
    ] {
        assert_eq!(level_of(name), level, "{name}");
    }
}

#[test]
fn the_terminal_has_a_level_that_can_change() {
    with(Config::default(), |logbook, terminal| {
        let say = || {
            tracing::debug!(target: "server::turn", "quiet");
            tracing::info!(target: "server::turn", index = 7, error = "no room", "loud");
            tracing::info!(target: "h2::codec", "frames");
        };
        say();
        assert_eq!(terminal.lines(), ["[INFO]  agent.server.raft: loud: index=7 error=\"no room\""]);
        logbook.set_level(Level::Debug);
        say();
        assert_eq!(terminal.lines().len(), 2);
        logbook.set_level(Level::Error);
        say();
        assert!(terminal.lines().is_empty());
    });
}

#[test]
fn watchers_have_levels_and_forms_of_their_own() {
    with(Config { level: Level::Warn, ..Config::default() }, |logbook, terminal| {
        let mut trace = logbook.subscribe(Level::Trace, false);
        let mut info = logbook.subscribe(Level::Info, true);
        let say = || {
            tracing::trace!(target: "agent.http", "one");
            tracing::info!(target: "agent.http", ok = true, "two");
        };
        say();
        assert!(terminal.lines().is_empty());
        let lines: Vec<String> = waiting(&mut trace).iter().map(|line| without_time(line)).collect();
        assert_eq!(lines, ["[TRACE] agent.http: one", "[INFO]  agent.http: two: ok=true"]);
        let lines = waiting(&mut info);
        assert_eq!(lines.len(), 1);
        assert!(lines[0].starts_with(r#"{"@level":"info","@message":"two","@module":"agent.http","@timestamp":""#));
        assert!(lines[0].ends_with("\",\"ok\":true}\n"), "{lines:?}");

        drop(trace);
        assert_eq!(Level::from_number(logbook.lowest.load(Ordering::Relaxed)), Level::Info);
        say();
        assert_eq!(waiting(&mut info).len(), 1);
    });
}

#[test]
fn dropped_lines_of_a_slow_watcher_are_reported() {
    with(Config { level: Level::Warn, ..Config::default() }, |logbook, terminal| {
        let mut slow = logbook.subscribe(Level::Info, false);
        for number in 0..WAITING_LINES + 3 {
            tracing::info!(target: "agent", number, "line");
        }
        assert_eq!(slow.dropped(), 3);
        let lines = waiting(&mut slow);
        assert_eq!(lines.len(), WAITING_LINES);
        assert!(lines[0].ends_with(" number=0\n"));
        drop(slow);
        assert_eq!(terminal.lines(), ["[WARN]  agent: Dropped logs during monitor request: dropped_count=3"]);
    });
}

#[test]
fn held_lines_come_with_the_release() {
    with(Config { held: true, json: true, ..Config::default() }, |logbook, terminal| {
        tracing::info!(target: "agent", "early");
        assert!(terminal.lines().is_empty());
        logbook.release("the banner\n".to_owned());
        tracing::info!(target: "agent", "late");
        assert!(logbook.flush());
        let text = String::from_utf8(terminal.text.lock().clone()).unwrap();
        let order: Vec<usize> = ["banner", "early", "late"].iter().map(|word| text.find(word).unwrap()).collect();
        assert!(order.is_sorted(), "{text}");
    });
}

#[test]
fn a_blocked_terminal_drops_old_lines_and_holds_up_no_other_destination() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let file = FileConfig { path: path.clone(), rotate_after: Duration::ZERO, rotate_bytes: 0, keep: 0, mode: 0o600 };
    with(Config { file: Some(file), ..Config::default() }, |logbook, terminal| {
        let (blocked, mut watcher) = (terminal.text.lock(), logbook.subscribe(Level::Info, false));
        let (count, filler) = (40, "x".repeat(QUEUE_BYTES_MAX / 32));
        for number in 0..count {
            tracing::info!(target: "agent", number, "{filler}");
            assert!(!logbook.flush());
        }
        assert_eq!(waiting(&mut watcher).len(), count);
        assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), count);
        assert_eq!(logbook.blocked(), ["stdout"]);

        drop(blocked);
        assert!((0..3000).any(|_| {
            std::thread::sleep(Duration::from_millis(10));
            logbook.flush()
        }));
        // The first line was being written.
        let lines = terminal.lines();
        let dropped = count + 1 - lines.len();
        let notice = format!("[WARN]  agent: Dropped log lines that could not be written: dropped_count={dropped}");
        assert!(lines[0].ends_with("number=0") && lines[1] == notice);
        assert!(lines[2..].iter().zip(dropped + 1..).all(|(line, at)| line.ends_with(&format!("number={at}"))));
    });
}

#[test]
fn failed_writes_are_reported_when_writing_works_again() {
    with(Config::default(), |logbook, terminal| {
        terminal.is_full.store(true, Ordering::Relaxed);
        (0..3).for_each(|_| tracing::info!(target: "agent", "lost"));
        assert!(terminal.lines().is_empty());
        assert_eq!(logbook.blocked(), ["stdout"]);
        terminal.is_full.store(false, Ordering::Relaxed);
        (0..2).for_each(|_| tracing::info!(target: "agent", "kept"));
        let notice = "[WARN]  agent: Dropped log lines that could not be written: dropped_count=3";
        assert_eq!(terminal.lines(), [notice, "[INFO]  agent: kept", "[INFO]  agent: kept"]);
        assert!(logbook.blocked().is_empty());
    });
}

/// The test starts itself, because the log and the report of panics belong to the whole process.
#[test]
fn a_panic_is_reported_after_the_queued_lines() {
    const IS_CHILD: &str = "CURULE_TEST_PANICS";
    if std::env::var_os(IS_CHILD).is_some() {
        Logbook::install(Config::default()).unwrap();
        // The lines stay in the queue until this thread panics.
        let stdout = io::stdout().lock();
        (0..5000).for_each(|number| tracing::info!(target: "agent", number, "line"));
        drop(stdout);
        let _ = std::panic::catch_unwind(|| panic!("on purpose"));
        std::process::exit(0);
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = || file.as_file().try_clone().unwrap();
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["a_panic_is_reported_after_the_queued_lines", "--nocapture"]).env(IS_CHILD, "1");
    assert!(child.stdout(output()).stderr(output()).status().unwrap().success());
    let text = std::fs::read_to_string(file.path()).unwrap();
    let order = ["number=4999\n", "panicked at", "on purpose"].map(|part| text.find(part).expect(part));
    assert!(order.is_sorted());
}

#[test]
fn errors_and_odd_values_become_fields() {
    with(Config::default(), |_, terminal| {
        let error: Box<dyn std::error::Error> = "it broke".into();
        tracing::error!(target: "agent.server", error = error.as_ref(), list = ?["a", "b"], r#type = %1, "failed {}", 1);
        assert_eq!(
            terminal.lines(),
            [r#"[ERROR] agent.server: failed 1: error="it broke" list="[\"a\", \"b\"]" type=1"#]
        );
    });
}
