//! `catalog explain`: why clients get an instance of a service, or don't. Consul has no such command.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join;
use go::flags::{Flag, Kind};
use serde::{Deserialize, Serialize};
use state::catalog::{SERF_HEALTH, join_host_port};
use state::timeline::Timeline;
use tokio::time::timeout;

use crate::catalog::history;
use crate::client::{Answer, CLIENT, Client, Failure, Path, Request, SERVER};
use crate::text::{columns, printable};
use crate::{Command, CommandError, Exit, FORMAT, Invocation};

const QUERY: &[Flag] = &[
    Flag::new(
        "all",
        Kind::Bool,
        "Ask for all instances. Otherwise only those whose checks all pass, as most clients do.",
    ),
    Flag::new("filter", Kind::Text, "Filter expression of the query."),
    Flag::new("tag", Kind::List, "Tag that the query asks for. May be given several times."),
];

pub(crate) const COMMANDS: &[Command] = &[Command {
    path: "catalog explain",
    synopsis: "Explain why a query returns the instances of a service or leaves them out",
    shape: "[options] SERVICE",
    about: "Prints every instance of a service, whether clients get it, and why.\n\n    $ {name} catalog explain -tag=v2 \
            web\n\n  The exit code is 0 if there is an instance that clients get, and 2 if there is none.",
    flags: &[QUERY, FORMAT, CLIENT, SERVER],
    run: Some(explain),
}];

/// The exit code if clients get no instance.
const NONE: i32 = 2;
const OUTPUT_CHARS_MAX: usize = 200;
/// How many entries of the timeline are shown.
const CHANGES_MAX: usize = 5;
const KNOWN_LEADER: &str = "x-consul-knownleader";
/// The agent may need a server to resolve the token.
const OWN_WAIT: Duration = Duration::from_secs(2);

const NO_INSTANCE: [&str; 3] = [
    "No instance of this service is registered, or the token may not see any.",
    "If its agent has stopped, `curule members` lists that host as left.",
    "If the servers have refused a registration, the log of that host's agent says so.",
];
const ONLY_OWN: [&str; 2] = [
    "But the catalog has no instance of this service, or the token may not see its node.",
    "A new one may not be synced yet, so ask again. If the servers have refused it, this agent's log says why.",
];

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Explained {
    node: Node,
    service: Service,
    returned: bool,
    reasons: Vec<String>,
    warnings: Vec<String>,
    checks: Option<Vec<Check>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "CheckID")]
    check_id: String,
    name: String,
    status: String,
    output: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Node {
    node: String,
    address: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Service {
    #[serde(rename = "ID")]
    id: String,
    service: String,
    address: String,
    port: i64,
    socket_path: String,
}

impl Explained {
    /// The host or the socket at which clients reach it.
    fn address(&self) -> &str {
        let own = [&self.service.socket_path, &self.service.address].into_iter().find(|own| !own.is_empty());
        own.unwrap_or(&self.node.address)
    }

    fn target(&self) -> String {
        match (self.address(), self.service.port) {
            ("", _) => "-".to_owned(),
            (address, 0) => printable(address.as_bytes()),
            (host, port) => printable(join_host_port(host, port).as_bytes()),
        }
    }
}

/// What is printed of an instance.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Instance<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    port: i64,
    returned: bool,
    reasons: &'a [String],
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    warnings: &'a [String],
}

fn explain(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error explaining the service";
    let arguments = invocation.parsed.arguments.clone();
    let [service] = arguments.as_slice() else {
        return Err("Must name one SERVICE".into());
    };
    let is_json = invocation.wants_json()?;

    let response = ask(invocation, service, is_json)?;
    let has_leader =
        response.as_ref().is_ok_and(|it| it.headers.get(KNOWN_LEADER).is_none_or(|known| known != "false"));
    if !has_leader && !is_json {
        own_instances(invocation, service).into_iter().for_each(|line| invocation.io.complain(line));
    }

    let response = response.map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
    let is_refreshed = response.headers.contains_key("x-curule-refreshed");
    let rows: Vec<Explained> = response.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
    if !has_leader {
        invocation.io.complain("No leader can be reached. This answer may be old, and lacks instances that are new.");
    }

    let changes = if has_leader && !is_json { last_changes(invocation, service) } else { Vec::new() };
    if is_json {
        let shown = rows.iter().map(|row| Instance {
            id: &row.service.id,
            node: &row.node.node,
            address: row.address(),
            port: row.service.port,
            returned: row.returned,
            reasons: &row.reasons,
            warnings: &row.warnings,
        });
        invocation.say_json(&shown.collect::<Vec<_>>())?;
    } else if rows.is_empty() {
        let own = if has_leader { own_instances(invocation, service) } else { Vec::new() };
        let advice: &[&str] = match (own.is_empty(), changes.is_empty()) {
            (false, _) => &ONLY_OWN,
            (true, true) => &NO_INSTANCE,
            // The timeline has the cause.
            (true, false) => &NO_INSTANCE[..1],
        };
        own.iter().map(String::as_str).chain(advice.iter().copied()).for_each(|line| invocation.io.complain(line));
    } else {
        invocation.io.say(table(&rows));
        let lines = rows.iter().flat_map(|row| outputs(&row.service.id, row.checks.iter().flatten()));
        lines.chain(rows.iter().flat_map(warnings)).for_each(|line| invocation.io.complain(line));

        if rows.iter().any(has_only_warnings) {
            invocation.io.complain("DNS also returns instances with a warning, unless dns_config.only_passing is set.");
        }
        if has_leader && !is_refreshed && rows.iter().any(may_have_old_output) {
            invocation.io.complain("Not all hosts have sent their current outputs, so these can be minutes old.");
            own_instances(invocation, service).into_iter().for_each(|line| invocation.io.complain(line));
        }
    }
    changes.into_iter().for_each(|line| invocation.io.complain(line));
    Ok(if rows.iter().any(|row| row.returned) { 0 } else { NONE })
}

