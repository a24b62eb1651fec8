//! A standard output that is not read, as when the journal hangs, holds up nothing else.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::OpenOptionsExt as _;

use conformance::Agent;
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;

use crate::harness::{Home, wait_until};

/// Logs errors of 3 KiB each.
fn fail(agent: &Agent, times: usize) {
    let path = format!("/v1/kv/{}?flags=x", "k".repeat(3 << 10));
    (0..times).for_each(|_| drop(agent.put(&path, "").status(500)));
}

#[test]
fn the_agent_serves_counts_dropped_lines_and_stops() {
    let home = Home::dev().config("telemetry { prometheus_retention_time = \"5m\" disable_hostname = true }");
    let (pipe, file) = (home.path().join("pipe"), home.path().join("agent.log"));
    nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).unwrap();
    let mut journal = File::options().read(true).custom_flags(nix::libc::O_NONBLOCK).open(&pipe).unwrap();
    let home = home.flag(format!("-log-file={}", file.display())).flag("-log-level=info");
    let home = home.under(&["sh", "-c", &format!("exec \"$@\" >{pipe:?} 2>&1"), "sh"]);
    let agent = home.start();

    fail(&agent, 1500);
    let metrics = agent.get("/v1/agent/metrics?format=prometheus").status(200).text();
    assert!(metrics.contains("curule_log_dropped{destination=\"stdout\"}"), "{metrics}");
    assert_eq!(agent.dig("consul.service.consul", "A").ask().answer.len(), 1);
    let port = agent.get("/v1/agent/self").json()["Member"]["Port"].clone();
    let other = Home::bare().flag("-node=other").flag(format!("-retry-join=127.0.0.1:{port}"));
    let data_dir = format!("-data-dir={}", other.data_dir().display());
    let other = other.flag(data_dir);
    let _other = other.start();
    wait_until("the file has the newest lines", || {
        fs::read_to_string(&file).unwrap().contains("EventMemberJoin: other")
    });

    let mut read = Vec::new();
    wait_until("the journal has the newest lines", || {
        // This ends with an error when the pipe is empty.
        let _ = journal.read_to_end(&mut read);
        String::from_utf8_lossy(&read).contains("EventMemberJoin: other")
    });
    let read = String::from_utf8_lossy(&read);
    assert!(read.starts_with("==> Starting Consul agent..."));
    assert!(read.contains("Dropped log lines that could not be written: dropped_count="));

    fail(&agent, 400);
    assert_eq!(agent.end(Signal::SIGTERM), 1);
    assert!(fs::read_to_string(&file).unwrap().ends_with("Exit code: code=1\n"));
}

#[test]
fn a_failed_rotation_is_reported_once() {
    let home = Home::dev().flag("-log-rotate-bytes=1").flag("-log-rotate-max-files=1");
    // A directory cannot be removed like a file.
    home.write("logs/agent-1000000000000000000.log/inside", "");
    let file = home.path().join("logs/agent.log");
    let home = home.flag(format!("-log-file={}", file.display()));
    let agent = home.start();
    fail(&agent, 3);
    home.logged("cannot rotate the log file");
    agent.end(Signal::SIGTERM);
    assert_eq!(home.log().matches("cannot rotate the log file").count(), 1);
}
