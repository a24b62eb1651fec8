//! `cluster permissions`: shows and changes what the programs of members and groups may do.

use std::time::Instant;

use go::flags::{Flag, Kind};
use serde::{Deserialize, Serialize};
use serde_json::json;
use state::member::{MemberStatus, Permissions, Status};

use super::status::fetch;
use super::{pause, post, say_json};
use crate::client::CLIENT;
use crate::text::table;
use crate::{Command, CommandError, Exit, FORMAT, Invocation};

const FLAGS: &[Flag] = &[
    Flag::new("group", Kind::Text, "The members and the invitations of this group, in place of one node."),
    Flag::new("add-service", Kind::List, "A service that the programs may register from now on. Can be repeated."),
    Flag::new("remove-service", Kind::List, "A service that they may no longer register. Can be repeated."),
    Flag::new("add-policy", Kind::List, "An ACL policy that they get, by name. Can be repeated."),
    Flag::new("remove-policy", Kind::List, "An ACL policy that they lose. Can be repeated."),
    Flag::new("force", Kind::Bool, "Also removes a permission that a registered service or a session uses."),
    Flag::new("wait", Kind::Duration, "How long to wait until the running members have the change.").or("30s"),
];

pub(super) const PERMISSIONS: Command = Command {
    path: "cluster permissions",
    synopsis: "Shows and changes what a host's programs may do",
    shape: "[options] [NODE]",
    about: "Shows the services and policies of a member, of a group, or of all. A change needs acl:write and\n\
            operator:write, but no invitation and no restart.\n\n    $ {name} cluster permissions -add-service=api c1",
    flags: &[FLAGS, FORMAT, CLIENT],
    run: Some(run),
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Permitted {
    in_use: Vec<String>,
}

/// A member, or an open invitation.
#[derive(Serialize, PartialEq)]
#[serde(rename_all = "PascalCase")]
struct Holder {
    node: String,
    invitation: String,
    group: String,
    services: Vec<String>,
    policies: Vec<String>,
}

/// Whom the command is about. Empty texts match all.
struct Selection {
    node: String,
    group: String,
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(1)?;
    let is_json = invocation.wants_json()?;
    let parsed = &invocation.parsed;
    let selection = Selection {
        node: invocation.argument(0).unwrap_or_default().to_owned(),
        group: parsed.text("group").to_owned(),
    };
    if !selection.node.is_empty() && !selection.group.is_empty() {
        return Err("Name either a node or a group".into());
    }

    let add = Permissions { services: parsed.list("add-service"), policies: parsed.list("add-policy") };
    let remove = Permissions { services: parsed.list("remove-service"), policies: parsed.list("remove-policy") };
    let holders = if add.is_empty() && remove.is_empty() {
        let status = fetch(invocation)?;
        warn_of_own_tokens(invocation, &selection, &status);

        let holders = selection.holders(status)?;
        selection.require_any(&holders)?;
        holders
    } else {
        change(invocation, &selection, &add, &remove)?
    };

    if is_json {
        return say_json(invocation, &holders);
    }
    let row = |it: Holder| [it.node, it.invitation, it.group, it.services.join(","), it.policies.join(",")];
    invocation.io.say(table(["Node", "Invitation", "Group", "Services", "Policies"], holders.into_iter().map(row)));
    Ok(0)
}

/// Returns the holders afterwards.
fn change(
    invocation: &mut Invocation<'_>,
    selection: &Selection,
    add: &Permissions,
    remove: &Permissions,
) -> Result<Vec<Holder>, CommandError> {
    let before = selection.holders(fetch(invocation)?)?;
    let force = invocation.parsed.bool("force");
    let body = json!({"Node": selection.node, "Group": selection.group, "Add": add, "Remove": remove, "Force": force});
    let Permitted { in_use } =
        post(invocation, "/v1/operator/cluster/permissions", &body, "Error changing the permissions")?;

    for lost in in_use {
        invocation.io.complain(format_args!("The permission was in use: {lost}."));
    }
    let status = await_members(invocation, selection)?;
    warn_of_own_tokens(invocation, selection, &status);

    let after = selection.holders(status)?;
    if after == before {
        invocation.io.complain("Nothing has changed.");
    } else if !remove.policies.is_empty() {
        invocation
            .io
            .complain("The cluster cannot see who reads keys. Programs that need a removed policy now get 403.");
    }

    if let [Holder { node, group, .. }] = &after[..]
        && selection.group.is_empty()
        && !group.is_empty()
        && !add.is_empty()
    {
        invocation.io.complain(format_args!(
            "Warning: a new host that takes the name {node} gets only its group's permissions. To add these, use -group={group}."
        ));
    }
    Ok(after)
}

fn warn_of_own_tokens(invocation: &mut Invocation<'_>, selection: &Selection, status: &Status) {
    let members = status.members.iter().filter(|member| selection.has(member) && member.own_default_token);
    let names: Vec<_> = members.map(|member| member.node.as_str()).collect();

    if !names.is_empty() {
        invocation.io.complain(format_args!(
            "Warning: these permissions have no effect on {}, where you have set acl.tokens.default. \
             Change that token, or remove the setting.",
            names.join(", ")
        ));
    }
}

fn await_members(invocation: &mut Invocation<'_>, selection: &Selection) -> Result<Status, CommandError> {
    let wait = invocation.duration("wait").to_std();
    let started = Instant::now();

    loop {
        let status = fetch(invocation)?;
        let behind = status.members.iter().filter(|it| selection.has(it) && it.running && !it.current);
        let behind: Vec<_> = behind.map(|member| member.node.clone()).collect();

        if behind.is_empty() {
            return Ok(status);
        }
        if started.elapsed() >= wait {
            invocation.io.complain(format_args!("The change is stored, but has not reached: {}", behind.join(", ")));
            return Ok(status);
        }
        pause(invocation)?;
    }
}

impl Selection {
    fn has(&self, member: &MemberStatus) -> bool {
        let is_called = [&member.node, &member.id].iter().any(|own| own.eq_ignore_ascii_case(&self.node));
        (self.node.is_empty() || is_called) && self.has_group(&member.group)
    }

    fn has_group(&self, group: &str) -> bool {
        self.group.is_empty() || self.group == group
    }

    fn holders(&self, status: Status) -> Result<Vec<Holder>, CommandError> {
        if !status.managed {
            return Err("This cluster was set up by hand, so its hosts have the tokens that you have given them".into());
        }

        let mut holders = Vec::new();
        for member in status.members.into_iter().filter(|member| self.has(member)) {
            let Permissions { services, policies } =
                member.permissions.ok_or("This command needs newer agents and servers")?;
            holders.push(Holder {
                node: member.node,
                invitation: String::new(),
                group: member.group,
                services,
                policies,
            });
        }

        let of_groups = status.invitations.into_iter().filter(|it| self.node.is_empty() && !it.terms.group.is_empty());
        for invitation in of_groups.filter(|it| self.has_group(&it.terms.group)) {
            let Permissions { services, policies } =
                invitation.permissions.unwrap_or_else(|| invitation.terms.permissions());
            holders.push(Holder {
                node: String::new(),
                invitation: invitation.id,
                group: invitation.terms.group,
                services,
                policies,
            });
        }
        Ok(holders)
    }

    fn require_any(&self, holders: &[Holder]) -> Result<(), CommandError> {
        match (self.node.as_str(), self.group.as_str()) {
            _ if !holders.is_empty() => Ok(()),
            ("", "") => Ok(()),
            ("", group) => Err(format!("The group {group:?} has no member and no open invitation").into()),
            (node, _) => Err(format!("No member that the token may read is {node:?}").into()),
        }
    }
}