/// If the leader cannot answer, people get what any server knows.
fn ask(invocation: &mut Invocation<'_>, service: &str, is_json: bool) -> Result<Result<Answer, Failure>, CommandError> {
    let request = |invocation: &Invocation<'_>, is_stale| {
        let parsed = &invocation.parsed;
        let mut request = Request::get(Path::to("/v1/health/explain/", service))
            .with_some("filter", parsed.text("filter"))
            .with_if(is_stale, "stale")
            .with_if(!is_json, "refresh");
        if !parsed.bool("all") {
            request = request.with("passing", "true");
        }
        parsed.list("tag").iter().fold(request, |request, tag| request.with("tag", tag))
    };

    let may_fall_back = !is_json && invocation.parsed.given("stale").is_none();
    match invocation.attempt(request(invocation, invocation.stale()))? {
        Err(Failure::Status { code: 500, .. }) if may_fall_back => invocation.attempt(request(invocation, true)),
        answer => Ok(answer),
    }
}

/// The end of the service's timeline. It is empty if there is none, or if the servers are too old to have one.
fn last_changes(invocation: &mut Invocation<'_>, service: &str) -> Vec<String> {
    let asking = async |client: Client| timeout(OWN_WAIT, client.ask(history::request(service))).await;
    let Ok(Ok(Ok(answer))) = invocation.block_on(asking) else { return Vec::new() };
    let timeline: Timeline = answer.json().unwrap_or_default();
    if timeline.entries.is_empty() {
        return Vec::new();
    }

    let count = timeline.entries.len();
    let last = &timeline.entries[count.saturating_sub(CHANGES_MAX)..];
    let title = format!("\nLast changes ({} of {count}; see `catalog history`):", last.len());
    [title, history::entries_table(last)].into_iter().chain(history::notes(&timeline)).collect()
}

/// How this agent sees its own instances of the service. The catalog may not have that yet.
fn own_instances(invocation: &mut Invocation<'_>, service: &str) -> Vec<String> {
    if invocation.parsed.given("datacenter").is_some() {
        return Vec::new();
    }
    let asking = async |client: Client| {
        let ask = |path| client.ask(Request::get(path));
        timeout(OWN_WAIT, try_join(ask("/v1/agent/services"), ask("/v1/agent/checks"))).await
    };
    let Ok(Ok(Ok((services, checks)))) = invocation.block_on(asking) else { return Vec::new() };
    let services: BTreeMap<String, Service> = services.json().unwrap_or_default();
    let checks: BTreeMap<String, Check> = checks.json().unwrap_or_default();

    let mut lines = Vec::new();
    for Service { id, .. } in services.values().filter(|own| own.service.eq_ignore_ascii_case(service)) {
        lines.push(format!("At this agent, {id} is registered."));
        lines.extend(outputs(id, checks.values().filter(|check| check.service_id == *id)));
    }
    lines
}

/// Whether `?passing` leaves this instance out only because of a warning.
fn has_only_warnings(row: &Explained) -> bool {
    let count = |status| row.checks.iter().flatten().filter(|check| check.status == status).count();
    !row.returned && count("critical") == 0 && count("warning") == row.reasons.len()
}

/// The catalog gets a new output only after `check_update_interval`, unless its agent is asked.
fn may_have_old_output(row: &Explained) -> bool {
    let is_deferred = |check: &Check| check.status != "passing" && check.check_id != SERF_HEALTH;
    row.checks.iter().flatten().any(|check| is_deferred(check) && !check.output.is_empty())
}

