//! A file that hangs holds up only the work that needs it. A named pipe stands for such a file.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use conformance::json;
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;

use crate::harness::{Home, wait_until};

fn hang(file: &Path) {
    let _ = fs::remove_file(file);
    nix::unistd::mkfifo(file, Mode::S_IRWXU).expect("the home can be written");
}

/// Waits until the agent reads the pipe. It hangs for as long as the result is open.
fn being_read(file: &Path) -> File {
    let mut opened = None;
    wait_until("the agent opens the file", || {
        opened = File::options().write(true).custom_flags(nix::libc::O_NONBLOCK).open(file).ok();
        opened.is_some()
    });
    opened.expect("it was opened")
}

#[test]
fn a_hung_keyring_file_stops_neither_dns_nor_gossip() {
    let home = Home::durable().flag("-encrypt=AAAAAAAAAAAAAAAAAAAAAA==").flag("-serf-wan-port=-1");
    let home = home.under(&["env", "TOKIO_WORKER_THREADS=1"]);
    let agent = home.start();
    hang(&home.data_dir().join("serf/local.tmp"));
    let key = json!({"Key": "AQEBAQEBAQEBAQEBAQEBAQ=="}).to_string();
    agent.post("/v1/operator/keyring", key).status(500).contains("0/1 nodes reported success");
    agent.get("/v1/operator/keyring").status(200);
    assert_eq!(agent.dig("n1.node.consul", "A").ask().answer.len(), 1);
    assert_eq!(agent.end(Signal::SIGTERM), 1);
}

#[test]
fn a_signal_stops_an_agent_whose_reload_hangs() {
    let home = Home::dev().config("leave_on_terminate = true");
    let (agent, file) = (home.start(), home.path().join("config1.hcl"));
    hang(&file);
    agent.signal(Signal::SIGHUP);
    let _hung = being_read(&file);
    agent.get("/v1/agent/self").status(200);
    assert_eq!(agent.end(Signal::SIGTERM), 0);
}

#[test]
fn a_signal_stops_an_agent_whose_start_hangs() {
    let home = Home::dev().config("");
    let file = home.path().join("config1.hcl");
    hang(&file);
    let agent = home.launch();
    let _hung = being_read(&file);
    assert_eq!(agent.end(Signal::SIGTERM), 1);
}
