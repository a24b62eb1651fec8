//! `operator feature`: lists, reads and sets feature gates.

use go::flags::{self, Flag, Kind};
use go::quote;
use serde::Deserialize;
use serde_json::json;
use state::feature_gate::{FeatureGate, UNINITIALIZED};

use crate::client::{CLIENT, Path, Request, SERVER};
use crate::text::{columns, indented};
use crate::{Command, CommandError, Exit, Invocation};

pub(crate) const COMMANDS: &[Command] = &[
    Command::group_of_options(
        "operator feature",
        "Inspect or update cluster feature gates",
        "Feature gates turn experimental features of Consul on or off for a whole datacenter.",
    ),
    GET,
    LIST,
    SET,
];

const ALL: &str = "/v1/operator/features";
const ONE: &str = "/v1/operator/feature/";

const FORMAT: Flag = Flag::new("format", Kind::Text, "Output format {pretty|json}").or("pretty");
const CAS: Flag = Flag::new("cas", Kind::Text, "Change the gate only if the policy still has this index.");

const GET: Command = Command {
    path: "operator feature get",
    synopsis: "Get a cluster feature gate",
    shape: "[options] <name>",
    about: "Prints the desired and the effective state of one feature gate.",
    flags: &[&[FORMAT], CLIENT, SERVER],
    run: Some(get),
};

const LIST: Command = Command {
    path: "operator feature list",
    synopsis: "List cluster feature gates",
    shape: "[options]",
    about: "Prints the desired and the effective state of all feature gates.",
    flags: &[&[FORMAT], CLIENT, SERVER],
    run: Some(list),
};

const SET: Command = Command {
    path: "operator feature set",
    synopsis: "Set a cluster feature gate",
    shape: "[options] <name> <enabled|disabled>",
    about: "Enables or disables a feature gate. Options may also follow the arguments.",
    flags: &[&[CAS, FORMAT], CLIENT, SERVER],
    run: Some(set),
};

fn list(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error listing feature gates";
    let [] = arguments(invocation, &LIST, "This command takes no arguments")?;
    let answer = invocation.ask(Request::get(ALL).with_if(invocation.stale(), "stale"), ERROR_PREFIX)?;
    if answer.headers.contains_key(wire::http_api::FEATURE_GATES_UNINITIALIZED_HEADER) {
        invocation.io.complain(format_args!("Warning: {UNINITIALIZED}"));
    }
    let gates: Vec<FeatureGate> = answer.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
    show(invocation, &gates)
}

fn get(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error reading feature gate";
    let [name] = arguments(invocation, &GET, "Exactly one feature name is required")?;
    let answer =
        invocation.ask(Request::get(Path::to(ONE, &name)).with_if(invocation.stale(), "stale"), ERROR_PREFIX)?;
    show(invocation, &[answer.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?])
}

/// The response to a change.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct FeatureGateChange {
    applied: bool,
    feature: FeatureGate,
}

fn set(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error updating feature gate";
    let [name, value] = arguments(invocation, &SET, "A feature name and enabled|disabled value are required")?;
    let enabled = match value.as_str() {
        "enabled" => true,
        "disabled" => false,
        other => go::parse_bool(other).map_err(|_| {
            format!("Invalid enabled value {}: expected enabled, disabled, true, or false", quote(other))
        })?,
    };
    let cas = match invocation.parsed.text("cas") {
        // Compat: `jq` prints `null` for a missing index.
        "" | "null" => 0,
        text => go::parse_decimal(text)
            .map_err(|_| format!("Invalid -cas value {}: expected a policy index integer", quote(text)))?,
    };
    let failed = |failure| format!("{ERROR_PREFIX}: {failure}");
    let request = Request::put(Path::to(ONE, &name)).with("cas", cas.to_string()).json(&json!({ "Enabled": enabled }));
    let change: FeatureGateChange = invocation.ask(request.map_err(failed)?, ERROR_PREFIX)?.json().map_err(failed)?;
    if !change.applied {
        return Err(format!("Feature gate was not updated because policy index {cas} did not match").into());
    }
    show(invocation, &[change.feature])
}

/// Returns the arguments, or fails with `usage`. Also reads flags that follow them, and checks `-format`.
fn arguments<const N: usize>(
    invocation: &mut Invocation<'_>,
    command: &Command,
    usage: &str,
) -> Result<[String; N], CommandError> {
    let known = command.flags.iter().copied().flatten();
    let (mut arguments, mut rest) = (Vec::new(), invocation.parsed.arguments.clone());
    while let Some((first, others)) = rest.split_first() {
        arguments.push(first.clone());
        let later = flags::parse(known.clone(), others).map_err(|error| format!("Failed to parse args: {error}"))?;
        for flag in known.clone() {
            if let Some(value) = later.given(flag.name) {
                invocation.parsed.set(flag.name, value);
            }
        }
        rest = later.arguments;
    }
    match invocation.parsed.text("format") {
        "pretty" | "json" => arguments.try_into().map_err(|_| usage.into()),
        other => Err(format!("Unknown format: {other}").into()),
    }
}

fn show(invocation: &mut Invocation<'_>, gates: &[FeatureGate]) -> Exit {
    if invocation.parsed.text("format") == "json" {
        invocation.io.say(indented(&wire::json::to_string(gates).map_err(|error| error.to_string())?, "  "));
        return Ok(0);
    }
    let titles = "Name|Stage|Desired|Effective|Eligible|Source|Reason|Min Version|Policy Index|Status Index";
    let mut rows = vec![titles.split('|').map(str::to_owned).collect()];
    rows.extend(gates.iter().cloned().map(|gate| {
        vec![
            gate.name,
            gate.stage,
            gate.desired_enabled.to_string(),
            gate.effective_enabled.to_string(),
            gate.eligible.to_string(),
            gate.source,
            gate.reason,
            gate.min_version,
            gate.policy_index.0.to_string(),
            gate.status_index.0.to_string(),
        ]
    }));
    invocation.io.say(columns(&rows));
    Ok(0)
}
