//! `cluster invite`: makes, lists and revokes invitations.

use std::time::Instant;

use go::flags::{Flag, Kind};
use serde::{Deserialize, Serialize};
use state::member::{InvitationStatus, Permissions, Terms};

use super::status::fetch;
use super::{TRY_AGAIN, ask, json, pause, post, say_json};
use crate::client::{CLIENT, Path, Request};
use crate::text::{seconds, table};
use crate::{Command, CommandError, Exit, FORMAT, Invocation};

const TERMS: &[Flag] = &[
    Flag::new("server", Kind::Bool, "The host becomes a server."),
    Flag::new("node", Kind::Text, "The host's node name. Without it, the host chooses one."),
    Flag::new("service", Kind::List, "A service that the host's programs may register. Can be repeated."),
    Flag::new("policy", Kind::List, "A further ACL policy for the host's programs, by name. Can be repeated."),
    Flag::new("ttl", Kind::Duration, "How long the invitation lasts.").or("1h"),
    Flag::new("uses", Kind::Uint, "How many hosts may join with it; 0 for any number.").or("1"),
    Flag::new("group", Kind::Text, "The group of these client agents, for autoscaling."),
    Flag::new("node-prefix", Kind::Text, "How the node names must begin."),
    Flag::new("forget-after", Kind::Duration, "Removes a member of the group that was off for this long."),
    Flag::new(
        "replace",
        Kind::Bool,
        "The host may take the name of this node, if that is off. Groups always allow it.",
    ),
    Flag::new(
        "addr",
        Kind::List,
        "Where the host finds a server's RPC port, written as for retry_join. Can be repeated.",
    ),
    Flag::new("wait", Kind::Duration, "How long to try again while the agent or the leader does not answer."),
    Flag::new("auth-method", Kind::Text, "Not supported yet."),
];
const OTHERS: &[Flag] = &[
    Flag::new("list", Kind::Bool, "Lists the open invitations."),
    Flag::new("revoke", Kind::Text, "Revokes the invitation with this ID. Its members stay."),
];

pub(super) const INVITE: Command = Command {
    path: "cluster invite",
    synopsis: "Prints an invitation for a new host",
    shape: "[options]",
    about: "Prints an invitation for `cluster join`. Keep it secret until it is used. It needs acl:write\nand \
            operator:write.",
    flags: &[TERMS, OTHERS, FORMAT, CLIENT],
    run: Some(run),
};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Invited {
    invitation: String,
    status: InvitationStatus,
    #[serde(default)]
    loses: Permissions,
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    let given = |flags: &[Flag]| flags.iter().filter(|flag| invocation.parsed.given(flag.name).is_some()).count();
    if given(OTHERS) > 1 || given(OTHERS) == 1 && given(TERMS) > 0 {
        return Err("-list and -revoke take no other options of an invitation".into());
    }
    if invocation.parsed.given("auth-method").is_some() {
        return Err("-auth-method is not supported yet".into());
    }

    let is_json = invocation.wants_json()?;
    match invocation.parsed.given("revoke").map(str::to_owned) {
        Some(id) => revoke(invocation, &id, is_json),
        None if invocation.parsed.bool("list") => list(invocation, is_json),
        None => invite(invocation, is_json),
    }
}

/// An attempt whose answer is lost leaves an invitation that nobody has.
fn request(invocation: &mut Invocation<'_>, terms: &Terms) -> Result<Invited, CommandError> {
    let wait = invocation.duration("wait").to_std();
    let started = Instant::now();

    loop {
        match post(invocation, "/v1/operator/cluster/invite", terms, "Error making the invitation") {
            Err(error) if error.code == TRY_AGAIN && started.elapsed() < wait => pause(invocation)?,
            result => return result,
        }
    }
}

fn invite(invocation: &mut Invocation<'_>, is_json: bool) -> Exit {
    let parsed = &invocation.parsed;
    let terms = Terms {
        server: parsed.bool("server"),
        node: parsed.text("node").to_owned(),
        node_prefix: parsed.text("node-prefix").to_owned(),
        group: parsed.text("group").to_owned(),
        services: parsed.list("service"),
        policies: parsed.list("policy"),
        uses: parsed.uint("uses"),
        ttl: invocation.duration("ttl"),
        forget_after: invocation.duration("forget-after"),
        replace: parsed.bool("replace"),
        addresses: parsed.list("addr"),
    };
    let invited = request(invocation, &terms)?;
    let Invited { invitation, status, loses } = &invited;
    let printed = if is_json { json(&invited)? } else { invitation.clone() };

    // Only the invitation goes to standard output, for pipes.
    let out = &mut invocation.io.out;
    writeln!(out, "{printed}")
        .and_then(|()| out.flush())
        .map_err(|error| format!("Error writing the invitation {}: {}", status.id, go::reason(&error)))?;

    if terms.replace && !terms.node.is_empty() && lacks_member(invocation, &terms.node) {
        invocation.io.complain(format_args!("\nNo member is called {:?}, so the host replaces none.", terms.node));
    }
    if !loses.is_empty() && !terms.replace {
        invocation.io.complain(format_args!(
            "\nWarning: unlike the earlier hosts, those with this invitation lack {loses}.\nTo keep that, repeat it with -service and -policy."
        ));
    } else if !loses.is_empty() {
        invocation.io.complain(format_args!(
            "\nWith this invitation, {} loses {loses}.\nTo add a permission and keep the others, use `{} cluster permissions`.",
            terms.node, invocation.program.name
        ));
    }
    if is_json {
        return Ok(0);
    }
    invocation.io.complain(format_args!(
        "\nThe invitation {} ends at {}. On the new host, run this and paste it:\n\n    {} cluster join -bind=ADDRESS -",
        status.id,
        seconds(Some(status.expires)),
        invocation.program.name
    ));
    Ok(0)
}

/// A token that may not read nodes sees no member at all.
fn lacks_member(invocation: &mut Invocation<'_>, name: &str) -> bool {
    let members = fetch(invocation).map(|status| status.members).unwrap_or_default();
    let mut names = members.iter().flat_map(|member| [&member.node, &member.id]);
    !members.is_empty() && !names.any(|own| own.eq_ignore_ascii_case(name))
}

fn list(invocation: &mut Invocation<'_>, is_json: bool) -> Exit {
    let invitations = fetch(invocation)?.invitations;
    if is_json {
        return say_json(invocation, &invitations);
    }

    let row = |InvitationStatus { id, terms, used, expires, .. }| {
        let uses = if terms.uses == 0 { "any".to_owned() } else { terms.uses.to_string() };
        let role = if terms.server { "server" } else { "client" };
        let node = if terms.node.is_empty() { format!("{}*", terms.node_prefix) } else { terms.node };
        let used = format!("{used} of {uses}");
        let ends = seconds(Some(expires));
        [id, role.to_owned(), node, terms.group, terms.services.join(","), used, ends, terms.policies.join(",")]
    };
    let rows = invitations.into_iter().map(row);

    invocation.io.say(table(["ID", "Role", "Node", "Group", "Services", "Used", "Ends", "Policies"], rows));
    Ok(0)
}

fn revoke(invocation: &mut Invocation<'_>, id: &str, is_json: bool) -> Exit {
    let request = Request::delete(Path::to("/v1/operator/cluster/invitation/", id));
    ask::<bool>(invocation, request, "Error revoking the invitation")?;
    if is_json {
        return say_json(invocation, &serde_json::json!({"Revoked": id}));
    }

    invocation.io.say(format_args!("Revoked the invitation {id}. Hosts that have joined with it stay."));
    Ok(0)
}
