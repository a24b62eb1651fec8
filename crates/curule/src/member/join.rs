//! `cluster join`: makes this host a member. It can be repeated after any interruption.

use std::io::{BufRead as _, BufReader, Read as _};

use cli::{Command, Exit, Invocation};
use state::member::{Grant, Ticket, TicketError, key_id};

use super::place::{FLAGS, Part, Place, block_on};

/// Far more than an invitation with all its addresses.
const PASTED_BYTES_MAX: u64 = 1 << 20;

pub(super) const JOIN: Command = Command {
    path: "cluster join",
    synopsis: "Makes this host a member, with an invitation",
    shape: "[options] INVITATION|-|@FILE",
    about: "Fetches this host's certificate, gossip key and tokens into the data directory, and writes\ncluster.hcl into \
            the configuration directory. Then start the agent. With '-', the invitation is\nread from standard input, \
            where other users cannot see it.",
    flags: &[FLAGS],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let ticket = read_ticket(invocation).map_err(|error| format!("Error reading the invitation: {error}"))?;
    join(invocation, &ticket).map_err(|error| format!("Error joining the cluster: {error}"))?;
    Ok(0)
}

fn join(invocation: &mut Invocation<'_>, ticket: &Ticket) -> Result<(), String> {
    let part = Part { is_server: ticket.is_server, datacenter: &ticket.datacenter, node: &ticket.node };
    let place = Place::new(invocation, &part)?;
    place.require_own_data_dir()?;

    let host = super::host(&place.runtime, &place.node_id, None);
    let former = place.files().stored()?.map(|stored| stored.grant);
    let grant = block_on(agent::trust::member::join(&host, ticket, || place.claim()))?.grant;
    require_same_host(ticket, &grant)?;
    super::check(&place.runtime, &place.node_id, &grant)?;

    let is_used = grant.invitation == key_id(&ticket.id);
    if is_used && grant.may_be_forgotten {
        place.files().write_invitation(ticket)?;
    }

    let has_same_settings = place.is_written();
    let start = place.finish(&invocation.program.name)?;
    let role = role(grant.is_server);
    for policy in grant.deleted_policies.iter().filter(|_| is_used) {
        invocation.io.say(format_args!(
            "The policy {policy:?} was deleted after the invitation was made, so this host's programs lack it.\n\
             To give them another one, invite the host with -node={} -replace.\n",
            grant.name
        ));
    }

    // After a restore, a running agent may need many seconds to notice that its servers are gone.
    let is_in_touch = |former: &Grant| former.root == grant.root && former.servers == grant.servers;
    let has_new_permissions = is_used && former.as_ref().is_some_and(|former| former.invitation != grant.invitation);
    if has_new_permissions && has_same_settings && former.as_ref().is_some_and(is_in_touch) {
        invocation.io.say(format_args!(
            "{} has the permissions of this invitation now. Its agent needs no restart. If it is off, start it:\n\n    {start}",
            grant.name
        ));
        return Ok(());
    }

    if !is_used {
        invocation
            .io
            .say("This host is a member already, so the invitation is not used. To change what its programs may do,");
        invocation.io.say(format_args!("invite it with -node={} -replace.\n", grant.name));
    }
    invocation.io.say(format_args!(
        "{} is a {role} of the cluster. Start it, or restart it if it runs:\n\n    {start}",
        grant.name
    ));
    Ok(())
}

fn role(is_server: bool) -> &'static str {
    if is_server { "server" } else { "client agent" }
}

/// A member gets its own grant for any invitation. Its configuration must not follow one that is for another host.
fn require_same_host(ticket: &Ticket, grant: &Grant) -> Result<(), String> {
    let other = if ticket.is_server != grant.is_server {
        format!("a {}", role(ticket.is_server))
    } else if !ticket.node.is_empty() && !ticket.node.eq_ignore_ascii_case(&grant.name) {
        format!("the node {:?}", ticket.node)
    } else {
        return Ok(());
    };

    let name = &grant.name;
    let server = if grant.is_server { " -server" } else { "" };
    Err(format!(
        "this host is the {} {name:?} already, and the invitation is for {other}. To change what its programs may do, \
         invite it with{server} -node={name} -replace. For another role or name, expel it and empty its data directory",
        role(grant.is_server)
    ))
}

fn read_ticket(invocation: &mut Invocation<'_>) -> Result<Ticket, String> {
    // A shell splits an invitation that was pasted with spaces.
    let given = invocation.parsed.arguments.join(" ");
    match given.as_str() {
        "" => Err("it is missing. Pass '-' to paste it".to_owned()),
        "-" => read_pasted(invocation),
        _ => Ticket::decode(&invocation.data_bytes(&given)?).map_err(|error| error.to_string()),
    }
}

/// Reads until the invitation is complete, so that a terminal needs no Ctrl-D.
fn read_pasted(invocation: &mut Invocation<'_>) -> Result<Ticket, String> {
    /// Decoding after each line is quadratic.
    const LINES_MAX: usize = 4096;
    let mut input = BufReader::new(invocation.io.input.as_mut().take(PASTED_BYTES_MAX));
    let mut pasted = Vec::new();
    let mut result = Err(TicketError::NoInvitation);

    for _ in 0..LINES_MAX {
        if result.is_ok() || input.read_until(b'\n', &mut pasted).map_err(|error| go::reason(&error))? == 0 {
            break;
        }
        result = Ticket::decode(&pasted);
    }
    result.map_err(|error| error.to_string())
}
