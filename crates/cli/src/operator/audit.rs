//! `operator audit`: the newest events of an agent's audit log.

use go::flags::{Flag, Kind};
use serde_json::Value;
use wire::time::GoTime;

use crate::client::{CLIENT, Request};
use crate::text::{author, printable, seconds, table};
use crate::{Command, Exit, Invocation};

pub(super) const AUDIT: Command = Command {
    path: "operator audit",
    synopsis: "Shows the newest requests in the audit log",
    shape: "[options]",
    about: "Lists the last requests that this agent has recorded, newest first.\n\n    $ {name} operator audit -search=DELETE",
    flags: &[
        &[
            Flag::new("search", Kind::Text, "List only the events that have this text, such as an accessor or a path."),
            Flag::new("limit", Kind::Uint, "How many requests to list.").or("100"),
        ],
        CLIENT,
    ],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    let request = Request::get("/v1/agent/audit").with_some("search", invocation.parsed.text("search"));
    let request = request.with("limit", invocation.parsed.uint("limit").to_string());

    const ERROR_PREFIX: &str = "Error reading the audit log";
    let answer = invocation.ask(request, ERROR_PREFIX)?;
    let events: Vec<Value> = answer.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
    invocation.io.say(table(["Time", "Accessor", "From", "Status", "Request"], events.iter().map(row)));

    let time_in = |header| Some(seconds(GoTime::parse(answer.headers.get(header)?.to_str().ok()?).ok()));
    if let Some(time) = time_in("x-curule-log-begins") {
        invocation.io.complain(format_args!("Searched the whole log. It begins at {time}."));
    }
    if let Some(time) = time_in("x-curule-searched-back-to") {
        let is_full = events.len() as u64 >= invocation.parsed.uint("limit");
        let advice =
            if is_full { "Raise -limit for older requests" } else { "Search the log's files for older requests" };
        invocation.io.complain(format_args!("This result is partial: searched back to {time}. {advice}."));
    }
    Ok(0)
}

fn row(event: &Value) -> [String; 5] {
    let text = |path| event.pointer(path).and_then(Value::as_str).unwrap_or_default();
    let params = event["request"]["query_params"].as_object().into_iter().flatten();
    let params: String =
        params.map(|(name, value)| format!(" {name}={}", value.as_str().unwrap_or_default())).collect();
    let objects = event["objects"].as_array().into_iter().flatten().map(|object| {
        let [action, kind, name] = ["action", "kind", "name"].map(|field| object[field].as_str().unwrap_or_default());
        format!(" [{action} {kind} {name}]")
    });
    let params = params + &objects.collect::<String>();
    let request = format!("{} {}{params}", text("/request/operation"), text("/request/endpoint"));
    let [accessor, from, status] =
        ["/auth/accessor_id", "/request/remote_addr", "/response/status"].map(|path| text(path).to_owned());
    let accessor = author(accessor, text("/auth/subject"));
    [seconds(GoTime::parse(text("/timestamp")).ok()), accessor, from, status, printable(request.trim().as_bytes())]
}
