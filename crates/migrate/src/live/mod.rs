//! The commands of a live migration. Each starts an operation on Curule's servers, and prints its progress.

pub(crate) mod report;

use std::time::Duration;

use cli::client::{CLIENT, Failure, Request};
use cli::{Command, CommandError, Exit, Invocation};
use cluster::features::migration::{Action, Status};
use go::flags::{Flag, Kind};

use crate::check::command::{FORMAT, is_json, server_blockers};

const STATUS_PATH: &str = "/v1/operator/migration";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A failed request for the status is repeated this often, which covers an election.
const RETRIES_MAX: u32 = 100;
/// The servers give up each step sooner.
const POLLS_MAX: u32 = 36_000;

const UNTESTED: &str = "allow-untested-version";
const ANSWERS: &str = "accept-differing-answers";
const KEEP_STATE: &str = "keep-consul-state";
const LOSSES: &str = "accept-losses";
const END_FEED: &str = "end-feed-now";

pub(crate) const FOLLOW: Command = Command {
    path: "migrate follow",
    synopsis: "Makes Curule's servers follow the log of a running Consul cluster",
    shape: "[options]",
    about: "One of Curule's servers joins Consul's servers as a non-voter. Consul stays in charge.\n\
            Run this against a new server that has migrate_from_consul = true, with a management token.",
    flags: &[
        &[Flag::new(UNTESTED, Kind::Bool, "Follows a version of Consul that the migration is not tested with.")],
        CLIENT,
    ],
    run: Some(|invocation| run(invocation, Action::Follow, &[UNTESTED])),
};

pub(crate) const STATUS: Command = Command {
    path: "migrate status",
    synopsis: "Shows the phase of a live migration, and what differs from Consul",
    shape: "[options]",
    about: "Run this against one of Curule's servers, with a management token. It shows no values and no secrets.",
    flags: &[
        &[
            Flag::new("compare", Kind::Bool, "First compares all records again, and checks the features in use."),
            FORMAT,
        ],
        CLIENT,
    ],
    run: Some(status),
};

pub(crate) const RELOAD: Command = Command {
    path: "migrate reload",
    synopsis: "Replaces Curule's state with that of Consul's leader",
    shape: "[options]",
    about: "Loads a snapshot of Consul's leader, and compares all records again. Use it if records differ\n\
            while Consul leads. Consul's state does not change.",
    flags: &[CLIENT],
    run: Some(|invocation| run(invocation, Action::Reload, &[])),
};

pub(crate) const TAKE_OVER: Command = Command {
    path: "migrate take-over",
    synopsis: "Makes Curule's servers lead, and keeps Consul's up to date",
    shape: "[options]",
    about: "Compares all records, wins an election, and demotes Consul's servers. Writes pause briefly.\n\
            It refuses while there are differences or blockers.",
    flags: &[
        &[Flag::new(
            ANSWERS,
            Kind::Bool,
            "Goes on although answers have differed, or agents call methods that Curule lacks.",
        )],
        CLIENT,
    ],
    run: Some(take_over),
};

pub(crate) const ROLL_BACK: Command = Command {
    path: "migrate roll-back",
    synopsis: "Returns leadership to Consul's servers, with all writes",
    shape: "[options]",
    about: "Compares each Consul server with Curule, and replaces its state if it differs. Then Consul\n\
            leads again, and Curule follows. Writes pause briefly.",
    flags: &[
        &[Flag::new(KEEP_STATE, Kind::Bool, "Neither compares nor replaces the state of Consul's servers.")],
        CLIENT,
    ],
    run: Some(|invocation| run(invocation, Action::RollBack, &[KEEP_STATE])),
};

pub(crate) const FINISH: Command = Command {
    path: "migrate finish",
    synopsis: "Ends a live migration, and unlocks Curule's own features",
    shape: "[options]",
    about: "Gives up the way back. Consul's servers get the log until you have stopped the last one.\n\
            It refuses if sessions or services would end with them.",
    flags: &[
        &[
            Flag::new(LOSSES, Kind::Bool, "Goes on although sessions or services end with Consul's servers."),
            Flag::new(
                END_FEED,
                Kind::Bool,
                "Does not wait for Consul's servers to stop. Until they do, they serve outdated DNS answers.",
            ),
        ],
        CLIENT,
    ],
    run: Some(|invocation| run(invocation, Action::Finish, &[LOSSES, END_FEED])),
};

