//! Runs a program for a test, and fails the test if that program ends by itself or panics.
//!
//! The program is the child of a small shell. The test holds the shell's standard input. When that closes, because the
//! test is done, has panicked or was killed, the shell kills the program. So no orphan stays behind.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Prints the program's process ID, and ends with its exit code. `$1` is the log, and the rest is the command line.
pub const SCRIPT: &str = r#"
log=$1; shift
exec 3<&0
"$@" </dev/null >>"$log" 2>&1 3<&- &
program=$!
echo "$program"
{ read -r _ <&3; kill -9 "$program"; } 2>/dev/null &
watcher=$!
wait "$program"
code=$?
kill "$watcher" 2>/dev/null
exit "$code"
"#;

/// How long a program may take to start or to end.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
const START_ATTEMPTS: u32 = 3;
const KILLED: i32 = 128 + 9;
/// The codes of SIGILL, SIGABRT, SIGBUS and SIGSEGV.
const CRASHED: [i32; 4] = [128 + 4, 128 + 6, 128 + 7, 128 + 11];
/// A client agent of Consul 1.7.3 with ACLs can run this function before it is initialized. It then panics.
const CONSUL_1_7_RACE: &str = "consul.(*Client).monitorACLMode";
const PANIC: &str = "panicked at";

/// A running program. It is killed when this is dropped. Its log must exist until then.
pub struct Leash {
    shell: Child,
    pid: i32,
    log: PathBuf,
    /// Where the output of this run begins in the log.
    offset: u64,
    /// The log has no panic before this offset.
    searched: AtomicU64,
    may_end: AtomicBool,
}

impl Leash {
    /// Runs the program and the arguments of a command under a prefix, such as `unshare`. Its output is added to `log`.
    pub fn spawn(log: &Path, prefix: &[String], command: &Command) -> Leash {
        let file = fs::metadata(log).or_else(|_| File::create(log)?.metadata());
        let offset = file.expect("the log can be created").len();

        let mut shell = Command::new("sh")
            .args(["-c", SCRIPT, "leash"])
            .arg(log)
            .args(prefix)
            .arg(command.get_program())
            .args(command.get_args())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // The shell reports every killed process.
            .stderr(Stdio::null())
            .spawn()
            .expect("there is a shell");

        let mut line = String::new();
        BufReader::new(shell.stdout.take().expect("it is piped"))
            .read_line(&mut line)
            .expect("the shell prints a line");
        let pid = line.trim().parse().expect("the line is a process ID");

        Leash {
            shell,
            pid,
            log: log.to_owned(),
            offset,
            searched: AtomicU64::new(offset),
            may_end: AtomicBool::new(false),
        }
    }

    /// Launches a program and waits until it is ready. It is launched again only if another process has taken its
    /// port, or if it is Consul 1.7.3 and has crashed in a known race of its own.
    #[track_caller]
    pub fn start<T>(mut launch: impl FnMut() -> (Leash, T), is_ready: impl Fn(&T) -> bool) -> (Leash, T) {
        let mut output = String::new();
        for _ in 0..START_ATTEMPTS {
            let (mut leash, subject) = launch();
            if leash.wait_unless("the program is not ready", || is_ready(&subject)).is_none() {
                return (leash, subject);
            }

            output = leash.output();
            if !output.to_lowercase().contains("address already in use") && !output.contains(CONSUL_1_7_RACE) {
                break;
            }
        }
        panic!("the program has ended at its start; it said:\n{output}")
    }

    #[must_use]
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// Call it before asking the program to end, unless the test waits for that.
    pub fn expect_end(&self) {
        self.may_end.store(true, Ordering::Relaxed);
    }

    /// Returns the exit code, or 128 plus the number of the signal.
    #[track_caller]
    pub fn wait(&mut self) -> i32 {
        self.wait_unless("the program has not ended", || false).expect("only its end stops the wait")
    }

