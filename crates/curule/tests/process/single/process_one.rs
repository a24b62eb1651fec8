//! The agent as process 1 of its own PID namespace, without an init program.

use std::fs;

use conformance::json;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::harness::{Home, wait_until};
use crate::netns::in_own_network;

fn children(parent: &str) -> Vec<String> {
    let listed = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap_or_default();
    listed.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn orphans_are_reaped_and_signals_reach_the_agent() {
    in_own_network(|_| {
        let home = Home::dev().config("enable_script_checks = true skip_leave_on_interrupt = false").under(&[
            "unshare",
            "--pid",
            "--fork",
            "--mount-proc",
        ]);
        let mut agent = home.start();
        let [first] = &children(&agent.pid.to_string())[..] else { panic!("`unshare` has one child") };
        let runs = home.write("runs", "");
        let script = format!("true & echo >> {}", runs.display());
        let check = json!({"Name": "orphans", "Args": ["sh", "-c", script], "Interval": "1s"});
        agent.put_json("/v1/agent/check/register", &check).status(200);
        wait_until("the check has run twice", || fs::read(&runs).unwrap().len() >= 2);
        agent.put("/v1/agent/check/deregister/orphans", "").status(200);
        wait_until("only the agent is left", || children(first).len() == 1);

        kill(Pid::from_raw(first.parse().unwrap()), Signal::SIGINT).unwrap();
        assert_eq!(agent.wait(), 0, "{}", home.log());
    });
}
