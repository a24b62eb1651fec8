//! `debug`: records an agent's configuration, logs, metrics and profiles, in the layout of Consul's debug archives.
//!
//! Invariants: a part that fails is reported and does not stop the others. An interrupt saves what has been recorded.

mod bundle;

use std::cell::RefCell;
use std::error::Error;
use std::fmt::Display;
use std::io::Write as _;
use std::time::{Duration, SystemTime};

use go::flags::{Flag, Kind};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, timeout};
use wire::duration::GoDuration;
use wire::http_api::PROFILE_SPAN_MAX;
use wire::time::GoTime;

use self::bundle::Bundle;
use crate::client::{CLIENT, Client, Path, Request};
use crate::text::indented;
use crate::{Command, Exit, Invocation, Io};

const FLAGS: &[Flag] = &[
    Flag::new(
        "capture",
        Kind::List,
        "What to record: metrics, logs, pprof, host, agent or members. May be given several times. The default is all.",
    ),
    Flag::new("interval", Kind::Duration, "Time between two profiles of memory and threads.").or("30s"),
    Flag::new("duration", Kind::Duration, "How long to record.").or("5m0s"),
    Flag::new("archive", Kind::Bool, "Pack the files into a .tar.gz archive instead of leaving a directory.")
        .or("true"),
    Flag::new("output", Kind::Text, "Path of the result, without .tar.gz. The default is consul-debug-<time>."),
    Flag::new("since", Kind::Text, "Not supported.").hidden(),
];

pub(crate) const COMMANDS: &[Command] = &[Command {
    path: "debug",
    synopsis: "Collects logs, metrics and profiles into a file",
    shape: "[options]",
    about: "Records an agent's configuration, members, logs, metrics and profiles. With ACLs, the token \
            needs\nagent:read and operator:read. An interrupt ends the recording and saves it.\n\n    $ {name} debug \
            -duration=1m -capture=logs -capture=metrics\n\nTokens and keys are left out, but names and addresses are \
            not. Look through the archive before\nyou share it.",
    flags: &[FLAGS, CLIENT],
    run: Some(run),
}];

const TARGETS: [&str; 6] = ["metrics", "logs", "pprof", "host", "agent", "members"];
/// An older name of `members`.
const CLUSTER: &str = "cluster";
const DURATION_MIN: GoDuration = GoDuration::from_secs(10);
const INTERVAL_MIN: GoDuration = GoDuration::from_secs(5);
/// Added to the duration, so that the last interval is included.
const GRACE: Duration = Duration::from_secs(2);
/// How long after the end of the recording the agent may take to deliver it.
const DELIVERY_WAIT: Duration = Duration::from_secs(60);

/// What to record, and where.
struct Plan {
    agent_version: String,
    is_server: bool,
    interval: GoDuration,
    duration: GoDuration,
    targets: Vec<String>,
    bundle: Bundle,
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    if !invocation.parsed.arguments.is_empty() {
        return Err("==> debug: Too many arguments provided, expected 0".into());
    }
    if !invocation.parsed.text("since").is_empty() {
        return Err("==> -since is not supported yet; run hcdiag to collect past logs".into());
    }
    invocation.connect_with_prefix("==> Error connecting to Consul agent")?;
    let plan = &Plan::of(invocation).map_err(|error| format!("==> Capture validation failed: {error}"))?;
    invocation.block_on_with_io(async |client, io| Recording { plan, client, io: RefCell::new(io) }.run().await)?;
    plan.write_index().map_err(|error| format!("==> Error creating index document: {error}"))?;
    plan.bundle.finish().map_err(|error| format!("==> Archive creation failed: {error}"))?;
    invocation.io.say(format_args!("    Saved debug archive: {}", plan.bundle.path().display()));
    Ok(0)
}

impl Plan {
    fn of(invocation: &mut Invocation<'_>) -> Result<Plan, String> {
        let (interval, duration) = (invocation.duration("interval"), invocation.duration("duration"));
        for (name, given, min) in [("duration", duration, DURATION_MIN), ("interval", interval, INTERVAL_MIN)] {
            if given < min {
                return Err(format!("{name} must be longer than {min}"));
            }
        }
        if duration < interval {
            return Err(format!("duration ({duration}) must be longer than interval ({interval})"));
        }
        let agent = invocation.attempt(Request::get("/v1/agent/self")).map_err(|complaint| complaint.text)?;
        if agent.as_ref().is_ok_and(|answer| answer.is_filtered()) {
            return Err("error querying target agent: Permission denied: the token lacks agent:read".to_owned());
        }
        let agent: Value = agent
            .and_then(|answer| answer.json())
            .map_err(|error| format!("error querying target agent: {error}. verify connectivity and agent address"))?;
        let version = agent["Config"]["Version"].as_str().ok_or("agent response did not contain version key")?;
        let targets = targets(invocation, &agent["DebugConfig"])?;
        let output = match invocation.parsed.text("output") {
            "" => format!("consul-debug-{}", file_time()),
            given => given.to_owned(),
        };
        let bundle = Bundle::create(&output, invocation.parsed.bool("archive"))?;
        let is_server = agent["Config"]["Server"] == true;
        Ok(Plan { agent_version: version.to_owned(), is_server, interval, duration, targets, bundle })
    }

    fn wants(&self, target: &str) -> bool {
        self.targets.iter().any(|given| given == target || (given == CLUSTER && target == "members"))
    }

    fn span(&self) -> Duration {
        self.duration.to_std() + GRACE
    }

