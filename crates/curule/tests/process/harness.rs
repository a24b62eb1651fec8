//! Runs agents as processes. A [`Home`] outlives its agents; a [`Process`] is one run of an agent.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conformance::leash::Leash;
use conformance::{Agent, free_port};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

/// With a longer one, the periodic syncs of gossip and anti-entropy would hide a lost update.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_MIN: Duration = Duration::from_millis(10);
/// Waiting tests must leave the cores to the others.
const POLL_MAX: Duration = Duration::from_millis(50);

/// A data directory, configuration files and flags: what stays when an agent ends.
pub(crate) struct Home {
    dir: Arc<TempDir>,
    flags: Vec<String>,
    /// A command prefix for running the agent.
    prefix: Vec<String>,
    /// The client address of its agents.
    client: Ipv4Addr,
    files: usize,
}

impl Home {
    /// A single durable server.
    pub(crate) fn durable() -> Self {
        let mut home = Self::bare();
        let data = home.data_dir();
        home.flags = vec!["-server".into(), "-bootstrap-expect=1".into(), format!("-data-dir={}", data.display())];
        home
    }

    /// An agent in memory.
    pub(crate) fn dev() -> Self {
        let mut home = Self::bare();
        home.flags = vec!["-dev".into()];
        home
    }

    /// Only the flags that every test agent needs.
    pub(crate) fn bare() -> Self {
        let dir = tempfile::Builder::new().prefix("curule-").tempdir().expect("there is room for a directory");
        Self { dir: Arc::new(dir), flags: Vec::new(), prefix: Vec::new(), client: Ipv4Addr::LOCALHOST, files: 0 }
    }

    /// Adds a flag.
    pub(crate) fn flag(mut self, flag: impl Into<String>) -> Self {
        self.flags.push(flag.into());
        self
    }

    /// Adds a configuration file with this text.
    pub(crate) fn config(mut self, hcl: &str) -> Self {
        self.files += 1;
        let path = self.write(&format!("config{}.hcl", self.files), hcl);
        self.flag(format!("-config-file={}", path.display()))
    }

    /// Runs the agent under this command.
    pub(crate) fn under(mut self, prefix: &[&str]) -> Self {
        self.prefix = prefix.iter().map(|word| (*word).to_owned()).collect();
        self
    }

    /// The agent serves clients at this address.
    pub(crate) fn client(mut self, address: Ipv4Addr) -> Self {
        self.client = address;
        self.flag(format!("-client={address}"))
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.path().join("data")
    }

    /// Writes a file below the home.
    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path().join(name);
        fs::create_dir_all(path.parent().expect("it lies below the home")).expect("the home can be written");
        fs::write(&path, text).expect("the home can be written");
        path
    }

    /// What the agents of this home have written to their standard output and error.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Waits until the log contains this text, because an agent writes it on another thread. Returns the whole log.
    #[track_caller]
    pub(crate) fn logged(&self, text: &str) -> String {
        wait_until(&format!("the log has {text:?}"), || self.log().contains(text));
        self.log()
    }

    fn log_path(&self) -> PathBuf {
        self.path().join("log")
    }

    /// Starts an agent and waits until it serves.
    #[track_caller]
    pub(crate) fn start(&self) -> Process {
        self.process(Leash::start(|| self.run_agent(), Agent::is_ready))
    }

    /// Starts a server that may have to wait for others: ready when its API answers.
    #[track_caller]
    pub(crate) fn start_alone(&self) -> Process {
        self.process(Leash::start(|| self.run_agent(), |agent| TcpStream::connect(agent.http).is_ok()))
    }

    /// Starts an agent that must refuse to run; returns its output.
    #[track_caller]
    pub(crate) fn refused(&self) -> String {
        let before = self.log().len();
        let mut process = self.launch();
        let code = process.wait();
        let said = self.log().split_off(before);
        assert_eq!(code, 1, "it said:\n{said}");
        said
    }

    /// Starts an agent without waiting for anything.
    pub(crate) fn launch(&self) -> Process {
        self.process(self.run_agent())
    }

    fn run_agent(&self) -> (Leash, Agent) {
        let given: [u16; 5] = std::array::from_fn(|_| free_port());
        let names = ["-http-port", "-dns-port", "-server-port", "-serf-lan-port", "-serf-wan-port"];
        let ports: Vec<String> = names.iter().zip(given).map(|(name, port)| format!("{name}={port}")).collect();
        let client = |port: u16| SocketAddr::from((self.client, port));
        let agent = Agent::at(client(given[0]), Some(client(given[1])));

        let mut command = Command::new(env!("CARGO_BIN_EXE_curule"));
        command.args(["agent", "-bind=127.0.0.1", "-node=n1", "-grpc-port=-1", "-grpc-tls-port=-1"]);
        (Leash::spawn(&self.log_path(), &self.prefix, command.args(ports).args(&self.flags)), agent)
    }

    /// Runs the program and the arguments of a command on a leash. It writes to the log of this home.
    pub(crate) fn spawn(&self, agent: Agent, command: &Command) -> Process {
        self.process((Leash::spawn(&self.log_path(), &self.prefix, command), agent))
    }

    /// Like [`Home::spawn`], but waits until the API listens.
    #[track_caller]
    pub(crate) fn start_command(&self, agent: impl Fn() -> Agent, command: &Command) -> Process {
        let launch = || (Leash::spawn(&self.log_path(), &self.prefix, command), agent());
        self.process(Leash::start(launch, |agent| TcpStream::connect(agent.http).is_ok()))
    }

    fn process(&self, (leash, agent): (Leash, Agent)) -> Process {
        Process { agent, pid: Pid::from_raw(leash.pid()), leash, _dir: Arc::clone(&self.dir) }
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the agents of {} said:\n{}", self.path().display(), self.log());
        }
    }
}

