//! `exec`: runs a command on many nodes and prints their output.
//!
//! Invariants: a node's output is printed in order, before its exit code. The job's keys are deleted at the end, also
//! after an interrupt.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use agent::features::exec::{EVENT, JOB_KEY, Job, Notice, Progress};
use cli::client::{CLIENT, Client, Failure, Path, Request, SERVER};
use cli::event::{FILTERS, Filters};
use cli::lock::Session;
use cli::{Command, CommandError, Exit, Invocation, Io};
use go::flags::{Flag, Kind};
use serde_json::{Value, json};
use state::kv::Octets;
use tokio::time::Instant;
use wire::duration::GoDuration;

const FLAGS: &[Flag] = &[
    Flag::new("prefix", Kind::Text, "KV prefix under which the job and its output are stored.").or("_rexec"),
    Flag::new("shell", Kind::Bool, "Run the command in a shell.").or("true"),
    Flag::new("wait", Kind::Duration, "Stop when no node has reported anything for this long.").or("2s"),
    Flag::new("wait-repl", Kind::Duration, "Time for the job to reach all servers before it is announced.").or("200ms"),
    Flag::new("verbose", Kind::Bool, "Print each step."),
];

pub(crate) const COMMANDS: &[Command] = &[Command {
    path: "exec",
    synopsis: "Runs a shell command on many nodes",
    shape: "[options] [-|command...]",
    about: "Runs a command on the nodes whose agents have disable_remote_exec = false. Regular expressions on\nnode, \
            service and tag narrow down the nodes. With '-', a script is read from stdin.\n\nThe exit code is 2 if the \
            command failed or did not finish on some node.",
    flags: &[FLAGS, FILTERS, CLIENT, SERVER],
    run: Some(run),
}];

/// What the command line asks for.
struct Plan {
    job: Job,
    filters: Filters,
    prefix: String,
    datacenter: String,
    replication_wait: Duration,
    verbose: bool,
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let plan = Plan {
        job: job(invocation)?,
        filters: Filters::of(&invocation.parsed)?,
        prefix: invocation.parsed.text("prefix").to_owned(),
        datacenter: invocation.parsed.text("datacenter").to_owned(),
        replication_wait: invocation.duration("wait-repl").to_std(),
        verbose: invocation.parsed.bool("verbose"),
    };
    let agent = invocation.attempt(Request::get("/v1/agent/self"))?.and_then(|answer| answer.json::<Value>());
    let agent = agent.map_err(|failure| format!("Error querying Consul agent: {failure}"))?;
    invocation.block_on_with_io(async |client, io| Execution { plan, client, io }.run(&agent["Config"]).await)?
}

fn job(invocation: &mut Invocation<'_>) -> Result<Job, CommandError> {
    let mut job = Job { wait_ns: invocation.duration("wait").nanos(), ..Job::default() };
    match (invocation.parsed.arguments.join(" ").as_str(), invocation.parsed.bool("shell")) {
        ("-", false) => return Err("Cannot configure -shell=false when reading from stdin".into()),
        ("-", true) => job.script = Octets(invocation.data_bytes("-")?.into()),
        (line, true) => line.clone_into(&mut job.command),
        (_, false) => job.args.clone_from(&invocation.parsed.arguments),
    }
    if job.command.is_empty() && job.args.is_empty() && job.script.0.is_empty() {
        return Err(CommandError::with_help("Must specify a command to execute"));
    }
    Ok(job)
}

/// Numbers of nodes.
#[derive(Default)]
struct Tally {
    acknowledged: usize,
    completed: usize,
    succeeded: usize,
}

struct Execution<'a> {
    plan: Plan,
    client: Client,
    io: &'a mut Io,
}

