//! `event`: firing a user event.

use go::flags::{Flag, Kind, Parsed};
use regex::Regex;
use serde::Deserialize;

use crate::client::{CLIENT, Client, Failure, Path, Request};
use crate::text::regex_refusal;
use crate::{Command, CommandError, Exit, Invocation};

const FLAGS: &[Flag] = &[
    // Consul's command reaches its own datacenter only.
    Flag::new("datacenter", Kind::MaybeText, "Datacenter whose nodes receive it; otherwise the agent's own."),
    Flag::new("name", Kind::Text, "Name of the event."),
];

/// The flags that [`Filters`] reads.
pub const FILTERS: &[Flag] = &[
    Flag::new("node", Kind::Text, "Deliver only to nodes whose name matches this regular expression."),
    Flag::new(
        "service",
        Kind::Text,
        "Deliver only to nodes with a service whose name or ID matches this regular expression.",
    ),
    Flag::new("tag", Kind::Text, "With -service: the service must have a tag that matches this regular expression."),
];

pub const COMMANDS: &[Command] = &[Command {
    path: "event",
    synopsis: "Sends a user event to the agents",
    shape: "[options] [payload]",
    about: "Sends a named event, with a payload if one is given, to the nodes of a datacenter. Regular\nexpressions on \
            node, service and tag narrow down who receives it.",
    flags: &[FLAGS, FILTERS, CLIENT],
    run: Some(run),
}];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Fired {
    #[serde(rename = "ID")]
    id: String,
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let name = invocation.parsed.text("name").to_owned();
    if name.is_empty() {
        return Err(CommandError::with_help("Event name must be specified"));
    }
    let filters = Filters::of(&invocation.parsed)?;
    let payload = match invocation.parsed.arguments.as_slice() {
        [] => String::new(),
        [payload] => payload.clone(),
        _ => return Err(CommandError::with_help("Too many command line arguments.")),
    };
    // Check the connection first, to tell an unreachable agent from a refused event.
    invocation.ask(Request::get("/v1/agent/self"), "Error querying Consul agent")?;
    let fired = invocation.block_on(async |client| filters.fire(&client, &name, payload.into()).await)?;
    let id = fired.map_err(|failure| format!("Error firing event: {failure}"))?;
    invocation.io.say(format_args!("Event ID: {id}"));
    Ok(0)
}

/// The regular expressions that select the nodes for an event.
pub struct Filters {
    node: String,
    service: String,
    tag: String,
}

impl Filters {
    pub fn of(parsed: &Parsed) -> Result<Filters, CommandError> {
        let [node, service, tag] = ["node", "service", "tag"].map(|flag| parsed.text(flag).to_owned());
        for (what, expression) in [("node", &node), ("service", &service), ("tag", &tag)] {
            if let Err(error) = Regex::new(expression) {
                return Err(
                    format!("Failed to compile {what} filter regexp: {}", regex_refusal(&error, expression)).into()
                );
            }
        }
        if !tag.is_empty() && service.is_empty() {
            return Err("Cannot provide tag filter without service filter.".into());
        }
        Ok(Filters { node, service, tag })
    }

    /// Fires an event for these nodes and returns its ID.
    pub async fn fire(&self, client: &Client, name: &str, payload: Vec<u8>) -> Result<String, Failure> {
        let request = Request::put(Path::to("/v1/event/fire/", name))
            .with_some("node", &self.node)
            .with_some("service", &self.service)
            .with_some("tag", &self.tag)
            .octets(payload);
        Ok(client.ask(request).await?.json::<Fired>()?.id)
    }
}
