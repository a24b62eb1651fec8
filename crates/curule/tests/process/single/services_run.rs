//! `services run` registers a program while it runs, and takes it out of discovery before it stops it.

mod addresses;
mod files;
mod processes;
mod registration;

use std::fs;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::Value;

use crate::harness::{Home, Process, wait_until};

/// `services run` in a process group of its own, as a shell would start it.
struct Run {
    child: Child,
    folder: PathBuf,
}

impl Run {
    /// The script runs in `folder`. The run's errors go to the file `errors` there.
    fn start(home: &Home, http: SocketAddr, folder: &str, arguments: &[&str], script: &str) -> Run {
        Run::spawn(home, folder, Run::command(&[], &http.to_string(), arguments, script))
    }

    /// `prefix` is a command that executes the run.
    fn command(prefix: &[&str], agent: &str, arguments: &[&str], script: &str) -> Command {
        let mut command = Command::new("env");
        command
            .arg("--default-signal")
            .args(prefix)
            .args([env!("CARGO_BIN_EXE_curule"), "services", "run"])
            .arg(format!("-http-addr={agent}"))
            .args(arguments)
            .args(["--", "sh", "-c", script])
            .stdin(Stdio::null());
        command
    }

    fn spawn(home: &Home, folder: &str, mut command: Command) -> Run {
        let folder = home.path().join(folder);
        fs::create_dir(&folder).expect("it is new");

        let child = command
            .current_dir(&folder)
            .stdout(Stdio::null())
            .stderr(fs::File::create(folder.join("errors")).expect("the folder exists"))
            .process_group(0)
            .spawn();
        Run { child: child.expect("the binary was built"), folder }
    }

    #[track_caller]
    fn await_file(&self, file: &str) {
        wait_until(&format!("the program writes {file:?}"), || self.has(file));
    }

    #[track_caller]
    fn await_message(&self, text: &str) {
        wait_until(&format!("the run says {text:?}"), || self.errors().contains(text));
    }

    /// The process whose ID the program writes to this file.
    #[track_caller]
    fn process(&self, file: &str) -> Pid {
        let read = || fs::read_to_string(self.folder.join(file)).ok()?.trim().parse().ok();
        wait_until(&format!("the program writes {file:?}"), || read().is_some());
        Pid::from_raw(read().expect("it was there"))
    }

    fn has(&self, file: &str) -> bool {
        self.folder.join(file).exists()
    }

    fn errors(&self) -> String {
        fs::read_to_string(self.folder.join("errors")).expect("it was created")
    }

    /// A terminal sends Ctrl-C to the whole group.
    fn signal(&self, signal: Signal) {
        killpg(Pid::from_raw(self.child.id().cast_signed()), signal).expect("it runs");
    }

    fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("it is our child").is_some()
    }

    #[track_caller]
    fn exit_code(&mut self) -> Option<i32> {
        wait_until("the run ends", || self.has_ended());
        self.child.wait().expect("it has ended").code()
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// It records its start and the request to stop, and then exits with 7.
const PROGRAM: &str = "trap 'touch stopped; exit 7' TERM INT; touch started; for _ in $(seq 1200); do sleep 0.1; done";

fn instances(agent: &Process, query: &str) -> Vec<Value> {
    agent.get(format!("/v1/health/service/web?{query}")).json().as_array().expect("it is a list").clone()
}

fn check_ids(agent: &Process) -> Vec<String> {
    let checks = agent.get("/v1/agent/checks").json();
    let ids = checks.as_object().expect("it is a map").keys();
    ids.filter(|id| !id.starts_with("_run:")).cloned().collect()
}

const ROOT: &str = "9b4c5f0e-6d0a-4d3a-8f0e-2f6f1f2c7a11";

/// Starts an agent that denies by default.
fn start_with_acls(home: Home) -> (Home, Process) {
    let acl = format!(r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = {ROOT:?} }} }}"#);
    let home = home.config(&acl);
    let agent = home.start_alone();

    let read_token = || agent.get("/v1/acl/token/self").header("X-Consul-Token", ROOT).send();
    wait_until("the first token is there", || read_token().code == 200);
    (home, agent)
}