    #[track_caller]
    fn wait_unless(&mut self, complaint: &str, is_over: impl Fn() -> bool) -> Option<i32> {
        let start = Instant::now();
        while start.elapsed() < PATIENCE {
            if let Some(status) = self.shell.try_wait().expect("the shell is our child") {
                self.expect_end();
                return Some(status.code().expect("the shell is not killed by a signal"));
            }
            if is_over() {
                return None;
            }
            std::thread::sleep(POLL);
        }
        panic!("{complaint} after {PATIENCE:?}; it said:\n{}", self.output())
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&self.read_from(self.offset)).into_owned()
    }

    fn read_from(&self, offset: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        // A test may make the log a pipe. Reading that would block.
        if fs::metadata(&self.log).expect("the log still exists").is_file() {
            let mut file = File::open(&self.log).expect("the log is ours");
            file.seek(SeekFrom::Start(offset)).and_then(|_| file.read_to_end(&mut bytes)).expect("the log can be read");
        }
        bytes
    }

    /// Fails if the program has panicked so far.
    pub fn assert_no_panic(&self) {
        let searched = self.searched.load(Ordering::Relaxed);
        let new = self.read_from(searched);
        assert!(
            !String::from_utf8_lossy(&new).contains(PANIC),
            "the program has panicked; it said:\n{}",
            self.output()
        );

        self.searched.fetch_max(searched + new.len().saturating_sub(PANIC.len()) as u64, Ordering::Relaxed);
    }
}

impl Drop for Leash {
    fn drop(&mut self) {
        let has_ended = self.shell.try_wait().is_ok_and(|status| status.is_some());
        // Waiting closes the shell's input.
        let code = self.shell.wait().ok().and_then(|status| status.code());
        if std::thread::panicking() {
            return;
        }

        self.assert_no_panic();
        let has_crashed = code.is_some_and(|code| CRASHED.contains(&code));
        assert!(!has_crashed, "the program has crashed with {code:?}; it said:\n{}", self.output());

        let is_asked_for = *self.may_end.get_mut() || !has_ended && code == Some(KILLED);
        assert!(is_asked_for, "the program has ended by itself with {code:?}; it said:\n{}", self.output());
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use super::Leash;
    use crate::eventually;

    fn spawn(dir: &Path, script: &str) -> Leash {
        Leash::spawn(&dir.join("log"), &[], Command::new("sh").args(["-c", script]))
    }

    /// The second launch is ready.
    fn start_after(first: &str) -> u32 {
        let dir = tempfile::tempdir().unwrap();
        let mut launches = [(first, 1), ("exec sleep 600", 2)].into_iter();
        let launch = || launches.next().map(|(script, number)| (spawn(dir.path(), script), number)).unwrap();

        Leash::start(launch, |number| *number == 2).1
    }

    #[test]
    fn a_taken_port_gets_another_start() {
        assert_eq!(start_after("echo bind: address already in use; exit 1"), 2);
    }

    #[test]
    fn the_race_at_the_start_of_consul_1_7_gets_another_start() {
        assert_eq!(start_after("echo 'agent/consul.(*Client).monitorACLMode(0xc00014c000)'; exit 2"), 2);
    }

    #[test]
    #[should_panic(expected = "has ended at its start")]
    fn a_crash_gets_no_other_start() {
        start_after("exit 1");
    }

    #[test]
    #[should_panic(expected = "has ended by itself with Some(0)")]
    fn an_exit_fails_the_test() {
        let dir = tempfile::tempdir().unwrap();
        let mut leash = spawn(dir.path(), "true");
        eventually("it has ended", || leash.shell.try_wait().unwrap());
    }

    #[test]
    #[should_panic(expected = "has crashed with Some(134)")]
    fn a_crash_fails_the_test_although_the_exit_was_expected() {
        let dir = tempfile::tempdir().unwrap();
        spawn(dir.path(), "ulimit -c 0; kill -ABRT $$").wait();
    }

    #[test]
    #[should_panic(expected = "has panicked")]
    fn a_panic_fails_the_test_although_the_exit_was_expected() {
        let dir = tempfile::tempdir().unwrap();
        spawn(dir.path(), "echo \"thread 'main' panicked at a.rs\" >&2").wait();
    }
}
