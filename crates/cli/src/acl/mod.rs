//! `acl`, `login` and `logout`: manage tokens and the policies, roles, auth methods and binding rules behind them.
//!
//! Invariants: `-format` is checked before anything is written. (Consul checks it afterwards, when the secret
//! of a new token is lost with the output.)
//! Not here: permissions and validation. The agent does both, and its error messages are passed on.

mod agent_token;
mod auth_method;
mod aws_login;
mod binding_rule;
mod bootstrap;
mod expanded;
mod explain;
mod grants;
mod ids;
pub(crate) mod login;
mod oidc_login;
mod policy;
mod role;
mod templated_policy;
mod token;
mod translate;

#[cfg(test)]
mod tests;

use go::flags::{Flag, Kind, Parsed};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::{Path, Request, query_escape};
use crate::text::indented;
use crate::{Command, CommandError, Exit, Invocation};

pub(crate) const COMMANDS: &[&[Command]] = &[
    &[GROUP, bootstrap::BOOTSTRAP, agent_token::SET, translate::TRANSLATE, explain::EXPLAIN],
    token::COMMANDS,
    policy::COMMANDS,
    role::COMMANDS,
    auth_method::COMMANDS,
    binding_rule::COMMANDS,
    templated_policy::COMMANDS,
    login::COMMANDS,
];

const GROUP: Command = Command::group(
    "acl",
    "Manages tokens, policies and logins",
    "Says who may do what: policies hold rules, roles and tokens hold policies, requests carry tokens.\n\n    $ {name} \
     acl bootstrap\n    $ {name} acl policy create -name web -rules @web.hcl\n    $ {name} acl token create -policy-name \
     web\n    $ {name} acl explain key:write app/config",
);

const META: Flag = Flag::new("meta", Kind::Bool, "Print hashes and indexes too.");
const FORMAT: Flag = Flag::new("format", Kind::Text, "Output format {pretty|json}").or("pretty");

/// The output format of a command.
#[derive(Clone, Copy)]
enum Format {
    Pretty { meta: bool },
    Json,
}

impl Format {
    fn of(parsed: &Parsed) -> Result<Format, CommandError> {
        match parsed.text("format") {
            "pretty" => Ok(Format::Pretty { meta: parsed.bool("meta") }),
            "json" => Ok(Format::Json),
            other => Err(format!("Unknown format: {other}").into()),
        }
    }
}

/// Objects that commands print.
trait Printable: Serialize {
    /// Human-readable output; `meta` adds hashes and indexes.
    fn pretty(&self, meta: bool) -> String;
}

fn show(invocation: &mut Invocation<'_>, thing: &impl Printable) -> Exit {
    let text = match Format::of(&invocation.parsed)? {
        Format::Pretty { meta } => thing.pretty(meta),
        Format::Json => {
            let compact = wire::json::to_string(thing).map_err(|error| format!("Failed to marshal: {error}"))?;
            indented(&compact, "    ")
        }
    };
    if !text.is_empty() {
        invocation.io.say(text);
    }
    Ok(0)
}

/// Sends a request and decodes the response. Error messages start with `words`.
fn fetch<T: DeserializeOwned>(
    invocation: &mut Invocation<'_>,
    request: Request,
    words: &str,
) -> Result<T, CommandError> {
    invocation.ask_json(request, words)
}

/// Like [`fetch`], but `None` if the object does not exist.
fn find<T: DeserializeOwned>(
    invocation: &mut Invocation<'_>,
    request: Request,
    words: &str,
) -> Result<Option<T>, CommandError> {
    let answer = invocation.ask(request.or_missing(), words)?;
    if answer.missing {
        return Ok(None);
    }
    answer.json().map(Some).map_err(|failure| format!("{words}: {failure}").into())
}

/// Sends `body` and decodes the stored object from the response.
fn store<T: DeserializeOwned>(
    invocation: &mut Invocation<'_>,
    request: Request,
    body: &impl Serialize,
    words: &str,
) -> Result<T, CommandError> {
    Format::of(&invocation.parsed)?;
    let request = request.json(body).map_err(|failure| format!("{words}: {failure}"))?;
    fetch(invocation, request, words)
}

/// Converts a hash from base64, as in JSON, to hexadecimal.
fn hex(hash: Option<&str>) -> String {
    let bytes = wire::base64::decode(hash.unwrap_or_default().as_bytes()).unwrap_or_default();
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The path of an object by name. Compat: the name is escaped twice, on its own and as part of the path; the agent
/// reverses both.
fn named(path: &'static str, name: &str) -> Path {
    Path::to(path, &query_escape(name))
}

/// Text from a flag: as given, from a file (`@path`), or from stdin (`-`).
fn loaded(invocation: &mut Invocation<'_>, flag: &str, words: &str) -> Result<String, CommandError> {
    let given = invocation.parsed.text(flag).to_owned();
    invocation.data(&given).map_err(|error| format!("{words}: {error}").into())
}

/// Fails if a flag is missing. Compat: the command's whole help follows the message.
fn require(parsed: &Parsed, flag: &str) -> Result<(), CommandError> {
    if parsed.text(flag).is_empty() {
        return Err(CommandError::above_help(format!("Missing required '-{flag}' flag")));
    }
    Ok(())
}
