//! `intention`: creates, shows, deletes and tests intentions.

pub(crate) mod expose;

use std::collections::BTreeMap;

use go::flags::{Flag, Kind};
use go::quote;
use serde::de::DeserializeOwned;
use state::intention::{Decision, Intention, ServiceName, intention_for};
use wire::time::GoTime;

use crate::client::{CLIENT, NAMESPACE, PARTITION, Path, Request, SERVER};
use crate::text::{columns, indented};
use crate::{Command, CommandError, Exit, Invocation};

const FLAGS: &[&[Flag]] = &[CLIENT, SERVER, NAMESPACE, PARTITION];

const ALL: &str = "/v1/connect/intentions";
const BY_ID: &str = "/v1/connect/intentions/";
const EXACT: &str = "/v1/connect/intentions/exact";
const MATCH: &str = "/v1/connect/intentions/match";
const CHECK: &str = "/v1/connect/intentions/check";

pub(crate) const COMMANDS: &[Command] = &[
    Command::group(
        "intention",
        "Decides which services may call each other",
        "Intentions say which services may connect to each other in the mesh.\n\n    $ {name} intention create web db\n    \
         $ {name} intention check web db\n    $ {name} intention list",
    ),
    Command {
        path: "intention check",
        synopsis: "Says whether one service may call another",
        shape: "[options] SRC DST",
        about: "Prints Allowed or Denied, and on standard error the intention that decided. The exit code is 0 if the \
                connection is allowed, 1 if it is denied, and 2 after an error.",
        flags: FLAGS,
        run: Some(|invocation| check(invocation).map_err(|complaint| CommandError { code: 2, ..complaint })),
    },
    Command {
        path: "intention create",
        synopsis: "Allows or denies calls between services",
        shape: "[options] (SRC DST | -file FILE...)",
        about: "Creates an intention that allows or denies connections from SRC to DST. Either may be `*`. For rules \
                about HTTP requests, write a service-intentions config entry.\n\n    $ {name} intention create -deny web db",
        flags: &[
            &[
                Flag::new("allow", Kind::Bool, "Allow the connections. This is the default."),
                Flag::new("deny", Kind::Bool, "Deny the connections."),
                Flag::new(
                    "file",
                    Kind::Bool,
                    "The arguments are JSON files with one intention each; - is standard input.",
                ),
                Flag::new("replace", Kind::Bool, "Replace an intention with the same source and destination."),
                Flag::new("meta", Kind::Map, "Metadata as key=value. May be repeated."),
            ],
            CLIENT,
            SERVER,
            NAMESPACE,
            PARTITION,
        ],
        run: Some(create),
    },
    Command {
        path: "intention delete",
        synopsis: "Removes an intention",
        shape: "[options] (SRC DST | ID)",
        about: "Deletes the intention with exactly this source and destination, or with this ID.",
        flags: FLAGS,
        run: Some(delete),
    },
    Command {
        path: "intention get",
        synopsis: "Prints one intention",
        shape: "[options] (SRC DST | ID)",
        about: "Prints the intention with exactly this source and destination, or with this ID.",
        flags: FLAGS,
        run: Some(get),
    },
    Command {
        path: "intention list",
        synopsis: "Prints all intentions",
        shape: "[options]",
        about: "Prints all intentions, highest precedence first. The exit code is 2 if there are none.",
        flags: FLAGS,
        run: Some(list),
    },
    Command {
        path: "intention match",
        synopsis: "Prints the intentions that apply to a service",
        shape: "[options] SRC|DST",
        about: "Prints the intentions that apply to a service, highest precedence first.",
        flags: &[
            &[
                Flag::new("source", Kind::Bool, "The service is the source of connections."),
                Flag::new("destination", Kind::Bool, "The service is the destination. This is the default."),
            ],
            CLIENT,
            SERVER,
            NAMESPACE,
            PARTITION,
        ],
        run: Some(matches),
    },
];

fn check(invocation: &mut Invocation<'_>) -> Exit {
    let [source, destination] = &invocation.parsed.arguments[..] else {
        return Err("Error: command requires exactly two arguments: src and dst".into());
    };
    let request = between(Request::get(CHECK), source, destination).with_if(true, "explain");
    let decision: Decision = read(invocation, request, "Error checking the connection")?.unwrap_or_default();
    invocation.io.say(if decision.allowed { "Allowed" } else { "Denied" });
    // Scripts compare standard output with these two words, so the explanation goes to standard error.
    match &decision.intention {
        Some(intention) => invocation.io.complain(format_args!(
            "Decided by the intention {} with precedence {}",
            summary(intention),
            intention.precedence
        )),
        None if decision.reason.is_empty() => {}
        None => invocation.io.complain(format_args!("No intention matches: {}", decision.reason)),
    }
    Ok(i32::from(!decision.allowed))
}