    fn write_index(&self) -> std::io::Result<()> {
        let index = json!({
            "Version": 1,
            "AgentVersion": self.agent_version,
            "Interval": self.interval.to_string(),
            "Duration": GoDuration::from(self.span()).to_string(),
            "Targets": self.targets,
        });
        self.bundle.file("index.json")?.write_all(indented(&index.to_string(), "\t").as_bytes())
    }
}

/// The targets that are asked for, without those that the agent's configuration rules out.
fn targets(invocation: &mut Invocation<'_>, config: &Value) -> Result<Vec<String>, String> {
    let mut targets = invocation.parsed.list("capture");
    if let Some(unknown) = targets.iter().find(|target| *target != CLUSTER && !TARGETS.contains(&target.as_str())) {
        return Err(format!("target not found: {unknown}"));
    }
    if targets.is_empty() {
        targets = TARGETS.map(str::to_owned).into();
    }
    let has_profiles = config["EnableDebug"] == true || config["ACLsEnabled"] == true;
    if !has_profiles && targets.extract_if(.., |target| target == "pprof").count() > 0 {
        let advice = "Set enable_debug to true on target agent to enable profiling.";
        invocation.io.complain(format_args!("[WARN] Unable to capture pprof. {advice}"));
    }
    Ok(targets)
}

struct Recording<'a> {
    plan: &'a Plan,
    client: Client,
    /// Shared by the parts, which run concurrently on one thread.
    io: RefCell<&'a mut Io>,
}

impl Recording<'_> {
    async fn run(&self) {
        let (plan, interrupted) = (self.plan, platform::signals::ended_by());
        self.say("==> Starting debugger and capturing static information...");
        self.say(format_args!("     Agent Version: '{}'", plan.agent_version));
        self.say(format_args!("          Interval: '{}'", plan.interval));
        self.say(format_args!("          Duration: '{}'", plan.duration));
        self.say(format_args!("            Output: '{}'", plan.bundle.path().display()));
        self.say(format_args!("           Capture: '{}'", plan.targets.join(", ")));
        tokio::select! {
            () = self.record() => {}
            () = tokio::time::sleep(plan.span() + DELIVERY_WAIT) => self.warn("the agent did not answer in time"),
            _ = interrupted => self.warn("stopping collection due to shutdown signal"),
        }
    }

    async fn record(&self) {
        let plan = self.plan;
        // Compat: a server's archive lists the WAN pool. A client agent has only the LAN pool.
        let members = Request::get("/v1/agent/members").with_some("wan", if plan.is_server { "1" } else { "" });
        for (target, request) in
            [("host", Request::get("/v1/agent/host")), ("agent", Request::get("/v1/agent/self")), ("members", members)]
        {
            self.save(target, &format!("{target}.json"), request.with("pretty", "")).await;
        }
        if !["metrics", "logs", "pprof"].iter().any(|target| plan.wants(target)) {
            return;
        }
        let endless = async {
            tokio::join!(
                self.save("logs", "consul.log", Request::get("/v1/agent/monitor").with("loglevel", "TRACE")),
                self.save("metrics", "metrics.json", Request::get("/v1/agent/metrics/stream")),
                self.save_at_intervals(),
            )
        };
        let timed =
            |name, span: Duration| profile(name).with("seconds", span.min(PROFILE_SPAN_MAX).as_secs().to_string());
        let _ = tokio::join!(
            timeout(plan.span(), endless),
            self.save("pprof", "profile.prof", timed("profile", plan.span())),
            self.save("pprof", "trace.out", timed("trace", plan.interval.to_std())),
        );
    }

    async fn save_at_intervals(&self) {
        self.say(format_args!("==> Beginning capture interval {} (0)", now().for_people()));
        let mut ticks = tokio::time::interval(self.plan.interval.to_std());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for number in 0..u64::MAX {
            ticks.tick().await;
            let (directory, mut is_complete) = (file_time(), true);
            for name in ["heap", "goroutine"] {
                is_complete &= self.save("pprof", &format!("{directory}/{name}.prof"), profile(name)).await;
            }
            if is_complete {
                self.say(format_args!("==> Capture successful {} ({number})", now().for_people()));
            }
        }
    }

    /// Writes a response to a file as it arrives, if its target is wanted. Returns false if that fails.
    async fn save(&self, target: &str, name: &str, request: Request) -> bool {
        !self.plan.wants(target)
            || self.download(name, request).await.map_err(|error| self.warn(format_args!("{name}: {error}"))).is_ok()
    }

    async fn download(&self, name: &str, request: Request) -> Result<(), Box<dyn Error>> {
        let (_, mut body) = self.client.open(request).await?;
        let mut file = self.plan.bundle.file(name)?;
        while let Some(frame) = body.frame().await {
            file.write_all(&frame?.into_data().unwrap_or_default())?;
        }
        Ok(())
    }

    fn say(&self, line: impl Display) {
        self.io.borrow_mut().say(line);
    }

    fn warn(&self, error: impl Display) {
        self.io.borrow_mut().complain(format_args!("==> Error encountered during collection: {error}"));
    }
}

fn profile(name: &str) -> Request {
    Request::get(Path::to("/debug/pprof/", name))
}

fn now() -> GoTime {
    GoTime::from_unix(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed(), 0)
}

/// The time for use in file names: `2026-01-31T12-00-00Z`.
fn file_time() -> String {
    now().to_string().replace(':', "-")
}
