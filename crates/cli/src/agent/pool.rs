//! `join` and `force-leave`: add members to the gossip pools and remove failed ones.

use std::time::{Duration, Instant};

use go::flags::{Flag, Kind};

use crate::client::{CLIENT, PARTITION, Path, Request};
use crate::{Command, CommandError, Exit, Invocation};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) const JOIN: Command = Command {
    path: "join",
    synopsis: "Makes the agent join a cluster",
    shape: "[options] address ...",
    about: "Makes the running agent join the cluster of the agents at the given addresses. One of them\nis enough to meet \
            all the others. Without a port, the agent's own gossip port is meant.",
    flags: &[
        &[
            Flag::new("retry-for", Kind::Duration, "Try the addresses that fail again, for this long."),
            Flag::new(
                "wan",
                Kind::Bool,
                "Join the pool of the servers of all datacenters; the agent must be a server.",
            ),
        ],
        CLIENT,
        PARTITION,
    ],
    run: Some(join),
};

pub(super) const FORCE_LEAVE: Command = Command {
    path: "force-leave",
    synopsis: "Makes a member of the cluster count as left",
    shape: "[options] name",
    about: "Makes a member that has failed count as one that has left, so that nobody tries to reach it\nany more. A \
            member that is alive after all comes back by itself.",
    flags: &[
        &[
            Flag::new("prune", Kind::Bool, "Also take the member off the list of members."),
            Flag::new("wan", Kind::Bool, "Change only the pool of the servers of all datacenters."),
        ],
        CLIENT,
        PARTITION,
    ],
    run: Some(force_leave),
};

fn join(invocation: &mut Invocation<'_>) -> Exit {
    let addresses = invocation.parsed.arguments.clone();
    if addresses.is_empty() {
        return Err(CommandError::with_help("At least one address to join must be specified."));
    }
    let patience = invocation.duration("retry-for").to_std();
    invocation.connect()?;

    let started = Instant::now();
    let mut failures = join_each(invocation, &addresses)?;
    let mut announced = None;
    while !failures.is_empty() && started.elapsed() < patience {
        let left: Vec<String> = failures.into_iter().map(|(address, _)| address).collect();
        if announced.replace(left.len()) != Some(left.len()) {
            invocation.io.complain(format_args!("Not joined yet, trying again: {}", left.join(" ")));
        }

        invocation.block_on(async |_| tokio::time::sleep(RETRY_PAUSE).await)?;
        failures = join_each(invocation, &left)?;
    }

    for (address, failure) in &failures {
        invocation.io.complain(format_args!("Error joining address '{address}': {failure}"));
    }
    let joined = addresses.len() - failures.len();
    if joined == 0 {
        return Err("Failed to join any nodes.".into());
    }
    invocation.io.say(format_args!("Successfully joined cluster by contacting {joined} nodes."));
    Ok(0)
}

/// Returns the addresses that have failed, each with its reason.
fn join_each(invocation: &mut Invocation<'_>, addresses: &[String]) -> Result<Vec<(String, String)>, CommandError> {
    let mut failures = Vec::new();
    for address in addresses {
        let mut request = Request::put(Path::to("/v1/agent/join/", address));
        if invocation.parsed.bool("wan") {
            request = request.with("wan", "1");
        }
        if let Err(failure) = invocation.attempt(request)? {
            failures.push((address.clone(), failure.to_string()));
        }
    }
    Ok(failures)
}

fn force_leave(invocation: &mut Invocation<'_>) -> Exit {
    let [node] = invocation.parsed.arguments.as_slice() else {
        return Err(CommandError::with_help("A single node name must be specified to force leave."));
    };
    let mut request = Request::put(Path::to("/v1/agent/force-leave/", node));
    for flag in ["prune", "wan"] {
        if invocation.parsed.bool(flag) {
            request = request.with(flag, "1");
        }
    }
    invocation.ask(request, "Error force leaving")?;
    Ok(0)
}