fn create(invocation: &mut Invocation<'_>) -> Exit {
    if invocation.parsed.bool("allow") && invocation.parsed.bool("deny") {
        return Err("Only one of -allow or -deny may be specified.".into());
    }
    for intention in to_create(invocation).map_err(|error| format!("Error: {error}"))? {
        if invocation.parsed.bool("replace") && replace(invocation, &intention)? {
            continue;
        }
        let summary = summary(&intention);
        send(invocation, Request::post(ALL), &intention, &format!("Error creating intention {}", quote(&summary)))?;
        invocation.io.say(format_args!("Created: {summary}"));
    }
    Ok(0)
}

fn to_create(invocation: &mut Invocation<'_>) -> Result<Vec<Intention>, String> {
    let arguments = invocation.parsed.arguments.clone();
    if invocation.parsed.bool("file") {
        if arguments.is_empty() {
            return Err("Must specify at least one file".into());
        }
        return arguments.iter().map(|path| from_file(invocation, path)).collect();
    }
    let [source, destination] = &arguments[..] else {
        return Err("Must specify two arguments: source and destination".into());
    };
    let source = ServiceName::local(source).map_err(|error| format!("Invalid intention source: {error}"))?;
    let destination =
        ServiceName::local(destination).map_err(|error| format!("Invalid intention destination: {error}"))?;
    let action = if invocation.parsed.bool("deny") { "deny" } else { "allow" };
    let rest = Intention { action: action.into(), meta: invocation.parsed.map("meta"), ..Intention::default() };
    Ok(vec![intention_for(source.connection_to(destination), rest)])
}

fn from_file(invocation: &mut Invocation<'_>, path: &str) -> Result<Intention, String> {
    let intention: Intention = wire::json::from_slice(invocation.file(path)?.as_bytes(), wire::json::Options::LENIENT)
        .map_err(|error| format!("{path}: {error}"))?;
    if !intention.permissions.is_empty() {
        let (path, program) = (quote(path), &invocation.program.name);
        return Err(format!(
            "cannot create L7 intention from file {path} using this CLI; use '{program} config write' instead"
        ));
    }
    Ok(intention)
}

/// Returns whether there was an intention to replace.
fn replace(invocation: &mut Invocation<'_>, new: &Intention) -> Result<bool, CommandError> {
    let source = qualified(&new.source_ns, &new.source_name);
    let destination = qualified(&new.destination_ns, &new.destination_name);
    let names = format!("with source {} and destination {}", quote(&source), quote(&destination));
    let lookup = between(Request::get(EXACT), &source, &destination).or_missing();
    let old: Option<Intention> =
        read(invocation, lookup, &format!("Error looking up intention for replacement {names}"))?;
    let request = match old {
        None => return Ok(false),
        Some(old) if old.id.is_empty() => between(Request::put(EXACT), &source, &destination),
        Some(old) => Request::put(Path::to(BY_ID, &old.id)),
    };
    send(invocation, request, new, &format!("Error replacing intention {names}")).map(|()| true)
}

/// A request for the intention that the arguments name, and their description.
fn addressed(invocation: &Invocation<'_>, method: fn(Path) -> Request) -> Result<(Request, String), CommandError> {
    match &invocation.parsed.arguments[..] {
        [id] => Ok((method(Path::to(BY_ID, id)), format!("ID {}", quote(id)))),
        [source, destination] => Ok((
            between(method(EXACT.into()), source, destination),
            format!("source {} and destination {}", quote(source), quote(destination)),
        )),
        _ => Err("command requires exactly 1 or 2 arguments".into()),
    }
}

fn delete(invocation: &mut Invocation<'_>) -> Exit {
    let (request, _) = addressed(invocation, Request::delete)?;
    invocation.ask(request, "Error deleting the intention")?;
    invocation.io.say("Intention deleted.");
    Ok(0)
}

