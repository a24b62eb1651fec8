//! An agent whose HTTP and DNS sockets come from systemd. The test has the part of systemd.

use std::net::{TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use conformance::{Agent, free_port, json};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fixture::lan;
use crate::harness::{Home, wait_until};

/// Moves the standard input and output to the descriptors of the protocol. The agent ends with the test at the latest.
const ACTIVATE: &str = r#"exec 3<&0 4<&1 </dev/null >>"$1/log" 2>&1; shift
    exec timeout --foreground -s KILL 120 sh -c 'LISTEN_PID=$$ LISTEN_FDS=2 exec "$@"' agent "$@""#;

struct Sockets {
    http: TcpListener,
    dns: UdpSocket,
}

/// Stops the agent when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

impl Sockets {
    fn open() -> Sockets {
        let [http, dns] = [free_port(), free_port()].map(|port| ("127.0.0.1", port));
        Sockets { http: TcpListener::bind(http).expect("it is free"), dns: UdpSocket::bind(dns).expect("it is free") }
    }

    fn agent(&self) -> Agent {
        Agent::at(self.http.local_addr().expect("it is bound"), self.dns.local_addr().ok())
    }

    fn start(&self, home: &Home, flags: &[String]) -> Running {
        let mut command = Command::new("sh");
        command.args(["-c", ACTIVATE, "activate"]).arg(home.path()).args([env!("CARGO_BIN_EXE_curule"), "agent"]);
        command
            .args(["-bind=127.0.0.1", "-node=c1", "-hcl=leave_on_terminate = false"])
            .arg("-data-dir")
            .arg(home.data_dir());
        command.arg(format!("-http-port={}", self.http.local_addr().expect("it is bound").port()));
        command.arg(format!("-dns-port={}", self.dns.local_addr().expect("it is bound").port())).args(flags);
        command
            .stdin(OwnedFd::from(self.http.try_clone().expect("few files are open")))
            .stdout(OwnedFd::from(self.dns.try_clone().expect("few files are open")));
        Running(command.stderr(Stdio::null()).spawn().expect("there is a shell"))
    }
}

#[test]
fn no_lookup_fails_while_the_agent_restarts() {
    let (server_home, home, sockets) = (Home::durable(), Home::bare(), Sockets::open());
    let (server, agent) = (server_home.start(), sockets.agent());
    let node = json!({"Node": "a", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80}});
    server.put_json("/v1/catalog/register", &node).status(200);
    let flags = [format!("-retry-join={}", lan(&server)), format!("-serf-lan-port={}", free_port())];
    let mut running = sockets.start(&home, &flags);
    let path = "/v1/health/service/web?stale&passing";
    wait_until("the agent has joined", || agent.get(path).send().code == 200);
    let (is_done, rounds) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let lookups = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) && rounds.fetch_add(1, Ordering::Relaxed) < 100_000 {
                assert_eq!(agent.dig("web.service.consul", "A").ask().answer.len(), 1);
                assert_eq!(sockets.agent().get(path).status(200).json()[0]["Node"]["Node"], "a");
            }
        });
        let await_lookups = || {
            let before = rounds.load(Ordering::Relaxed);
            wait_until("lookups are answered", || lookups.is_finished() || rounds.load(Ordering::Relaxed) > before + 5);
        };
        for _ in 0..3 {
            await_lookups();
            drop(running);
            running = sockets.start(&home, &flags);
        }
        await_lookups();
        is_done.store(true, Ordering::Relaxed);
        lookups.join().expect("no lookup has failed");
    });
}

#[test]
fn a_socket_that_the_configuration_does_not_name_stops_the_agent() {
    let (home, sockets) = (Home::bare(), Sockets::open());
    let flags = ["-dns-port=-1".to_owned(), format!("-serf-lan-port={}", free_port())];
    assert_eq!(sockets.start(&home, &flags).0.wait().unwrap().code(), Some(1));
    home.logged(&format!("systemd has passed a socket for {}", sockets.dns.local_addr().unwrap()));
}
