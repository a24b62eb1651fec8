//! `cluster join`: makes this host a member. It can be repeated after any interruption.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use agent::trust::member::JoinError;
use cli::member::TRY_AGAIN;
use cli::{Command, CommandError, Exit, Invocation};
use cluster::Backoff;
use go::flags::{Flag, Kind};
use state::member::{Grant, Ticket, TicketError, key_id};

use super::CONNECT_WAIT;
use super::copied::{note_machine, original, try_to_drop};
use super::place::{FLAGS, Part, Place, block_on};

/// Far more than an invitation with all its addresses.
const PASTED_BYTES_MAX: u64 = 1 << 20;
const RETRY: Backoff = Backoff { min: Duration::from_millis(250), max: Duration::from_secs(3) };

const WAIT: Flag = Flag::new(
    "wait",
    Kind::Duration,
    "How long to try again while no server answers, or the name's last holder still runs.",
);

pub(super) const JOIN: Command = Command {
    path: "cluster join",
    synopsis: "Makes this host a member, with an invitation",
    shape: "[options] INVITATION|-|@FILE",
    about: "Fetches this host's certificate, gossip key and tokens into the data directory, and writes\ncluster.hcl into \
            the configuration directory. Then start the agent. With '-', the invitation is\nread from standard input, \
            where other users cannot see it.\n\nThe exit code is 75 if a later attempt may succeed, and 1 for other \
            failures.",
    flags: &[FLAGS, &[WAIT]],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let ticket = read_ticket(invocation).map_err(|error| format!("Error reading the invitation: {error}"))?;

    join(invocation, &ticket).map(|()| 0).map_err(|error| {
        let code = if matches!(error, JoinError::Temporary(_)) { TRY_AGAIN } else { 1 };
        CommandError { code, ..format!("Error joining the cluster: {error}").into() }
    })
}

fn join(invocation: &mut Invocation<'_>, ticket: &Ticket) -> Result<(), JoinError> {
    let part = Part { is_server: ticket.is_server, datacenter: &ticket.datacenter, node: &ticket.node };
    let mut place = Place::new(invocation, &part)?;
    place.require_own_data_dir()?;

    // An invitation with a name is for that member, also on another machine.
    let is_open = !ticket.is_server && ticket.node.is_empty();
    if is_open && let Some(original) = block_on(original(&place.runtime, ticket))? {
        let source = &original.machine.host_name;
        if patiently(invocation, |_| block_on(try_to_drop(&place.runtime, &original, ticket)))? {
            invocation.io.say(format_args!("This is a copy of {source}, and joins as itself.\n"));
            place = Place::new(invocation, &part)?;
        } else {
            invocation.io.complain(format_args!(
                "Warning: this host keeps the identity of {source}, as if it had moved. A copy needs an empty data directory.\n"
            ));
        }
    }

    let former = place.files().stored()?.filter(|stored| !stored.expelled).map(|stored| stored.grant);
    let grant = fetch_grant(invocation, &place, ticket, former.as_ref())?;
    require_same_host(ticket, &grant)?;
    super::check(&place.runtime, &place.node_id, &grant)?;

    let is_used = grant.invitation == key_id(&ticket.id);
    if is_used && grant.may_be_forgotten {
        place.files().write_invitation(ticket)?;
    }
    if !grant.is_server {
        block_on(note_machine(&place.runtime))?;
    }
    if grant.may_be_forgotten && !place.has_file_with_name() {
        place.leave_name_to_host();
    }

    let has_same_settings = place.is_written();
    let start = place.finish(&invocation.program.name)?;
    say_permissions(invocation, &grant, former.as_ref(), is_used);

    // After a restore, a running agent may need many seconds to notice that its servers are gone.
    let is_in_touch = |former: &Grant| former.root == grant.root && former.servers == grant.servers;
    let Grant { name, .. } = &grant;
    let role = role(grant.is_server);

    let next = match former {
        None => format!("{name} is a {role} of the cluster. Start it"),
        Some(former) if !has_same_settings || !is_in_touch(&former) => {
            format!("{name} is a {role} of the cluster. Start it, or restart it if it runs")
        }
        Some(former) if former.invitation != grant.invitation => {
            format!(
                "{name} has the permissions of this invitation now. Its agent needs no restart. If it is off, start it"
            )
        }
        Some(_) => {
            format!("{name} is a {role} of the cluster already, and nothing has changed. If it is off, start it")
        }
    };
    invocation.io.say(format_args!("{next}:\n\n    {start}"));
    Ok(())
}

