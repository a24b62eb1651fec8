//! `cluster`: the commands that need a running agent. The binary adds `init` and `join`.

mod env;
mod expel;
mod invite;
mod owner;
mod permissions;
mod status;

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::owner::owners_token;
use crate::client::{Failure, Request};
use crate::text::indented;
use crate::{Command, CommandError, Exit, Invocation};

/// The exit code of a failure that may pass by itself: `EX_TEMPFAIL` of `sysexits.h`.
pub const TRY_AGAIN: i32 = 75;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) const COMMANDS: &[Command] = &[
    Command::group(
        "cluster",
        "Builds a secured cluster, and manages its members",
        "`init` makes the first server. `invite` and `join` add each further host. The cluster has\ngossip encryption, \
         mutual TLS and ACLs, and renews its certificates by itself.\n\nThe exit code is 75 if a later attempt may \
         succeed, and 1 for other failures.",
    ),
    env::ENV,
    expel::EXPEL,
    expel::RETIRE,
    invite::INVITE,
    permissions::PERMISSIONS,
    status::ROTATE,
    status::STATUS,
];

/// Like [`Invocation::ask_json`], with the exit code [`TRY_AGAIN`] if the agent or the servers cannot answer now.
fn ask<T: DeserializeOwned>(invocation: &mut Invocation<'_>, request: Request, words: &str) -> Result<T, CommandError> {
    invocation.attempt(request)?.and_then(|answer| answer.json()).map_err(|failure| error_of(&failure, words))
}

fn error_of(failure: &Failure, words: &str) -> CommandError {
    let may_pass =
        matches!(failure, Failure::Transport(_) | Failure::Status { code: 429 | 500.., is_excluded: false, .. });
    CommandError { code: if may_pass { TRY_AGAIN } else { 1 }, ..format!("{words}: {failure}").into() }
}

fn post<T: DeserializeOwned>(
    invocation: &mut Invocation<'_>,
    route: &'static str,
    body: &impl Serialize,
    words: &str,
) -> Result<T, CommandError> {
    let request = Request::post(route).json(body).map_err(|failure| format!("{words}: {failure}"))?;
    ask(invocation, request, words)
}

fn pause(invocation: &mut Invocation<'_>) -> Result<(), CommandError> {
    invocation.block_on(async |_| tokio::time::sleep(POLL_INTERVAL).await)
}

fn json(value: &impl Serialize) -> Result<String, CommandError> {
    Ok(indented(&wire::json::to_string(value).map_err(|error| error.to_string())?, "  "))
}

fn say_json(invocation: &mut Invocation<'_>, value: &impl Serialize) -> Exit {
    invocation.io.say(json(value)?);
    Ok(0)
}