fn get(invocation: &mut Invocation<'_>) -> Exit {
    let (request, described) = addressed(invocation, Request::get)?;
    let intention: Intention = read(invocation, request.or_missing(), "Error reading the intention")?
        .ok_or_else(|| format!("Intention not found with {described}"))?;
    let fields = [
        ("Source", qualified(&intention.source_ns, &intention.source_name)),
        ("Destination", qualified(&intention.destination_ns, &intention.destination_name)),
        ("Action", intention.action),
        ("ID", intention.id),
        ("Description", intention.description),
    ];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let mut rows: Vec<_> = fields.map(|(name, value)| vec![format!("{name}:"), value]).collect();
    rows.extend(intention.meta.into_iter().map(|(key, value)| vec![format!("Meta[{key}]:"), value]));
    rows.push(vec!["Created At:".into(), rfc_850(intention.created_at)]);
    invocation.io.say(columns(&rows));
    if !intention.permissions.is_empty() {
        let json = wire::json::to_string(&intention.permissions).map_err(|error| error.to_string())?;
        invocation.io.say(format_args!("Permissions:\n{}", indented(&json, "  ")));
    }
    Ok(0)
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    let intentions: Vec<Intention> =
        read(invocation, Request::get(ALL), "Failed to retrieve the intentions list")?.unwrap_or_default();
    if intentions.is_empty() {
        return Err(CommandError { code: 2, .."There are no intentions.".into() });
    }
    let mut rows = vec![["ID", "Source", "Action", "Destination", "Precedence"].map(String::from).to_vec()];
    for one in intentions {
        rows.push(vec![one.id, one.source_name, one.action, one.destination_name, one.precedence.to_string()]);
    }
    invocation.io.say(columns(&rows));
    Ok(0)
}

fn matches(invocation: &mut Invocation<'_>) -> Exit {
    let [name] = &invocation.parsed.arguments[..] else {
        return Err("Error: command requires exactly one argument: src or dst".into());
    };
    let side = match (invocation.parsed.bool("source"), invocation.parsed.bool("destination")) {
        (true, true) => return Err("Error: only one of -source or -destination may be specified".into()),
        (true, false) => "source",
        (false, _) => "destination",
    };
    let request = Request::get(MATCH).with("by", side).with("name", name);
    let matches: BTreeMap<String, Option<Vec<Intention>>> =
        read(invocation, request, "Error matching the connection")?.unwrap_or_default();
    for intention in matches.values().flatten().flatten() {
        invocation.io.say(summary(intention));
    }
    Ok(0)
}

fn between(request: Request, source: &str, destination: &str) -> Request {
    request.with("source", source).with("destination", destination)
}

/// `None` only if the request accepts 404. Error messages start with `words`.
fn read<T: DeserializeOwned>(
    invocation: &mut Invocation<'_>,
    request: Request,
    words: &str,
) -> Result<Option<T>, CommandError> {
    let answer = invocation.ask(request, words)?;
    (!answer.missing).then(|| answer.json()).transpose().map_err(|failure| format!("{words}: {failure}").into())
}

fn send(
    invocation: &mut Invocation<'_>,
    request: Request,
    intention: &Intention,
    words: &str,
) -> Result<(), CommandError> {
    let request = request.json(intention).map_err(|failure| format!("{words}: {failure}"))?;
    invocation.ask(request, words).map(drop)
}

fn qualified(namespace: &str, name: &str) -> String {
    if matches!(namespace, "" | "default") { name.to_owned() } else { format!("{namespace}/{name}") }
}

/// `web => db (allow)`
fn summary(intention: &Intention) -> String {
    let source = qualified(&intention.source_ns, &intention.source_name);
    let destination = qualified(&intention.destination_ns, &intention.destination_name);
    match intention.permissions.len() {
        0 => format!("{source} => {destination} ({})", intention.action),
        1 => format!("{source} => {destination} (1 permission)"),
        count => format!("{source} => {destination} ({count} permissions)"),
    }
}

/// `Monday, 02-Jan-06 15:04:05 UTC`
fn rfc_850(time: GoTime) -> String {
    const DAYS_FROM_EPOCH: [&str; 7] = ["Thursday", "Friday", "Saturday", "Sunday", "Monday", "Tuesday", "Wednesday"];
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let weekday = DAYS_FROM_EPOCH[usize::try_from(time.unix_seconds().div_euclid(86_400).rem_euclid(7)).unwrap_or(0)];
    // `2006-01-02T15:04:05Z`
    let text = GoTime::from_unix(time.unix_seconds(), 0).to_string();
    let month = text[5..7].parse::<usize>().map_or("", |month| MONTHS[(month + 11) % 12]);
    format!("{weekday}, {}-{month}-{} {} UTC", &text[8..10], &text[2..4], &text[11..19])
}