/// Returns the accessor and the secret of a token with the service identity `web`.
fn token_for_web(agent: &Process) -> [String; 2] {
    let request = agent.put("/v1/acl/token", r#"{"ServiceIdentities": [{"ServiceName": "web"}]}"#);
    let token = request.header("X-Consul-Token", ROOT).json();
    ["AccessorID", "SecretID"].map(|field| token[field].as_str().expect("it has one").to_owned())
}

#[track_caller]
fn await_passing(agent: &Process, port: u64) {
    wait_until("the instance passes", || instances(agent, "passing").iter().any(|it| it["Service"]["Port"] == port));
}

#[test]
fn the_instance_leaves_discovery_before_the_program_stops() {
    let home = Home::dev();
    let agent = home.start();

    for signal in [Signal::SIGINT, Signal::SIGTERM] {
        let mut run = Run::start(&home, agent.http, signal.as_str(), &["-name=web", "-port=80", "-drain=1h"], PROGRAM);
        await_passing(&agent, 80);
        wait_until("the program runs", || run.has("started"));

        run.signal(signal);
        wait_until("the instance is critical", || instances(&agent, "passing").is_empty());
        assert_eq!((instances(&agent, "").len(), run.has("stopped")), (1, false));

        // A signal counts only once the first one is a second old.
        wait_until("another signal ends the wait", || {
            run.signal(signal);
            run.has_ended()
        });
        assert_eq!(run.exit_code(), Some(7));
        assert!(run.has("stopped") && instances(&agent, "").is_empty());
    }
}

#[test]
fn the_end_of_the_program_is_passed_on() {
    let home = Home::dev();
    let agent = home.start();
    let file = home.write("web.hcl", r#"service { name = "web" check { ttl = "1m" } }"#).display().to_string();

    assert_eq!(Run::start(&home, agent.http, "exit", &[&file], "exit 3").exit_code(), Some(3));
    assert!(instances(&agent, "").is_empty());

    let arguments = ["-name=web", "-drain=0s", "-grace=100ms"];
    let mut deaf = Run::start(&home, agent.http, "deaf", &arguments, "trap '' TERM; touch started; sleep 120");
    wait_until("the program runs", || deaf.has("started"));
    deaf.signal(Signal::SIGTERM);
    assert_eq!(deaf.exit_code(), Some(137));
    assert!(instances(&agent, "").is_empty());
}

#[test]
fn the_program_outlasts_an_agent_that_forgets_it() {
    let home = Home::dev();
    let agent = home.start();
    let http = agent.http;
    let run = Run::start(&home, http, "run", &["-name=web", "-port=80"], PROGRAM);
    await_passing(&agent, 80);

    agent.put("/v1/agent/service/deregister/web", "").status(200);
    await_passing(&agent, 80);

    agent.crash();
    wait_until("the run misses the agent", || run.errors().contains("will retry"));
    let late = Run::start(&home, http, "late", &["-name=other"], PROGRAM);
    wait_until("a program starts without the agent", || late.has("started"));
    assert!(!run.has("stopped"));
}

#[test]
fn a_replaced_run_leaves_its_successor_alone() {
    let home = Home::dev();
    let agent = home.start();
    let mut old = Run::start(&home, agent.http, "old", &["-name=web", "-port=80", "-drain=0s"], PROGRAM);
    await_passing(&agent, 80);

    let _new = Run::start(&home, agent.http, "new", &["-name=web", "-port=81"], PROGRAM);
    await_passing(&agent, 81);
    wait_until("the old run notices", || old.errors().contains("has replaced"));
    let before = instances(&agent, "passing");

    old.signal(Signal::SIGTERM);
    assert_eq!(old.exit_code(), Some(7));
    assert_eq!(instances(&agent, "passing"), before);
}

#[test]
fn a_plain_registration_takes_the_id_over_only_with_another_port() {
    let home = Home::dev();
    let agent = home.start();
    let mut run = Run::start(&home, agent.http, "run", &["-name=web", "-port=80", "-drain=0s"], PROGRAM);
    await_passing(&agent, 80);
    let checks_after = |service| {
        agent.put("/v1/agent/service/register", service).status(200);
        agent.get("/v1/agent/checks").json().as_object().unwrap().len()
    };

    assert_eq!(checks_after(r#"{"Name": "web", "Port": 80, "Tags": ["new"]}"#), 1);
    assert_eq!(checks_after(r#"{"Name": "web", "Port": 80, "Address": "127.0.0.1"}"#), 1);
    assert_eq!(checks_after(r#"{"Name": "web", "Port": 81}"#), 0);
    wait_until("the run notices", || run.errors().contains("has replaced"));

    run.signal(Signal::SIGTERM);
    assert_eq!(run.exit_code(), Some(7));
    assert_eq!(agent.get("/v1/agent/service/web").status(200).json()["Port"], 81);
}

#[test]
fn a_killed_run_ends_its_program_and_its_instance() {
    let home = Home::dev();
    let agent = home.start();
    let run = Run::start(&home, agent.http, "run", &["-name=web", "-port=80"], PROGRAM);
    await_passing(&agent, 80);
    wait_until("the program runs", || run.has("started"));

    run.signal(Signal::SIGKILL);
    wait_until("the program ends", || run.has("stopped"));
    wait_until("the instance is critical", || instances(&agent, "passing").is_empty());
}

#[test]
fn the_children_of_the_program_get_their_grace_and_no_more() {
    let home = Home::dev();
    let agent = home.start();
    // The signal would also end a running `seq`, and with it the loop.
    let script = "rounds=$(seq 1200)
        (trap 'sleep 0.5; touch finished' TERM; touch started; for _ in $rounds; do sleep 0.1; done) & wait";
    let mut run = Run::start(&home, agent.http, "run", &["-name=web", "-drain=0s", "-grace=3s"], script);
    wait_until("the child runs", || run.has("started"));

    run.signal(Signal::SIGTERM);
    assert_eq!(run.exit_code(), Some(143));
    assert!(run.has("finished") && run.errors().contains("killing it"), "{}", run.errors());
}

#[test]
fn bad_input_starts_no_program() {
    let home = Home::dev();
    let agent = home.start();
    let script = home.write("script.hcl", r#"service { name = "web" check { args = ["true"] interval = "1s" } }"#);
    let script = script.to_str().unwrap();
    let cases: [(&[&str], &str); 9] = [
        (&[script], "Scripts are disabled"),
        (&[script, script], "twice"),
        (&["-name=web", "-port=99999"], "between 0 and 65535"),
        (&[], "Give -name or a definition file"),
        (&["-name=web", "-check=/health"], "needs -port"),
        (&["-port=80", "web.hcl"], "-port needs -name"),
        (&["-name=web", "-drain=-1s"], "must not be negative"),
        (&["-name=web", "-signal=STOP"], "-signal must be TERM"),
        (&["-name=web", "-meta=consul-key=1"], "Error registering service \"web\""),
    ];

    for (at, (arguments, error)) in cases.into_iter().enumerate() {
        let mut run = Run::start(&home, agent.http, &at.to_string(), arguments, PROGRAM);
        assert_eq!((run.exit_code(), run.has("started")), (Some(1), false), "{arguments:?}");
        assert!(run.errors().contains(error), "{}", run.errors());
    }
    assert!(instances(&agent, "").is_empty());
}

#[test]
fn a_program_that_cannot_start_leaves_the_instance_with_its_id_alone() {
    let home = Home::dev();
    let agent = home.start();
    agent.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#).status(200);
    let text = home.write("text", "not executable");

    for (program, reason) in [
        ("no-such-program", "executable file not found in $PATH"),
        ("/no/such/program", "no such file or directory"),
        (text.to_str().unwrap(), "permission denied"),
    ] {
        let words = ["services", "run", &format!("-http-addr={}", agent.http), "-name=web", "-port=81", "--", program];
        let output = Command::new(env!("CARGO_BIN_EXE_curule")).args(words).output().unwrap();

        assert_eq!(output.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
        assert_eq!(agent.get("/v1/agent/service/web").status(200).json()["Port"], 80);
    }
}
