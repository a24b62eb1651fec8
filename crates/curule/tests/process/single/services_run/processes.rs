//! The program and its processes behave as they would without the run.

use std::fs;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use conformance::cleanup;
use nix::sys::signal::{Signal, kill};

use super::{PROGRAM, Run, await_passing, instances};
use crate::harness::{Home, Process, wait_until};
use crate::netns::in_own_network;

const AT_ONCE: [&str; 3] = ["-name=web", "-drain=0s", "-grace=1h"];

/// A server whose last request needs a helper process. Only SIGQUIT stops it gracefully.
const SERVER: &str = "
import signal, subprocess, sys, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGQUIT])
unblock = lambda: signal.pthread_sigmask(signal.SIG_SETMASK, [])
helper = subprocess.Popen(['sleep', '120'], preexec_fn=unblock)
open('helper', 'w').write(str(helper.pid))
signal.sigtimedwait([signal.SIGQUIT], 120)
time.sleep(0.5)
if helper.poll() is None:
    open('completed', 'w')
";

/// Starts a script whose descriptor 3 listens on the port of the service. Returns that port too.
fn start_with_listener(home: &Home, agent: &Process, prefix: &str, script: &str) -> (Run, u64) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = listener.local_addr().expect("it is bound").port();
    let prefix = format!(r#"exec 3<&0 </dev/null; {prefix} exec "$@""#);

    let port_flag = format!("-port={port}");
    let arguments = [&AT_ONCE[..], &[&port_flag]].concat();
    let mut command = Run::command(&["sh", "-c", &prefix, "prefix"], &agent.http.to_string(), &arguments, script);
    command.stdin(OwnedFd::from(listener));
    (Run::spawn(home, "run", command), port.into())
}

#[test]
fn a_server_gets_its_signal_before_its_helpers() {
    let home = Home::dev();
    let agent = home.start();
    let server = format!("python3 {}", home.write("server.py", SERVER).display());
    let arguments = [&AT_ONCE[..], &["-signal=sigquit"]].concat();

    for (folder, script) in [
        ("exec", format!("exec {server}")),
        ("shell-that-ends", format!("trap exit QUIT; env --default-signal {server} & wait")),
        ("shell-that-waits", format!("trap : QUIT; {server}; true")),
    ] {
        let mut run = Run::start(&home, agent.http, folder, &arguments, &format!("ulimit -c 0; {script}"));
        let helper = run.process("helper");

        run.signal(Signal::SIGTERM);
        run.exit_code();
        assert!(run.has("completed"), "{folder}: {}", run.errors());
        wait_until("the helper has ended", || kill(helper, None).is_err());
    }
}

#[test]
fn a_server_gets_one_signal_and_keeps_its_pipeline() {
    // A second signal or a closed pipe would end it before it has completed.
    let program = "
import signal, sys, time
def stop(*_):
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    time.sleep(2)
    print('the last request', flush=True)
    open('completed', 'w')
    sys.exit()
signal.signal(signal.SIGTERM, stop)
open('started', 'w')
time.sleep(120)
";

    for script in [
        "python3 ../server.py | (exec 3<&-; touch piped; exec cat)",
        "touch piped; trap 'kill $!; wait' TERM; python3 ../server.py & wait",
        "touch piped; trap 'kill $!' TERM; python3 ../server.py & wait",
    ] {
        let home = Home::dev();
        let agent = home.start();
        home.write("server.py", program);
        let (mut run, _) = start_with_listener(&home, &agent, "", script);
        run.await_file("started");
        run.await_file("piped");

        run.signal(Signal::SIGTERM);
        run.exit_code();
        assert!(run.has("completed"), "{script}: {}", run.errors());
    }
}

#[test]
fn a_background_job_that_ignores_the_signal_gets_sigterm() {
    let home = Home::dev();
    let agent = home.start();
    let arguments = [&AT_ONCE[..], &["-signal=INT"]].concat();
    let script = "trap 'exit 7' INT; sh -c 'touch started; exec sleep 120' & wait";
    let mut run = Run::start(&home, agent.http, "run", &arguments, script);
    run.await_file("started");

    run.signal(Signal::SIGTERM);
    assert_eq!(run.exit_code(), Some(7));
}

#[test]
fn a_repeated_signal_does_not_skip_the_drain() {
    let home = Home::dev();
    let agent = home.start();
    let run = Run::start(&home, agent.http, "run", &["-name=web", "-port=80", "-drain=1h"], PROGRAM);
    await_passing(&agent, 80);
    run.await_file("started");

    let begin = Instant::now();
    while begin.elapsed() < Duration::from_millis(200) {
        run.signal(Signal::SIGTERM);
        sleep(Duration::from_millis(5));
    }
    wait_until("the instance is critical", || instances(&agent, "passing").is_empty());

    sleep(Duration::from_millis(1500));
    assert!(!run.has("stopped"));
}

