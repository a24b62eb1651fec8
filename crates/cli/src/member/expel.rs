//! `cluster expel` and `cluster retire`: remove a host for good, and say what its disk still holds.

use go::flags::{Flag, Kind};
use serde::Deserialize;
use serde_json::json;

use super::post;
use super::status::{WAIT, await_rotation, fetch, say_agent_is_out};
use crate::client::CLIENT;
use crate::{Command, Exit, Invocation};

const FLAGS: &[Flag] = &[
    Flag::new("group", Kind::Text, "Expels all members of this group, and revokes its invitations."),
    Flag::new("stolen", Kind::Bool, "Not supported yet."),
    WAIT,
];

pub(super) const EXPEL: Command = Command {
    path: "cluster expel",
    synopsis: "Removes a host for good",
    shape: "[options] NODE",
    about: "Removes a host by its name or node ID. It gets no vote, no data and no certificate again.\nThe gossip key \
            is replaced, and for a server also the root. It needs acl:write and\noperator:write.",
    flags: &[FLAGS, CLIENT],
    run: Some(run),
};

pub(super) const RETIRE: Command = Command {
    path: "cluster retire",
    synopsis: "Removes a trusted host, and keeps the invitations",
    shape: "[options] NODE",
    about: "Removes a host that is no longer needed, such as a server that was replaced. Unlike `expel`, it\nkeeps the \
            root and all invitations, so destroy the host's disk. It needs acl:write and\noperator:write.",
    flags: &[&[WAIT], CLIENT],
    run: Some(retire),
};

const RETIRED_SERVER_DISK: &str = "\
The root and the invitations stay. Destroy the server's disk: it has all values, all ACL tokens and the
key of the root. If you cannot, run `cluster expel` for it too.";

const SERVER_DISK: &str = "\
Its disk still holds all data up to now: all values, ALL ACL TOKENS, and the key of the mesh's
root. A management token from it can invite a new server. Unless you destroy that disk:
  - replace all ACL tokens, the management token first;
  - rotate the mesh's root (`connect ca set-config`), and establish peerings again;
  - change the secrets that are stored in keys.
A host that is off trusts that server until it meets a current one.
All invitations are revoked: the images of groups need new ones.
The old root is on that disk too: give laptops the new CA file (`cluster env`), and delete the old one.
Take a backup now: hosts do not trust a restore of an earlier one.";

const CLIENT_DISK: &str = "\
An expelled host's own tokens are deleted. Its disk still holds the answers that it has kept, and the
tokens that its services and checks were registered with. Unless you destroy that disk, replace those tokens.";

const BY_HAND: &str = "\
This cluster was set up by hand, so only the node ID is barred. That stops an accidental start.
With a new node ID, the host's certificate, gossip key and tokens still work: replace them.
A server's disk also holds all values and all ACL tokens.";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Expelled {
    managed: bool,
    nodes: Vec<String>,
    server: bool,
    group: String,
    own_agent: bool,
    stranded_groups: Vec<String>,
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    const WORDS: &str = "Error expelling";
    invocation.at_most(1)?;
    if invocation.parsed.bool("stolen") {
        return Err("-stolen is not supported yet. Expel the host without it: the command says what to replace".into());
    }

    let body = json!({"Node": invocation.argument(0).unwrap_or_default(), "Group": invocation.parsed.text("group")});
    let Expelled { managed, nodes, server, group, own_agent, .. } =
        post(invocation, "/v1/operator/cluster/expel", &body, WORDS)?;

    let nodes = if nodes.is_empty() { "no host".to_owned() } else { nodes.join(", ") };
    let disk = match (managed, server) {
        (false, _) => BY_HAND,
        (true, true) => SERVER_DISK,
        (true, false) => CLIENT_DISK,
    };
    invocation.io.say(format_args!("Expelled {nodes}.\n\n{disk}"));
    if !group.is_empty() {
        invocation.io.say(format_args!("It may have the invitation of the group {group:?}: revoke that too."));
    }

    if !managed {
        return Ok(0);
    }
    conclude(invocation, own_agent)
}

fn retire(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(1)?;
    let body = json!({"Node": invocation.argument(0).ok_or("Name the host to retire")?});
    let members = fetch(invocation)?.members;
    let retired: Expelled = post(invocation, "/v1/operator/cluster/retire", &body, "Error retiring")?;

    let disk = if retired.server { RETIRED_SERVER_DISK } else { "Its own tokens are deleted. Destroy its disk." };
    invocation.io.say(format_args!("Retired {}.\n\n{disk}", retired.nodes.join(", ")));
    if !retired.own_agent && members.iter().any(|member| member.running && retired.nodes.contains(&member.node)) {
        invocation.io.complain("Warning: its agent still runs. Its services and locks have left the cluster. Stop it.");
    }
    for group in retired.stranded_groups {
        invocation.io.say(format_args!(
            "The invitation of the group {group:?} names no server that is left, so its image needs a new one.\n\
             With a DNS name in -addr, an invitation outlives the servers."
        ));
    }
    conclude(invocation, retired.own_agent)
}

fn conclude(invocation: &mut Invocation<'_>, own_agent: bool) -> Exit {
    invocation.io.say("");
    if own_agent { say_agent_is_out(invocation) } else { await_rotation(invocation) }
}