/// A running agent. It is killed when this is dropped. If it has panicked or ended by itself, the test fails then.
pub(crate) struct Process {
    agent: Agent,
    pub pid: Pid,
    leash: Leash,
    /// The data and the log stay until the agent has ended.
    _dir: Arc<TempDir>,
}

impl Deref for Process {
    type Target = Agent;

    fn deref(&self) -> &Agent {
        &self.agent
    }
}

impl Process {
    /// `SIGSTOP` reaches one thread first. The others can still answer requests, so this waits until all have stopped.
    pub(crate) fn signal(&self, signal: Signal) {
        if matches!(signal, Signal::SIGKILL | Signal::SIGTERM | Signal::SIGINT) {
            self.leash.expect_end();
        }
        kill(self.pid, signal).expect("the agent runs");
        if signal == Signal::SIGSTOP {
            wait_until("all threads have stopped", || self.is_stopped());
        }
    }

    fn is_stopped(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid)).expect("the agent runs");
        let mut states = threads.flatten().filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok());
        states.all(|status| status.contains("State:\tT"))
    }

    /// Waits for the agent to exit. Returns the exit code, or 128 plus the signal number.
    #[track_caller]
    pub(crate) fn wait(&mut self) -> i32 {
        self.leash.wait()
    }

    /// Sends a signal and waits for the agent to exit.
    #[track_caller]
    pub(crate) fn end(mut self, signal: Signal) -> i32 {
        self.signal(signal);
        self.wait()
    }

    /// Kills the agent, like a crash: it can neither flush its files nor tell others.
    #[track_caller]
    pub(crate) fn crash(self) {
        assert_eq!(self.end(Signal::SIGKILL), 128 + 9);
    }
}

/// Waits for a condition, with a timeout.
#[track_caller]
pub(crate) fn wait_until(what: &str, is_so: impl FnMut() -> bool) {
    wait_within(WAIT_TIMEOUT, what, is_so);
}

/// Like [`wait_until`], with another time limit.
#[track_caller]
pub(crate) fn wait_within(patience: Duration, what: &str, mut is_so: impl FnMut() -> bool) {
    let start = Instant::now();
    while !is_so() {
        assert!(start.elapsed() < patience, "did not happen in {patience:?}: {what}");
        std::thread::sleep((start.elapsed() / 8).clamp(POLL_MIN, POLL_MAX));
    }
}

/// Checks a condition until a timer of the agent has run out. Use it only if that timer is fixed, and its end is invisible.
#[track_caller]
pub(crate) fn assert_throughout(timer: Duration, what: &str, mut is_so: impl FnMut() -> bool) {
    let start = Instant::now();
    while start.elapsed() < timer {
        assert!(is_so(), "no longer true after {:?}: {what}", start.elapsed());
        std::thread::sleep(POLL_MAX);
    }
}

/// Files of a directory in the order of their names.
pub(crate) fn files_in(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("it can be read").path()).collect();
    files.sort();
    files
}

/// Unpacks a `.tar.gz` file of this test directory into `dir`.
pub(crate) fn unpack(archive: &str, dir: &Path) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/process").join(archive);
    fs::create_dir_all(dir).expect("the home can be written");
    let unpacked = Command::new("tar").arg("xzf").arg(archive).arg("-C").arg(dir).status();
    assert!(unpacked.expect("there is tar").success());
}

/// Opens a file to damage it.
pub(crate) fn open_to_write(path: &Path) -> File {
    File::options().read(true).write(true).open(path).expect("the file is ours")
}

/// A random number generator that a seed makes reproducible: xorshift64*.
pub(crate) struct SeededRng(u64);

impl SeededRng {
    pub(crate) fn new(seed: u64) -> Self {
        SeededRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    /// A number below the bound.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 16) % bound
    }
}

/// Kills a durable agent. Then checks it after a restart, and checks a new agent that has restored its archive.
pub(crate) fn after_crash_and_restore(home: &Home, agent: Process, check: impl Fn(&Agent)) {
    let archive = agent.get("/v1/snapshot").status(200).body;
    agent.crash();
    let other = Home::dev();
    let (restarted, restored) = (home.start(), other.start());
    restored.put("/v1/snapshot", archive).status(200);
    check(&restarted);
    check(&restored);
}
