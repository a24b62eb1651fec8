//! The agent raises its limit of open files. Programs that it starts get the settings that the agent was started with.

use std::fs;

use nix::sys::resource::{Resource, getrlimit};

use crate::harness::{Home, wait_until};

/// Starts the agent with this soft limit of open files, and a socket that only the agent may use.
const LIMITED: [&str; 6] =
    ["env", "NOTIFY_SOCKET=/no/such/socket", "sh", "-c", "ulimit -Sn 777 && exec \"$@\"", "limited"];
const SAY: &str = "ulimit -Sn; grep THP_enabled /proc/self/status; echo ${NOTIFY_SOCKET-unset}";

#[test]
fn programs_inherit_what_the_agent_was_started_with() {
    let home = Home::dev();
    let handled = home.path().join("handled");
    let home = home
        .config(&format!(
            r#"
            enable_local_script_checks = true
            checks = [
              {{ id = "says" name = "says" args = ["sh", "-c", "{SAY}"] interval = "1s" }},
              {{ id = "fails" name = "fails" args = ["/proc/version"] interval = "1s" }},
            ]
            watches = [{{ type = "nodes" args = ["sh", "-c", "{{ {SAY}; }} > {}"] }}]"#,
            handled.display()
        ))
        .under(&LIMITED);
    let agent = home.start();

    let limits = fs::read_to_string(format!("/proc/{}/limits", agent.pid)).expect("the agent runs");
    let files = limits.lines().find(|line| line.starts_with("Max open files")).expect("Linux limits files");
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("Linux limits files");
    assert_eq!(files.split_whitespace().nth(3), Some(hard.to_string().as_str()), "{files}");

    let own = fs::read_to_string("/proc/self/status").expect("this process runs");
    let huge_pages = own.lines().find(|line| line.starts_with("THP_enabled")).unwrap_or_default();
    let expected = format!("777\n{huge_pages}\nunset\n");
    let output = |id: &str| agent.get("/v1/agent/checks").json()[id]["Output"].as_str().unwrap_or_default().to_owned();
    wait_until("the check has run", || !output("says").is_empty());
    assert_eq!(output("says"), expected);
    wait_until("the handler has run", || fs::read_to_string(&handled).is_ok_and(|said| said.ends_with("unset\n")));
    assert_eq!(fs::read_to_string(&handled).expect("it was there"), expected);
    wait_until("the reason is there", || !output("fails").is_empty());
    assert_eq!(output("fails"), "fork/exec /proc/version: permission denied");
}