impl Execution<'_> {
    async fn run(mut self, agent: &Value) -> Exit {
        let interrupted = platform::signals::ended_by();
        let session = self.session(agent).await.map_err(|failure| format!("Failed to create session: {failure}"))?;
        self.step(format_args!("Created remote execution session: {}", session.id));
        let notice = Notice { prefix: self.plan.prefix.clone(), session: session.id.clone() };
        let work = async {
            self.announce(&notice).await?;
            let code = self.collect(&notice.directory()).await;
            code.map_err(|failure| format!("Failed to read results: {failure}").into())
        };
        let exit = tokio::select! {
            exit = work => exit,
            _ = interrupted => Ok(1),
        };
        session.end().await;
        exit
    }

    async fn session(&mut self, agent: &Value) -> Result<Session, Failure> {
        let [node, own] = ["NodeName", "Datacenter"].map(|field| agent[field].as_str().unwrap_or_default());
        let datacenter = self.plan.datacenter.clone();
        if datacenter.is_empty() || datacenter == own {
            return Session::open(&self.client, json!({ "Name": "Remote Exec", "Behavior": "delete" })).await;
        }
        // A session needs a node in its own datacenter, and our agent is not one.
        self.step("Remote exec in foreign datacenter, using Session TTL");
        let servers = Request::get("/v1/health/service/consul").with("passing", "1");
        let servers: Value = self.client.ask(servers).await?.json()?;
        let Some(server) = servers[0]["Node"]["Node"].as_str() else {
            return Err(Failure::Answer("Failed to find Consul server in remote datacenter".to_owned()));
        };
        self.step(format_args!("Binding session to remote node {server}@{datacenter}"));
        let name = format!("Remote Exec via {node}@{own}");
        Session::open(&self.client, json!({ "Name": name, "Behavior": "delete", "Node": server, "NodeChecks": [] }))
            .await
    }

    /// Stores the job and tells the agents.
    async fn announce(&mut self, notice: &Notice) -> Result<(), CommandError> {
        let key = notice.directory() + JOB_KEY;
        let store = Request::put(Path::to_parts("/v1/kv/", &key)).with("acquire", &notice.session);
        let stored = async { self.client.ask(store.json(&self.plan.job)?).await }.await;
        if !stored.map_err(|failure| format!("Failed to create job file: {failure}"))?.says_true() {
            return Err(format!("Failed to create job file: failed to acquire key {key}").into());
        }
        self.step("Uploaded remote execution spec");
        tokio::time::sleep(self.plan.replication_wait).await;
        let payload = wire::json::to_vec(notice).expect("two strings can be encoded");
        let fired = self.plan.filters.fire(&self.client, EVENT, payload).await;
        let id = fired.map_err(|failure| format!("Failed to fire event: {failure}"))?;
        self.step(format_args!("Fired remote execution event: {id}"));
        Ok(())
    }

    /// Prints the agents' reports until they stop coming. Returns the exit code.
    async fn collect(&mut self, directory: &str) -> Result<i32, Failure> {
        let (started, wait) = (Instant::now(), GoDuration(self.plan.job.wait_ns).to_std());
        let mut seen = BTreeSet::from([JOB_KEY.to_owned()]);
        let (mut tally, mut index, mut deadline) = (Tally::default(), 0, started + wait);
        while let Ok(listed) = tokio::time::timeout_at(deadline, self.list(directory, &mut index)).await {
            let keys = listed?;
            let new = keys.iter().filter_map(|key| key.strip_prefix(directory));
            let new = new.filter(|key| !seen.contains(*key) && seen.insert((*key).to_owned()));
            let reports: BTreeSet<_> = new.map(|key| (Progress::parse(key), key)).collect();
            for (report, key) in reports {
                match report {
                    Some((node, progress)) => self.show(node, progress, &[directory, key].concat(), &mut tally).await?,
                    None => self.io.complain(format_args!("Unknown key '{key}', ignoring.")),
                }
                // A running job sends a heartbeat after `wait`, which needs time to arrive.
                deadline = Instant::now() + if tally.completed < tally.acknowledged { wait * 2 } else { wait };
            }
        }
        self.io.say(format_args!("{} / {} node(s) completed / acknowledged", tally.completed, tally.acknowledged));
        self.step(format_args!("Completed in {:.2} seconds", started.elapsed().as_secs_f64()));
        Ok(if tally.succeeded < tally.acknowledged { 2 } else { 0 })
    }

    /// Waits for a change after `index`, and advances it.
    async fn list(&self, directory: &str, index: &mut u64) -> Result<Vec<String>, Failure> {
        let request = Request::get(Path::to_parts("/v1/kv/", directory)).with("keys", "");
        let answer = self.client.ask(request.with("index", index.to_string()).or_missing()).await?;
        if answer.missing {
            return Err(Failure::Answer("the job's keys are gone; its session may have been invalidated".to_owned()));
        }
        *index = answer.index();
        answer.json()
    }

    async fn show(&mut self, node: &str, progress: Progress, key: &str, tally: &mut Tally) -> Result<(), Failure> {
        if progress == Progress::Acknowledged {
            tally.acknowledged += 1;
            self.step(format_args!("==> {node}: acknowledged"));
            return Ok(());
        }
        let value = self.client.ask(Request::get(Path::to_parts("/v1/kv/", key)).with("raw", "")).await?.body;
        if progress == Progress::Exited {
            tally.completed += 1;
            tally.succeeded += usize::from(value == "0");
            self.io.say(format_args!("==> {node}: finished with exit code {}", value.escape_ascii()));
        } else if value.is_empty() {
            self.step(format_args!("==> {node}: heartbeat received"));
        } else {
            // Compat: output that ends with a newline is followed by a line with only the node's name.
            let label = format!("    {node}: ");
            let lines = value.split(|byte| *byte == b'\n').flat_map(|line| [label.as_bytes(), line, b"\n"]);
            self.io.say_octets(lines.collect::<Vec<_>>().concat().trim_ascii_end());
        }
        Ok(())
    }

    fn step(&mut self, line: impl Display) {
        if self.plan.verbose {
            self.io.say(line);
        }
    }
}
