//! Signals that come while the agent starts or stops.

use std::io::Write;
use std::net::TcpStream;

use nix::sys::signal::Signal;
use nix::sys::stat::Mode;

use crate::harness::{Home, wait_until};

#[test]
fn a_start_is_not_ended_by_a_hangup_but_by_a_stop() {
    let home = Home::durable();
    // The start blocks on this file, because nothing ever writes to it.
    home.write("data/raft/peers.info", "");
    nix::unistd::mkfifo(&home.data_dir().join("raft/peers.json"), Mode::S_IRWXU).expect("the home can be written");
    let mut agent = home.launch();
    wait_until("the start is under way", || home.log().contains("found peers.json file"));
    agent.signal(Signal::SIGHUP);
    wait_until("the signal is told of", || home.log().contains("cannot reload before agent started"));
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.wait(), 1);
}

#[test]
fn a_second_signal_stops_at_once() {
    let home = Home::dev().config("leave_on_terminate = true");
    let pid_file = home.path().join("agent.pid");
    let home = home.flag(format!("-pid-file={}", pid_file.display()));
    let mut agent = home.start();
    // The agent waits for the rest of this request before it stops.
    let mut slow = TcpStream::connect(agent.http).expect("the agent accepts");
    slow.write_all(b"PUT /v1/kv/k HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\nv").expect("the agent takes it");
    // Once this request is answered, the agent has also accepted the connection above.
    agent.get("/v1/status/leader").status(200);
    agent.signal(Signal::SIGTERM);
    wait_until("the agent stops", || home.log().contains("Requesting shutdown"));
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.wait(), 1, "it was told to leave, and did not finish");
    assert!(home.log().contains("Caught second signal, Exiting"), "{}", home.log());
    assert!(!pid_file.exists(), "the process id file outlived its process");
}