fn goes_on(action: Action) -> CommandError {
    let way_back = if action == Action::TakeOver { ", and `migrate roll-back` ends it" } else { "" };
    format!("Interrupted, but the servers go on with `{}`. `migrate status` shows it{way_back}.", action.word()).into()
}

fn failed(failure: &Failure) -> CommandError {
    CommandError::from(match failure {
        Failure::Status { code: 404, .. } => {
            "This agent has no migration. Use -http-addr to name one of Curule's servers".to_owned()
        }
        other => format!("Error asking about the migration: {other}"),
    })
}

fn current(invocation: &mut Invocation<'_>) -> Result<Status, CommandError> {
    let status = invocation.block_on(async |client| client.ask(Request::get(STATUS_PATH)).await?.json())?;
    status.map_err(|failure| failed(&failure))
}

/// Runs an operation until it has ended.
fn perform(
    invocation: &mut Invocation<'_>,
    action: Action,
    flags: &[&'static str],
    is_quiet: bool,
) -> Result<Status, CommandError> {
    let request = Request::put(cli::client::Path::to("/v1/operator/migration/", action.word()));
    let request = flags.iter().fold(request, |request, flag| request.with_if(invocation.parsed.bool(flag), flag));
    let (mut signal,) = invocation.block_on(async |_| (platform::signals::ended_by(),))?;
    let mut ask = |invocation: &mut Invocation<'_>, pause, request| {
        let asked = invocation.block_on(async |client| {
            tokio::select! {
                status = async { tokio::time::sleep(pause).await; client.ask(request).await?.json::<Status>() } => Some(status),
                _ = &mut signal => None,
            }
        });
        asked?.ok_or_else(|| goes_on(action))
    };
    let mut status = ask(invocation, Duration::ZERO, request)?.map_err(|failure| failed(&failure))?;
    let (mut shown, mut retries) = (0, 0);
    for _ in 0..POLLS_MAX {
        let Some(operation) = status.operation.as_ref().filter(|operation| operation.action == action.word()) else {
            break;
        };
        for step in operation.steps.iter().skip(shown).filter(|_| !is_quiet) {
            invocation.io.say(step);
        }
        shown = operation.steps.len();
        if operation.has_ended {
            return if operation.error.is_empty() {
                Ok(status)
            } else {
                Err(format!("Error: {}", operation.error).into())
            };
        }
        match ask(invocation, POLL_INTERVAL, Request::get(STATUS_PATH))?.map_err(|failure| failed(&failure)) {
            Ok(next) => (status, retries) = (next, 0),
            Err(_) if retries < RETRIES_MAX => retries += 1,
            Err(CommandError { text, .. }) => {
                return Err(format!(
                    "{text}\nThe command may still complete. Run `migrate status` against another server."
                )
                .into());
            }
        }
    }
    if action == Action::Finish && status.phase == "none" {
        return Ok(status);
    }
    Err(format!("The command was interrupted in the phase {}. It is safe to run it again.", status.phase).into())
}

fn run(invocation: &mut Invocation<'_>, action: Action, flags: &[&'static str]) -> Exit {
    invocation.at_most(0)?;
    let before = current(invocation)?;
    if action == Action::Finish && before.phase == "none" {
        invocation.io.say(before.next);
        return Ok(0);
    }
    if action == Action::Finish {
        invocation.io.say(report::endings(&before));
    }
    let status = perform(invocation, action, flags, false)?;
    invocation.io.say(format_args!("\n{}", report::text(&status)));
    Ok(0)
}

fn take_over(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    if current(invocation)?.phase == "following" {
        invocation.io.say("Checking the features in use");
        let blockers = server_blockers(invocation)?;
        if !blockers.is_empty() {
            return Err(format!("Error: the take-over is blocked:\n  - {}", blockers.join("\n  - ")).into());
        }
    }
    run(invocation, Action::TakeOver, &[ANSWERS])
}

fn status(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    let (is_json, compares) = (is_json(invocation)?, invocation.parsed.bool("compare"));
    let mut status = if compares { perform(invocation, Action::Compare, &[], is_json)? } else { current(invocation)? };
    if compares && status.phase == "following" {
        let lacking = server_blockers(invocation)?;
        status.unsupported.extend(lacking.iter().cloned());
        status.blockers.extend(lacking);
    }
    let text = if is_json { serde_json::to_string_pretty(&status) } else { Ok(report::text(&status)) };
    invocation.io.say(text.map_err(|error| error.to_string())?);
    Ok(0)
}
