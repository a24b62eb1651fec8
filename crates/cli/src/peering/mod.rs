//! `peering`: connects this cluster to others, and shows those connections.

use go::flags::{Flag, Kind};
use serde::Serialize;
use serde_json::{Value, json};
use state::peering::ShownPeering;
use wire::time::GoTime;

use crate::client::{CLIENT, Path, Request, SERVER};
use crate::text::columns;
use crate::{Command, CommandError, Exit, Invocation};

const NAME: Flag = Flag::new("name", Kind::Text, "The name that this cluster uses for the peer. Required.");
const META: Flag = Flag::new("meta", Kind::Map, "A key=value pair to store with the peering. Repeatable.");
const FORMAT: Flag = Flag::new("format", Kind::Text, "Output format {pretty|json}").or("pretty");
const TOKEN: Flag = Flag::new("peering-token", Kind::Text, "The output of generate-token in the peer. Required.");
const ADDRESSES: Flag = Flag::new(
    "server-external-addresses",
    Kind::Text,
    "Comma-separated host:port pairs that the peer dials instead of the servers, such as a load balancer.",
);

pub(crate) const COMMANDS: &[Command] = &[
    Command::group_of_options(
        "peering",
        "Share services with other clusters",
        "Run generate-token in one cluster and establish in the other. Then export services with `services export`.",
    ),
    Command {
        path: "peering delete",
        synopsis: "End a peering",
        shape: "[options] -name <peer name>",
        about: "Ends a peering in both clusters. What was imported from the peer is removed shortly after.",
        flags: &[&[NAME], CLIENT, SERVER],
        run: Some(delete),
    },
    Command {
        path: "peering establish",
        synopsis: "Connect to the cluster that issued a token",
        shape: "[options] -name <peer name> -peering-token <token>",
        about: "Connects to the cluster that generated the token. A token works once.",
        flags: &[&[META, NAME, TOKEN], CLIENT, SERVER],
        run: Some(establish),
    },
    Command {
        path: "peering exported-services",
        synopsis: "List the services that a peer gets",
        shape: "[options] -name <peer name>",
        about: "Prints the names of the services that this cluster sends to a peer.",
        flags: &[&[FORMAT, NAME], CLIENT, SERVER],
        run: Some(exported_services),
    },
    Command {
        path: "peering generate-token",
        synopsis: "Issue a token with which another cluster connects",
        shape: "[options] -name <peer name>",
        about: "Prints a token for `peering establish` in the other cluster. It replaces an unused one. Keep it secret.",
        flags: &[&[FORMAT, META, NAME, ADDRESSES], CLIENT, SERVER],
        run: Some(generate_token),
    },
    Command {
        path: "peering list",
        synopsis: "List all peers",
        shape: "[options]",
        about: "Prints the state of each peering, and how many services it carries.",
        flags: &[&[FORMAT], CLIENT, SERVER],
        run: Some(list),
    },
    Command {
        path: "peering read",
        synopsis: "Show one peering",
        shape: "[options] -name <peer name>",
        about: "Prints the state of a peering, the peer's addresses, and when it was last heard from.",
        flags: &[&[FORMAT, NAME], CLIENT, SERVER],
        run: Some(read),
    },
];

const ONE: &str = "/v1/peering/";

fn required(invocation: &Invocation<'_>, flag: &Flag) -> Result<String, String> {
    match invocation.parsed.text(flag.name) {
        "" => Err(format!("Missing the required -{} flag", flag.name)),
        value => Ok(value.to_owned()),
    }
}

