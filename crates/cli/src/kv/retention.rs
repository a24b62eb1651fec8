//! `kv retention`: which prefixes have a history, and its limits.

use go::flags::{Flag, Kind};
use serde::Serialize;
use state::kv::Key;
use state::kv::history::RetentionUsage;

use super::{QUERYING, key_argument, succeeded};
use crate::client::{CLIENT, Path, Request, SERVER};
use crate::text::{printable, table};
use crate::{Command, CommandError, Exit, Invocation};

const ROUTE: &str = "/v1/kv-retention/";

pub(crate) const COMMANDS: &[Command] = &[
    Command::group(
        "kv retention",
        "Turns the history of keys on and off",
        "The servers keep old values only below the prefixes that have a retention.\n\n    $ {name} kv retention set app/",
    ),
    Command {
        path: "kv retention delete",
        synopsis: "Turns the history of a prefix off",
        shape: "[options] PREFIX",
        about: "Deletes a retention, and all old values that it has kept. The keys stay.",
        flags: &[CLIENT, SERVER],
        run: Some(delete),
    },
    Command {
        path: "kv retention list",
        synopsis: "Lists the prefixes that have a history",
        shape: "[options]",
        about: "Lists the retentions with their limits, their size, and the first index of their history.",
        flags: &[CLIENT, SERVER],
        run: Some(list),
    },
    Command {
        path: "kv retention set",
        synopsis: "Turns the history of a prefix on",
        shape: "[options] PREFIX",
        about: "Keeps the old values of the keys that start with PREFIX, or of all keys if it is /. For a\nprefix that has \
                a retention already, it changes the limits that are given.",
        flags: &[
            &[
                Flag::new("max-versions", Kind::MaybeUint, "How many changes of each key can be undone. At first 20."),
                Flag::new("max-age", Kind::MaybeDuration, "How long a change can be undone. At first 720h."),
                Flag::new("max-bytes", Kind::MaybeUint, "The size of all old values together. At first 64 MiB."),
            ],
            CLIENT,
            SERVER,
        ],
        run: Some(set),
    },
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Limits {
    max_versions: Option<u64>,
    max_age: Option<String>,
    max_bytes: Option<u64>,
}

fn overlapping(invocation: &mut Invocation<'_>, prefix: &Key) -> Result<Vec<RetentionUsage>, CommandError> {
    invocation.require_extensions("The history of keys")?;
    invocation.ask_json(Request::get(Path::to_parts(ROUTE, prefix)).with_if(invocation.stale(), "stale"), QUERYING)
}

/// The prefix in the arguments, and its retention if it has one.
fn named(invocation: &mut Invocation<'_>) -> Result<(Key, Option<RetentionUsage>), CommandError> {
    if invocation.parsed.arguments.is_empty() {
        return Err("Error! Missing PREFIX argument".into());
    }
    let prefix = key_argument(invocation)?;
    // JSON has the prefix as text.
    let stored = overlapping(invocation, &prefix)?.into_iter().find(|one| one.prefix.to_string() == prefix.to_string());
    Ok((prefix, stored))
}

fn set(invocation: &mut Invocation<'_>) -> Exit {
    let ((prefix, stored), parsed) = (named(invocation)?, &invocation.parsed);
    let number = |flag| parsed.given(flag).map(|_| parsed.uint(flag));
    let limits = Limits {
        max_versions: number("max-versions").or(stored.as_ref().map(|stored| stored.max_versions)),
        max_age: parsed
            .given("max-age")
            .map(str::to_owned)
            .or(stored.as_ref().map(|stored| stored.max_age.to_string())),
        max_bytes: number("max-bytes").or(stored.map(|stored| stored.max_bytes)),
    };
    let request = Request::put(Path::to_parts(ROUTE, &prefix)).json(&limits).map_err(|failure| failure.to_string())?;
    invocation.ask(request, "Error! Did not set the retention")?;
    succeeded(invocation, "History is kept for the prefix", &prefix);
    Ok(0)
}

fn delete(invocation: &mut Invocation<'_>) -> Exit {
    let (prefix, stored) = named(invocation)?;
    invocation.ask(Request::delete(Path::to_parts(ROUTE, &prefix)), "Error! Did not delete the retention")?;
    if stored.is_none() {
        return Err(format!("Error! No retention has the prefix {}", printable(&prefix)).into());
    }
    succeeded(invocation, "History is off for the prefix", &prefix);
    Ok(0)
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    let rows = overlapping(invocation, &Key::default())?.into_iter().map(|one| {
        let [versions, limit, bytes, first] =
            [one.max_versions, one.max_bytes, one.bytes, one.first_index.0].map(|n| n.to_string());
        [printable(&one.prefix), versions, one.max_age.to_string(), limit, bytes, first]
    });
    invocation.io.say(table(["Prefix", "Max versions", "Max age", "Max bytes", "Bytes", "First index"], rows));
    Ok(0)
}
