//! When `lock` is ended by a signal, it ends its program, too, and releases the lock soon.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::faults::servers_away::freeze;
use crate::fixture::Fixture;
use crate::harness::{Home, Process, wait_until, wait_within};

/// `lock` running a program that writes its id to a file, then sleeps; `before` is run in its shell before that.
fn lock(agent: &Process, before: &str, key: &str, file: &str) -> Child {
    let program = format!("echo $$ > {file}; exec sleep 120");
    // Children inherit ignored signals, for example from `nohup`.
    Command::new("env")
        .args([
            "--default-signal",
            "sh",
            "-c",
            &format!(r#"{before} exec "$@""#),
            "sh",
            env!("CARGO_BIN_EXE_curule"),
            "lock",
        ])
        .arg(format!("-http-addr={}", agent.http))
        .args([key, &program])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("there is a shell")
}

/// The id of the program, once it runs.
fn program(file: &str) -> Pid {
    let read = || fs::read_to_string(file).ok()?.trim().parse().ok();
    wait_until("the program runs", || read().is_some());
    Pid::from_raw(read().expect("it was there"))
}

/// An ended program may remain as a zombie for a moment.
fn is_over(pid: Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    status.is_empty() || status.contains(") Z ")
}

fn send(lock: &Child, signal: Signal) {
    kill(Pid::from_raw(i32::try_from(lock.id()).expect("ids are small")), signal).expect("it runs");
}

#[test]
fn the_program_ends_with_every_signal_that_ends_lock() {
    use Signal::{SIGALRM, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
    let home = Home::dev();
    let agent = home.start();
    let signals = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGALRM, SIGKILL];
    let locks: Vec<_> = signals
        .into_iter()
        .map(|signal| {
            let file = home.path().join(signal.as_str()).display().to_string();
            (signal, lock(&agent, "", &format!("job/{signal}"), &file), file)
        })
        .collect();
    for (signal, mut lock, file) in locks {
        let pid = program(&file);
        send(&lock, signal);
        lock.wait().expect("it is our child");
        wait_until(&format!("the program ends after {signal}"), || is_over(pid));
        // Unless it was killed, `lock` has released the lock.
        if signal != SIGKILL {
            agent.get(format!("/v1/kv/job/{signal}?keys")).status(404);
        }
    }
}

#[test]
fn an_ignored_hangup_ends_nothing() {
    let home = Home::dev();
    let agent = home.start();
    let file = home.path().join("pid").display().to_string();
    let mut lock = lock(&agent, "trap '' HUP;", "job", &file);
    let pid = program(&file);
    // The kernel discards ignored signals, so check that this one is still ignored.
    let status = fs::read_to_string(format!("/proc/{}/status", lock.id())).expect("it runs");
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).expect("the kernel tells");
    assert!(ignored.trim().ends_with(['1', '3', '5', '7', '9', 'b', 'd', 'f']), "{ignored}");
    send(&lock, Signal::SIGTERM);
    lock.wait().expect("it is our child");
    wait_until("the program ends", || is_over(pid));
}

#[test]
fn a_waiting_lock_command_exits_immediately() {
    let home = Home::dev();
    let agent = home.start();
    let [held, waiting] = ["held", "waiting"].map(|name| home.path().join(name).display().to_string());
    let mut holder = lock(&agent, "", "job", &held);
    program(&held);
    for signal in [Signal::SIGHUP, Signal::SIGTERM] {
        let mut contender = lock(&agent, "", "job", &waiting);
        let sessions = || agent.get("/v1/session/list").json().as_array().map_or(0, Vec::len);
        wait_until("the other one waits", || sessions() == 2);
        send(&contender, signal);
        contender.wait().expect("it is our child");
        assert_eq!(sessions(), 1, "it leaves no session behind");
        assert!(!std::path::Path::new(&waiting).exists(), "its program never ran");
    }
    send(&holder, Signal::SIGTERM);
    holder.wait().expect("it is our child");
}

#[test]
fn the_program_ends_if_no_server_has_renewed_its_session_for_twice_its_ttl() {
    let cluster = Fixture::servers(1).clients(1).config("gossip_lan { suspicion_mult = 5000 }").start();
    let server = &cluster.servers[0].1;
    let (home, client) = &cluster.clients[0];
    let file = home.path().join("pid").display().to_string();
    let mut holder = lock(client, "", "job", &file);
    let program = program(&file);

    // Each look at the lock would now hang for most of a minute.
    freeze(server);
    wait_within(Duration::from_secs(90), "the program ends", || is_over(program));

    server.signal(Signal::SIGCONT);
    holder.wait().expect("it is our child");
}