fn wants_json(invocation: &Invocation<'_>) -> Result<bool, &'static str> {
    match invocation.parsed.text("format") {
        "pretty" => Ok(false),
        "json" => Ok(true),
        _ => Err("Invalid format, valid formats are {json|pretty}"),
    }
}

fn show(invocation: &mut Invocation<'_>, as_json: bool, value: &impl Serialize, pretty: String) -> Exit {
    invocation.io.say(if as_json { wire::json::to_string(value).map_err(|error| error.to_string())? } else { pretty });
    Ok(0)
}

fn post(invocation: &mut Invocation<'_>, path: &'static str, body: &Value, error: &str) -> Result<Value, CommandError> {
    let failed = |failure| format!("{error}: {failure}");
    Ok(invocation.ask(Request::post(path).json(body).map_err(failed)?, error)?.json().map_err(failed)?)
}

fn generate_token(invocation: &mut Invocation<'_>) -> Exit {
    let (name, as_json) = (required(invocation, &NAME)?, wants_json(invocation)?);
    let addresses: Vec<_> = invocation.parsed.text(ADDRESSES.name).split_terminator(',').collect();
    let body = json!({"PeerName": name, "Meta": invocation.parsed.map("meta"), "ServerExternalAddresses": addresses});
    let answer = post(invocation, "/v1/peering/token", &body, &format!("Error generating peering token for {name}"))?;
    show(invocation, as_json, &answer, answer["PeeringToken"].as_str().unwrap_or_default().to_owned())
}

fn establish(invocation: &mut Invocation<'_>) -> Exit {
    let (name, token) = (required(invocation, &NAME)?, required(invocation, &TOKEN)?);
    let body = json!({"PeerName": name, "PeeringToken": token, "Meta": invocation.parsed.map("meta")});
    post(invocation, "/v1/peering/establish", &body, &format!("Error establishing peering for {name}"))?;
    invocation.io.say(format_args!("Successfully established peering connection with {name}"));
    Ok(0)
}

fn delete(invocation: &mut Invocation<'_>) -> Exit {
    let name = required(invocation, &NAME)?;
    invocation.ask(Request::delete(Path::to(ONE, &name)), &format!("Error deleting peering for {name}"))?;
    invocation.io.say(format_args!("Successfully submitted peering connection, {name}, for deletion"));
    Ok(0)
}

fn count(names: Option<&Vec<String>>) -> usize {
    names.map_or(0, Vec::len)
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error listing peerings";
    let as_json = wants_json(invocation)?;
    let answer = invocation.ask(Request::get("/v1/peerings"), ERROR_PREFIX)?;
    let mut peerings: Vec<ShownPeering> = answer.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
    peerings.sort_by(|one, other| one.name.cmp(&other.name));
    let mut rows = vec![["Name", "State", "Imported Svcs", "Exported Svcs", "Meta"].map(str::to_owned).to_vec()];
    rows.extend(peerings.iter().map(|peering| {
        let meta: Vec<_> = peering.meta.iter().map(|(key, value)| format!("{key}={value}")).collect();
        vec![
            peering.name.clone(),
            peering.state.clone(),
            count(peering.stream_status.imported_services.as_ref()).to_string(),
            count(peering.stream_status.exported_services.as_ref()).to_string(),
            meta.join(","),
        ]
    }));
    let table = if peerings.is_empty() { "There are no peering connections.".to_owned() } else { columns(&rows) };
    show(invocation, as_json, &peerings, table)
}

/// The peering of `-name`, and whether `-format` asks for JSON.
fn fetch(invocation: &mut Invocation<'_>) -> Result<(ShownPeering, bool), CommandError> {
    const ERROR_PREFIX: &str = "Error reading peering";
    let (name, as_json) = (required(invocation, &NAME)?, wants_json(invocation)?);
    let answer = invocation.ask(Request::get(Path::to(ONE, &name)).or_missing(), ERROR_PREFIX)?;
    if answer.missing {
        return Err(format!("No peering with name {name} found.").into());
    }
    Ok((answer.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?, as_json))
}

fn exported_services(invocation: &mut Invocation<'_>) -> Exit {
    let (peering, as_json) = fetch(invocation)?;
    let names = peering.stream_status.exported_services.unwrap_or_default();
    show(invocation, as_json, &names, names.join("\n"))
}

fn read(invocation: &mut Invocation<'_>) -> Exit {
    let (peering, as_json) = fetch(invocation)?;
    show(invocation, as_json, &peering, describe(&peering))
}

fn describe(peering: &ShownPeering) -> String {
    let (status, time) =
        (&peering.stream_status, |at: Option<GoTime>| at.map_or("<nil>".to_owned(), |at| at.for_people()));
    let mut lines = vec![format!("Name:         {}", peering.name), format!("ID:           {}", peering.id)];
    lines.extend(peering.deleted_at.map(|at| format!("DeletedAt:    {at}")));
    lines.push(format!("State:        {}", peering.state));
    lines.extend((!peering.meta.is_empty()).then(|| "Meta:".to_owned()));
    lines.extend(peering.meta.iter().map(|(key, value)| format!("    {key}={value}")));
    lines.extend([
        format!("\nPeer ID:               {}", peering.peer_id),
        format!("Peer Server Name:      {}", peering.peer_server_name),
        format!("Peer CA Pems:          {}", peering.peer_ca_pems.len()),
    ]);
    lines.extend((!peering.peer_server_addresses.is_empty()).then(|| "Peer Server Addresses:".to_owned()));
    lines.extend([
        peering.peer_server_addresses.iter().map(|address| format!("    {address}")).collect(),
        format!("Imported Services: {}", count(status.imported_services.as_ref())),
        format!("Exported Services: {}", count(status.exported_services.as_ref())),
        format!("\nLast Heartbeat:    {}", time(status.last_heartbeat)),
        format!("Last Send:         {}", time(status.last_send)),
        format!("Last Receive:      {}", time(status.last_receive)),
        format!("\nCreate Index: {}", peering.create_index),
        format!("Modify Index: {}\n", peering.modify_index),
    ]);
    lines.join("\n")
}
