//! `cluster status` and `cluster rotate`.

use std::collections::BTreeSet;
use std::time::Instant;

use go::Case as _;
use go::flags::{Flag, Kind};
use state::member::{MemberStatus, Status};

use super::{ask, error_of, pause, say_json};
use crate::client::{CLIENT, Failure, Request};
use crate::text::{seconds, table};
use crate::{Command, CommandError, Exit, FORMAT, Invocation};

const ROUTE: &str = "/v1/operator/cluster";
const READ_ERROR: &str = "Error reading the members";

pub(super) const WAIT: Flag =
    Flag::new("wait", Kind::Duration, "How long to wait until the running members have the new keys.").or("1m");

pub(super) const STATUS: Command = Command {
    path: "cluster status",
    synopsis: "Lists the members and their certificates",
    shape: "[options]",
    about: "Lists each member, when its certificate ends, whether it has the current keys, and its permissions.",
    flags: &[FORMAT, CLIENT],
    run: Some(status),
};

pub(super) const ROTATE: Command = Command {
    path: "cluster rotate",
    synopsis: "Replaces the cluster's root certificate and gossip key",
    shape: "[options]",
    about: "Replaces the cluster's root and gossip key while all agents go on. Hosts that are off fetch\nthem at their \
            next start.",
    flags: &[&[WAIT], CLIENT],
    run: Some(rotate),
};

pub(super) fn fetch(invocation: &mut Invocation<'_>) -> Result<Status, CommandError> {
    ask(invocation, Request::get(ROUTE), READ_ERROR)
}

fn status(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    let is_json = invocation.wants_json()?;
    let status = fetch(invocation)?;
    if is_json {
        return say_json(invocation, &status);
    }

    let names: BTreeSet<_> = status.members.iter().map(|member| member.node.lower_case()).collect();
    let rows = status.members.iter().chain(&status.expelled).map(|member| row(member, &names));
    invocation.io.say(table(
        ["Node", "ID", "Role", "Group", "Status", "Keys", "Certificate ends", "Services", "Policies"],
        rows,
    ));
    say_left_out(invocation, &status);
    if status.members.iter().any(|member| member.running && member.outside_raft && !member.left_out) {
        let name = &invocation.program.name;
        invocation.io.say(format_args!("\nIf a server stays \"not in Raft\", `{name} doctor` says why."));
    }
    invocation.io.say(match status {
        Status { managed: false, .. } => {
            "\nThis cluster was set up by hand, so only expelled hosts are listed.".to_owned()
        }
        Status { rotating: true, .. } => "\nA rotation of the gossip key is under way.".to_owned(),
        _ => format!("\nThe root is from {}.", seconds(status.root_created)),
    });
    Ok(0)
}

fn say_left_out(invocation: &mut Invocation<'_>, status: &Status) {
    let names: Vec<_> = status.members.iter().filter(|it| it.left_out).map(|it| it.node.as_str()).collect();
    let program = &invocation.program.name;

    if !names.is_empty() {
        invocation.io.say(format_args!(
            "\nA recovery has left out these servers: {}. Expel each, or let it `cluster join` again with:\n    \
             {program} cluster invite -server -node=NAME -replace",
            names.join(", ")
        ));
    }
}

/// `names` has those of the current members.
fn row(member: &MemberStatus, names: &BTreeSet<String>) -> [String; 9] {
    let role = if member.server { "server" } else { "client" };
    let keys = match member {
        MemberStatus { current: false, .. } => "behind",
        MemberStatus { unsaved: true, .. } => "unsaved",
        _ => "current",
    };
    let (status, keys) = match member {
        MemberStatus { retired: true, .. } => ("retired", ""),
        MemberStatus { expelled_at: Some(_), node, .. } if names.contains(&node.lower_case()) => ("replaced", ""),
        MemberStatus { expelled_at: Some(_), .. } => ("expelled", ""),
        MemberStatus { left_out: true, .. } => ("left out", ""),
        MemberStatus { unconfirmed: true, .. } => ("unknown", keys),
        MemberStatus { running: true, outside_raft: true, .. } => ("not in Raft", keys),
        MemberStatus { running: true, .. } => ("running", keys),
        _ => ("off", keys),
    };
    let overdue = if member.renewal_overdue { " (renewal overdue)" } else { "" };
    let ends = member.certificate_expires.map(|end| seconds(Some(end)) + overdue).unwrap_or_default();
    let permissions = member.permissions.clone().unwrap_or_default();

    [
        member.node.clone(),
        format!("{:.8}", member.id),
        role.to_owned(),
        member.group.clone(),
        status.to_owned(),
        keys.to_owned(),
        ends,
        permissions.services.join(","),
        permissions.policies.join(","),
    ]
}

fn rotate(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    ask::<bool>(invocation, Request::post("/v1/operator/cluster/rotate"), "Error rotating the keys")?;
    invocation.io.say("The root is replaced. Take a backup now: hosts do not trust a restore of an earlier one.");

    await_rotation(invocation)
}

/// Ends a command that has succeeded, but whose agent cannot follow the rotation.
pub(super) fn say_agent_is_out(invocation: &mut Invocation<'_>) -> Exit {
    let name = &invocation.program.name;
    invocation.io.say(format_args!("This agent is out. Stop it, and run this on another host: {name} cluster status"));
    Ok(0)
}

/// Waits until the old gossip key is out of use, and names the hosts that lack the new keys.
pub(super) fn await_rotation(invocation: &mut Invocation<'_>) -> Exit {
    let wait = invocation.duration("wait").to_std();
    let started = Instant::now();
    let is_done = |status: &Status| !status.rotating && status.members.iter().all(|it| it.current || !it.running);

    let status = loop {
        // The leader may change meanwhile.
        let status = invocation.attempt(Request::get(ROUTE))?.and_then(|answer| answer.json());
        if matches!(status, Err(Failure::Status { is_excluded: true, .. })) {
            return say_agent_is_out(invocation);
        }
        if status.as_ref().is_ok_and(is_done) || started.elapsed() >= wait {
            break status.map_err(|failure| error_of(&failure, READ_ERROR))?;
        }
        pause(invocation)?;
    };

    let lacking = || status.members.iter().filter(|member| !member.current && !member.left_out);
    let behind = |running| {
        let members = lacking().filter(|member| (member.running || member.unconfirmed) == running);
        Some(members.map(|member| member.node.as_str()).collect::<Vec<_>>().join(", ")).filter(|it| !it.is_empty())
    };
    let name = &invocation.program.name;
    invocation.io.say(if is_done(&status) {
        "The gossip key is replaced.".to_owned()
    } else {
        format!("The rotation of the gossip key goes on by itself. Watch it with: {name} cluster status")
    });
    if let Some(names) = behind(true) {
        invocation.io.say(format_args!("Not reached yet: {names}"));
    }
    if let Some(names) = behind(false) {
        invocation.io.say(format_args!(
            "Not reached, because they are off: {names}. They catch up at their start. Expel those that are gone."
        ));
    }
    if lacking().any(|member| member.server && !member.running) {
        invocation.io.say("A server is among them. After a recovery from its data, repeat this command.");
    }
    say_left_out(invocation, &status);
    Ok(0)
}
