//! Remote execution with the `exec` command.

use std::fs::File;
use std::process::Command;

use conformance::json;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::clusters::datacenters;
use crate::fixture;
use crate::harness::{Home, wait_until};
use crate::single::commands::run;

const ENABLED: &str = "disable_remote_exec = false";
/// Generous, since the command gives up on a node that is silent for this long.
const WAIT: &str = "-wait=4s";

#[test]
fn selected_nodes_run_a_job_if_they_allow_it() {
    let home = Home::durable();
    let server = home.start();
    let servers = [(home, server)];
    let (_home, client) = fixture::client("c1", ENABLED, &servers);
    let (home, server) = &servers[0];
    client.put_json("/v1/agent/service/register", &json!({ "Name": "web", "ID": "w1" })).status(200);
    wait_until("the client has joined", || server.get("/v1/catalog/service/web").json() != json!([]));
    let finished = |output: &str, code: i32| {
        format!("{output}==> c1: finished with exit code {code}\n1 / 1 node(s) completed / acknowledged\n")
    };
    let long = format!("    c1: {}\n    c1: 7\n", "0".repeat(4096));
    let cases = [
        (vec!["echo", "a", ">&2"], 0, finished("    c1: a\n    c1:\n", 0)),
        (vec!["-service=^web$", "-shell=false", "printf", "$HOME;"], 0, finished("    c1: $HOME;\n", 0)),
        (vec!["-service=^w1$", "-prefix=/a/b/", "printf %04097d 7; exit 3"], 2, finished(&long, 3)),
        (vec!["-shell=false", "/no/such/program"], 2, finished("", 255)),
        (vec!["-node=n1", "true"], 0, "0 / 0 node(s) completed / acknowledged\n".to_owned()),
    ];
    std::thread::scope(|scope| {
        for (arguments, code, output) in cases {
            scope.spawn(move || assert_eq!(run(server, "", &[vec!["exec", WAIT], arguments].concat()), (code, output)));
        }
    });
    home.logged("ignoring remote exec event");
    server.get("/v1/kv/?keys").expect(200, "[]");
    assert_eq!(server.get("/v1/session/list").json(), json!([]));
    assert_eq!(client.get("/v1/event/list").json(), json!([]));
}

#[test]
fn a_silent_script_sends_heartbeats_and_outlives_an_interrupt() {
    let home = Home::dev().config(ENABLED);
    let agent = home.start();
    let wait_for_go = "for _ in $(seq 600); do [ -e go ] && break; sleep 0.1; done";
    let script = format!("#!/bin/sh\ncd {:?}\n{wait_for_go}\nseq 100000 && touch done\n", home.path());
    let mut command = Command::new(env!("CARGO_BIN_EXE_curule"))
        .args(["exec", "-http-addr", &agent.http.to_string(), WAIT, "-"])
        .stdin(File::open(home.write("script", &script)).expect("it was written"))
        .spawn()
        .expect("the binary runs");
    wait_until("there is a heartbeat", || agent.get("/v1/kv/_rexec/?keys").send().text().contains("/n1/out/00000"));
    kill(Pid::from_raw(command.id().cast_signed()), Signal::SIGINT).expect("the command runs");
    assert_eq!(command.wait().expect("it is our child").code(), Some(1));
    home.write("go", "");
    wait_until("the script has ended", || home.path().join("done").exists());
    agent.get("/v1/kv/_rexec/?keys").status(404);
}

#[test]
fn a_job_runs_in_another_datacenter() {
    let (_home, near) = datacenters::server("dc1", "a1", ENABLED, None);
    let (_home, far) = datacenters::server("dc2", "b1", ENABLED, None);
    datacenters::federate(&near, &far);
    wait_until("dc2 has a server", || near.get("/v1/health/service/consul?dc=dc2").send().text().contains("passing"));
    let expected = "==> b1: finished with exit code 0\n1 / 1 node(s) completed / acknowledged\n";
    assert_eq!(run(&near, "", &["exec", WAIT, "-datacenter=dc2", "true"]), (0, expected.to_owned()));
}