#[test]
fn the_first_process_of_a_container_reaps_orphans() {
    in_own_network(|_| {
        let home = Home::dev();
        let agent = home.start();
        // A zombie still takes signals.
        let script = "orphan=$(sleep 0.1 >/dev/null & echo $!)
            for _ in $(seq 1200); do kill -0 $orphan || break; sleep 0.1; done
            sh -c 'touch reaped; exec sleep 120'; true";

        for proc in ["--mount-proc", "--mount"] {
            let prefix = ["unshare", "--pid", "--fork", proc];
            let mut run = Run::spawn(&home, proc, Run::command(&prefix, &agent.http.to_string(), &AT_ONCE, script));
            run.await_file("reaped");

            run.signal(Signal::SIGTERM);
            assert_eq!(run.exit_code(), Some(143), "{}", run.errors());
        }
    });
}

#[test]
fn sockets_from_systemd_reach_the_program() {
    let home = Home::dev();
    let agent = home.start();
    let script = "echo $LISTEN_PID $LISTEN_FDS $WATCHDOG_PID >given; echo $$ 1 1 >expected; test -S /dev/fd/3";

    let (mut run, _) = start_with_listener(&home, &agent, "LISTEN_PID=$$ LISTEN_FDS=1 WATCHDOG_PID=1", script);
    assert_eq!(run.exit_code(), Some(0));
    let read = |file| fs::read_to_string(run.folder.join(file)).unwrap();
    assert_eq!(read("given"), read("expected"));
}

#[test]
fn a_process_that_takes_the_port_over_becomes_the_program() {
    let home = Home::dev();
    let agent = home.start();
    let daemon = home.write("daemon.sh", PROGRAM);

    let (mut run, port) = start_with_listener(&home, &agent, "", &format!("setsid sh {} &", daemon.display()));
    run.await_file("started");
    run.await_message("has left its port to process");
    await_passing(&agent, port);

    run.signal(Signal::SIGTERM);
    assert_eq!(run.exit_code(), Some(7));
    assert!(instances(&agent, "").is_empty());
}

#[test]
fn a_successor_from_outside_is_followed_only_if_it_names_the_program() {
    let home = Home::dev();
    let agent = home.start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let port_flag = format!("-port={port}");
    let arguments = [&AT_ONCE[..], &[&port_flag]].concat();

    let serve = "trap 'exit 0' USR1; echo $$ >program; for _ in $(seq 1200); do sleep 0.1; done";
    let listen = |folder: &str, argument: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", serve, "-sf", argument]).stdin(OwnedFd::from(listener.try_clone().unwrap()));
        Run::spawn(&home, folder, command)
    };
    let mut bystander = listen("bystander", "0");
    let mut run = Run::start(&home, agent.http, "run", &arguments, serve);

    let mut current = run.process("program");
    let mut successors = ["second", "third"].map(|folder| {
        let successor = listen(folder, &current.to_string());
        kill(std::mem::replace(&mut current, successor.process("program")), Signal::SIGUSR1).unwrap();
        run.await_message(&format!("has left its port to process {current};"));
        successor
    });
    await_passing(&agent, port.into());

    run.signal(Signal::SIGTERM);
    assert_eq!(run.exit_code(), Some(0));
    assert!(successors[1].has_ended() && !bystander.has_ended());
    assert!(instances(&agent, "").is_empty());
}

#[test]
fn an_orphan_without_the_port_does_not_keep_the_instance() {
    let home = Home::dev();
    let agent = home.start();

    let (mut run, _) = start_with_listener(&home, &agent, "", "exec 3<&-; sleep 120 & echo $! >orphan");
    let orphan = run.process("orphan");
    let _orphan = cleanup(|| {
        let _ = kill(orphan, Signal::SIGKILL);
    });

    assert_eq!(run.exit_code(), Some(0));
    assert!(run.errors().contains(&format!("its process {orphan} runs on")), "{}", run.errors());
    assert!(instances(&agent, "").is_empty());
}

#[test]
fn a_program_that_waits_for_the_terminal_is_not_found() {
    let home = Home::dev();
    let agent = home.start();
    let arguments = [&AT_ONCE[..], &["-port=80"]].concat();
    let mut run = Run::start(&home, agent.http, "run", &arguments, "echo $$ >program; exec sleep 120");
    let program = run.process("program");
    let _program = cleanup(|| {
        let _ = kill(program, Signal::SIGCONT);
    });
    let suspend = || {
        await_passing(&agent, 80);
        kill(program, Signal::SIGTTIN).unwrap();
        wait_until("the instance is critical", || instances(&agent, "passing").is_empty());
    };

    suspend();
    run.await_message("tried to use the terminal");
    kill(program, Signal::SIGCONT).unwrap();

    suspend();
    run.signal(Signal::SIGTERM);
    assert_eq!(run.exit_code(), Some(143));
}
