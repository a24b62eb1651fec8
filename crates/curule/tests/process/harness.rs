//! Runs agents as processes. A [`Home`] outlives its agents; a [`Process`] is one run of an agent.
//!
//! An agent is the child of a small shell, its leash. The test holds the leash's standard input; when that closes,
//! because the test is done, panicked or was killed, the leash kills the agent. The leash ends with the agent's exit
//! code.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use conformance::{Agent, free_port};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

/// Timeout for an agent to start or exit.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(10);
/// Free ports are released before the agent opens them, so another process may take one: try again.
const START_ATTEMPTS: u32 = 3;

/// Prints the agent's process ID, then waits until it ends. If the standard input closes, the agent is killed.
/// `$1` is the agent's log, the rest its command line.
pub(crate) const LEASH: &str = r#"
log=$1; shift
exec 3<&0
"$@" </dev/null >>"$log" 2>&1 3<&- &
agent=$!
echo "$agent"
{ read -r _ <&3; kill -9 "$agent"; } 2>/dev/null &
watcher=$!
wait "$agent"
code=$?
kill "$watcher" 2>/dev/null
exit "$code"
"#;

/// A data directory, configuration files and flags: what stays when an agent ends.
pub(crate) struct Home {
    dir: TempDir,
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
        Self { dir, flags: Vec::new(), prefix: Vec::new(), client: Ipv4Addr::LOCALHOST, files: 0 }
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
        for _ in 0..START_ATTEMPTS {
            let mut process = self.launch();
            if process.becomes_ready() {
                return process;
            }
        }
        panic!("the agent did not become ready; it said:\n{}", self.log())
    }

    /// Starts a server that may have to wait for others: ready when its API answers.
    #[track_caller]
    pub(crate) fn start_alone(&self) -> Process {
        for _ in 0..START_ATTEMPTS {
            let mut process = self.launch();
            let start = Instant::now();
            while start.elapsed() < WAIT_TIMEOUT && process.has_ended().is_none() {
                if TcpStream::connect(process.agent.http).is_ok() {
                    return process;
                }
                std::thread::sleep(POLL);
            }
        }
        panic!("the agent did not become ready; it said:\n{}", self.log())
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
        let given: [u16; 5] = std::array::from_fn(|_| free_port());
        let names = ["-http-port", "-dns-port", "-server-port", "-serf-lan-port", "-serf-wan-port"];
        let ports: Vec<String> = names.iter().zip(given).map(|(name, port)| format!("{name}={port}")).collect();
        let client = |port: u16| SocketAddr::from((self.client, port));
        let agent = Agent::at(client(given[0]), Some(client(given[1])));
        self.spawn(
            agent,
            Command::new(env!("CARGO_BIN_EXE_curule"))
                .args(["agent", "-bind=127.0.0.1", "-node=n1"])
                .args(["-grpc-port=-1", "-grpc-tls-port=-1"])
                .args(ports)
                .args(&self.flags),
        )
    }

    /// Runs the program and the arguments of a command on a leash. It writes to the log of this home.
    pub(crate) fn spawn(&self, agent: Agent, command: &Command) -> Process {
        let mut leash = Command::new("sh")
            .args(["-c", LEASH, "leash"])
            .arg(self.log_path())
            .args(&self.prefix)
            .arg(command.get_program())
            .args(command.get_args())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // The shell reports every killed process.
            .stderr(Stdio::null())
            .spawn()
            .expect("there is a shell");
        let mut said = String::new();
        let out = leash.stdout.take().expect("it is piped");
        BufReader::new(out).read_line(&mut said).expect("the leash speaks");
        let pid = said.trim().parse().expect("the leash says the agent's id");
        Process { agent, pid: Pid::from_raw(pid), leash }
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the agents of {} said:\n{}", self.path().display(), self.log());
        }
    }
}

/// A running agent. It is killed when this is dropped.
pub(crate) struct Process {
    agent: Agent,
    pub pid: Pid,
    leash: Child,
}

impl Deref for Process {
    type Target = Agent;

    fn deref(&self) -> &Agent {
        &self.agent
    }
}

impl Process {
    /// Waits until the agent serves clients. `false` if it ends first, or takes too long.
    fn becomes_ready(&mut self) -> bool {
        let start = Instant::now();
        while start.elapsed() < WAIT_TIMEOUT && self.has_ended().is_none() {
            if TcpStream::connect(self.agent.http).is_ok() && self.agent.is_ready() {
                return true;
            }
            std::thread::sleep(POLL);
        }
        false
    }

    fn has_ended(&mut self) -> Option<i32> {
        let status = self.leash.try_wait().expect("the leash is our child")?;
        Some(status.code().expect("the shell is not killed by a signal"))
    }

    /// `SIGSTOP` reaches one thread first. The others can still answer requests, so this waits until all have stopped.
    pub(crate) fn signal(&self, signal: Signal) {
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
        let start = Instant::now();
        loop {
            if let Some(code) = self.has_ended() {
                return code;
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "the agent has not ended after {WAIT_TIMEOUT:?}");
            std::thread::sleep(POLL);
        }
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

impl Drop for Process {
    fn drop(&mut self) {
        // Without its input the leash kills the agent; an error here means that both are gone.
        drop(self.leash.stdin.take());
        let _ = self.leash.wait();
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
        std::thread::sleep(POLL);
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
