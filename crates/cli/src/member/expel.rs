//! `cluster expel`: removes a host for good, and says what its disk still holds.

use go::flags::{Flag, Kind};
use serde::Deserialize;
use serde_json::json;

use super::status::{WAIT, await_rotation};
use crate::client::{CLIENT, Request};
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

const SERVER_DISK: &str = "\
Its disk still holds all data up to now: all values, ALL ACL TOKENS, and the key of the mesh's
root. A management token from it can invite a new server. Unless you destroy that disk:
  - replace all ACL tokens, the management token first;
  - rotate the mesh's root (`connect ca set-config`), and establish peerings again;
  - change the secrets that are stored in keys.
A host that is off trusts that server until it meets a current one.
All invitations are revoked: the images of groups need new ones.
Take a backup now: hosts do not trust a restore of an earlier one.";

const CLIENT_DISK: &str = "\
An expelled host's own tokens are deleted. Its disk still holds the answers that it has kept, and the
tokens that its services and checks were registered with. Unless you destroy that disk, replace those tokens.";

const BY_HAND: &str = "\
This cluster was set up by hand, so only the node ID is barred. That stops an accidental start.
With a new node ID, the host's certificate, gossip key and tokens still work: replace them.
A server's disk also holds all values and all ACL tokens.";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Expelled {
    managed: bool,
    nodes: Vec<String>,
    server: bool,
    group: String,
    own_agent: bool,
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    const WORDS: &str = "Error expelling";
    invocation.at_most(1)?;
    if invocation.parsed.bool("stolen") {
        return Err("-stolen is not supported yet. Expel the host without it: the command says what to replace".into());
    }

    let body = json!({"Node": invocation.argument(0).unwrap_or_default(), "Group": invocation.parsed.text("group")});
    let request = Request::post("/v1/operator/cluster/expel").json(&body).map_err(|it| format!("{WORDS}: {it}"))?;
    let Expelled { managed, nodes, server, group, own_agent } = invocation.ask_json(request, WORDS)?;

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
    invocation.io.say("");
    if own_agent {
        let name = &invocation.program.name;
        invocation
            .io
            .say(format_args!("This agent is out. Stop it, and run this on another host: {name} cluster status"));
        return Ok(0);
    }
    await_rotation(invocation)
}