/// What the failing checks of an instance say. It goes to the error output, because scripts may read the table.
fn outputs<'a>(instance: &str, checks: impl Iterator<Item = &'a Check>) -> impl Iterator<Item = String> {
    checks.filter(|check| check.status != "passing" && !check.output.is_empty()).map(move |check| {
        let start: String = check.output.trim().chars().take(OUTPUT_CHARS_MAX).collect();
        format!("{instance}: {} says {}", go::quote(&check.name), go::quote(&start))
    })
}

fn warnings(row: &Explained) -> impl Iterator<Item = String> {
    row.warnings.iter().map(|warning| format!("{}: Warning: {warning}", row.service.id))
}

fn table(rows: &[Explained]) -> String {
    let mut table = vec![["Instance", "Node", "Returned", "Address", "Why"].map(str::to_owned).to_vec()];
    table.extend(rows.iter().map(|row| {
        let returned = if row.returned { "yes" } else { "no" };
        vec![row.service.id.clone(), row.node.node.clone(), returned.to_owned(), row.target(), row.reasons.join("; ")]
    }));
    columns(&table)
}

#[cfg(test)]
mod tests {
    use crate::stand_in::{FakeAgent, Reply};

    #[test]
    fn each_instance_is_explained_and_the_exit_code_says_whether_clients_get_one() {
        let agent = FakeAgent::new(|asked| match asked.parameter("tag") {
            Some("v2") => Reply::ok(
                r#"[{"Node":{"Node":"n1","Address":"::1"},"Service":{"ID":"web-1","Port":80},"Returned":true,"Reasons":["all its checks pass"]},
                {"Node":{"Node":"n2"},"Service":{"ID":"web-2"},"Returned":false,"Reasons":["a","b"],"Checks":[
                {"Name":"up","Status":"passing","Output":"ok"},{"Name":"http","Status":"critical","Output":"no\nway"}]}]"#,
            ),
            Some("v3") => Reply::ok(
                r#"[{"Node":{"Node":"n1"},"Service":{"ID":"web-1"},"Returned":false,"Reasons":["it does not have the tag"]}]"#,
            ),
            _ => Reply::ok("[]"),
        });
        let found = agent.run(&["catalog", "explain", "-tag=v2", "web/x"]);
        let expect = "Instance  Node  Returned  Address   Why\nweb-1     n1    yes       [::1]:80  all its checks pass\n\
                      web-2     n2    no        -         a; b\n";
        assert_eq!((found.code, found.out.as_str()), (0, expect));
        let note = "Not all hosts have sent their current outputs, so these can be minutes old.";
        assert_eq!(found.err, format!("web-2: \"http\" says \"no\\nway\"\n{note}\n"));
        let json = agent.run(&["catalog", "explain", "-all", "-tag=v3", "-format=json", "web"]);
        let expect = "[\n    {\n        \"ID\": \"web-1\",\n        \"Node\": \"n1\",\n        \"Address\": \"\",\n        \
                      \"Port\": 0,\n        \"Returned\": false,\n        \
                      \"Reasons\": [\n            \"it does not have the tag\"\n        ]\n    }\n]\n";
        assert_eq!((json.code, json.out.as_str()), (2, expect));
        let none = agent.run(&["catalog", "explain", "web"]);
        assert_eq!((none.code, none.out.as_str()), (2, ""));
        assert!(none.err.starts_with("No instance of this service is registered"), "{}", none.err);
        assert_eq!(
            Vec::from_iter(agent.lines().into_iter().filter(|line| line.starts_with("GET /v1/health/"))),
            [
                "GET /v1/health/explain/web%2Fx?passing=true&refresh=&tag=v2",
                "GET /v1/health/explain/web?tag=v3",
                "GET /v1/health/explain/web?passing=true&refresh=",
            ]
        );
        assert_eq!(agent.run(&["catalog", "explain", "-format=x", "web"]).err, "Unknown format: x\n");
        assert_eq!(agent.run(&["catalog", "explain"]).code, 1);
    }

    #[test]
    fn an_instance_that_only_this_agent_has_is_named() {
        let agent = FakeAgent::new(|asked| match asked.path.as_str() {
            "/v1/agent/services" => Reply::ok(r#"{"db-1":{"ID":"db-1","Service":"db"}}"#),
            _ => Reply::ok("[]"),
        });

        let said = agent.run(&["catalog", "explain", "db"]);
        assert_eq!(said.code, 2);
        assert!(said.err.starts_with("At this agent, db-1 is registered.\nBut the catalog has no"), "{}", said.err);
    }
}