fn fetch_grant(
    invocation: &mut Invocation<'_>,
    place: &Place,
    ticket: &Ticket,
    former: Option<&Grant>,
) -> Result<Grant, JoinError> {
    let host = super::host(&place.runtime, &place.node_id, None);

    patiently(invocation, |invocation| {
        let error = match block_on(agent::trust::member::join(&host, ticket, || place.claim())) {
            Err(error @ JoinError::Temporary(_)) => error,
            result => return result.map(|stored| stored.grant),
        };
        let Some(former) = former.filter(|it| brings_nothing_new(ticket, it) && !may_be_left_out(it)) else {
            return Err(error);
        };

        invocation.io.complain(format_args!("No server has confirmed that this host is still a member: {error}\n"));
        Ok(former.clone())
    })
}

/// Repeats an attempt after temporary errors, for as long as `-wait` says.
fn patiently<T>(
    invocation: &mut Invocation<'_>,
    attempt: impl Fn(&mut Invocation<'_>) -> Result<T, JoinError>,
) -> Result<T, JoinError> {
    let wait = invocation.duration("wait").to_std();
    let started = Instant::now();
    let mut failures = 0;

    loop {
        let error = match attempt(invocation) {
            Err(error @ JoinError::Temporary(_)) => error,
            result => return result,
        };

        let left = wait.saturating_sub(started.elapsed());
        if left.is_zero() {
            return Err(error);
        }
        if failures == 0 {
            invocation.io.complain(format_args!("Waiting: {error}"));
        }
        failures += 1;
        #[expect(clippy::disallowed_methods, reason = "runs in the command line")]
        std::thread::sleep(RETRY.pause(failures, rand::random()).min(left));
    }
}

/// Whether a member has used this invitation, or would get neither permissions nor addresses from it.
fn brings_nothing_new(ticket: &Ticket, grant: &Grant) -> bool {
    let is_known = |address: &String| grant.servers.iter().any(|server| server.addresses.rpc == *address);
    let is_ordinary =
        ticket.node.is_empty() && key_id(&ticket.root) == grant.root && ticket.addresses.iter().all(is_known);

    grant.invitation == key_id(&ticket.id) || is_ordinary
}

/// A server that a recovery has left out gets an error from the others. So only their silence says nothing against it.
fn may_be_left_out(grant: &Grant) -> bool {
    let others = grant.servers.iter().filter(|server| server.node_id != grant.node_id);
    let mut addresses = others.filter_map(|server| server.addresses.rpc.parse().ok());

    grant.is_server && addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_WAIT).is_ok())
}

fn say_permissions(invocation: &mut Invocation<'_>, grant: &Grant, former: Option<&Grant>, is_used: bool) {
    let name = &grant.name;
    let command = format!("{} cluster permissions", invocation.program.name);
    if !is_used {
        return invocation.io.say(format_args!(
            "This host is a member already, so the invitation is not used. To change what its programs may do,\nuse `{command}`.\n"
        ));
    }

    for policy in &grant.deleted_policies {
        invocation.io.say(format_args!(
            "The policy {policy:?} was deleted after the invitation was made, so this host's programs lack it.\n\
             To give them another one, use `{command}`.\n"
        ));
    }

    let before = former.filter(|former| former.invitation != grant.invitation).and_then(|it| it.permissions.clone());
    let lost = before.zip(grant.permissions.as_ref()).map(|(before, now)| before.without(now)).unwrap_or_default();
    if !lost.is_empty() {
        invocation.io.say(format_args!("{name} has lost {lost}. To give that back, use `{command}`.\n"));
    }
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
    Err(format!(
        "this host is the {} {name:?} already, and the invitation is for {other}. To change what its programs may do, \
         use `cluster permissions`. For another role or name, retire it and empty its data directory",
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
