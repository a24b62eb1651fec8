//! `catalog history`: the timeline of a service. Consul has no such command.

use go::flags::{Flag, Kind};
use state::timeline::{Cause, Entry, Event, Status, Timeline, VanishedService};

use crate::client::{CLIENT, Failure, Path, Request, SERVER};
use crate::text::{printable, seconds, table};
use crate::{Command, Exit, FORMAT, Invocation};

const FLAGS: &[Flag] = &[Flag::new(
    "since",
    Kind::Text,
    "List only the changes within this `duration`, such as 12h, or from a time in RFC 3339 on.",
)];

pub(super) const HISTORY: Command = Command {
    path: "catalog history",
    synopsis: "Shows what has happened to the instances of a service",
    shape: "[options] [SERVICE]",
    about: "Lists when each instance was registered, changed its status or address, or went\naway, and why. Without a \
            name, it lists the services that have vanished within a\nweek.\n\n    $ {name} catalog history web -since=12h",
    flags: &[FLAGS, FORMAT, CLIENT, SERVER],
    run: Some(run),
};

const ERROR_PREFIX: &str = "Error reading the timeline";

pub(crate) fn request(service: &str) -> Request {
    Request::get(Path::to("/v1/service-history/", service))
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(1)?;
    let is_json = invocation.wants_json()?;
    let service = invocation.argument(0).unwrap_or_default().to_owned();

    let request = request(&service).with_some("since", invocation.parsed.text("since"));
    let answer = match invocation.attempt(request.with_if(invocation.stale(), "stale"))? {
        Err(Failure::Status { code: 404, .. }) => {
            return Err(format!("{ERROR_PREFIX}: this agent runs Consul or an older Curule").into());
        }
        answer => answer.map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?,
    };
    let unreadable = |failure| format!("{ERROR_PREFIX}: {failure}");

    if service.is_empty() {
        let services: Vec<VanishedService> = answer.json().map_err(unreadable)?;
        if is_json {
            invocation.say_json(&services)?;
        } else if services.is_empty() {
            invocation.io.complain("No service has vanished in this time. Name a service to see its timeline.");
        } else {
            let row = |one: &VanishedService| [text(&one.name), seconds(Some(one.last.time)), what(&one.last)];
            invocation.io.say(table(["Service", "Vanished", "Why"], services.iter().map(row)));
        }
        if let Some(notes) = answer.headers.get("x-curule-partial") {
            invocation.io.complain(format_args!("This list is partial. {}", printable(notes.as_bytes())));
        }
        if answer.is_filtered() {
            invocation.io.complain("This list is partial: the token may not read all services and nodes.");
        }
        return Ok(0);
    }

    let timeline: Timeline = answer.json().map_err(unreadable)?;
    if is_json {
        invocation.say_json(&timeline)?;
    } else if timeline.entries.is_empty() {
        invocation.io.complain("No changes of this service are recorded in this time, or the token may not see them.");
    } else {
        invocation.io.say(entries_table(&timeline.entries));
    }
    notes(&timeline).for_each(|note| invocation.io.complain(note));
    Ok(0)
}

pub(crate) fn notes(timeline: &Timeline) -> impl Iterator<Item = String> {
    timeline.notes.iter().map(|note| format!("This timeline is partial. {}", text(note)))
}

pub(crate) fn entries_table(entries: &[Entry]) -> String {
    let row = |entry: &Entry| {
        let status = match entry.event {
            Event::Flapping => "flapping",
            _ => entry.status.map_or("removed", Status::as_str),
        };
        [seconds(Some(entry.time)), text(&entry.service_id), text(&entry.node), status.to_owned(), what(entry)]
    };
    table(["Time", "Instance", "Node", "Status", "What happened"], entries.iter().map(row))
}

fn text(text: &str) -> String {
    printable(text.as_bytes())
}

fn what(entry: &Entry) -> String {
    let mut line = text(&entry.description);
    if entry.first_time.is_some() {
        line += &format!("; it began at {}", seconds(entry.first_time));
    }

    let output = entry.check.as_ref().map_or("", |check| &check.output);
    if !entry.first_output.is_empty() && entry.first_output != output {
        line += &format!(" with {}", go::quote(&entry.first_output));
    }
    if !output.is_empty() {
        let label = match entry.cause {
            _ if entry.count <= 1 && entry.event != Event::Removed => "",
            Cause::Maintenance => "; last reason",
            _ => "; last failure",
        };
        line += &format!("{label}: {}", go::quote(output));
    }
    line
}

#[cfg(test)]
mod tests {
    use crate::stand_in::{FakeAgent, Reply};

    #[test]
    fn flags_may_follow_the_name_and_outputs_stay_text() {
        let agent = FakeAgent::new(|_| {
            Reply::ok(
                r#"{"Entries":[{"Time":"2027-01-02T03:04:05.6Z","ServiceID":"web-1","Node":"n","Event":"status","Status":"critical",
                "Description":"it failed","Check":{"Output":"a\n\u001b[2J"}}],"Partial":true,"Notes":["Some are gone."]}"#,
            )
        });

        let said = agent.run(&["catalog", "history", "-stale", "web", "-since", "12h"]);
        assert_eq!(
            said.out.lines().nth(1),
            Some(r#"2027-01-02T03:04:05Z  web-1     n     critical  it failed: "a\n\x1b[2J""#)
        );
        assert_eq!(said.err, "This timeline is partial. Some are gone.\n");
        assert_eq!(agent.lines(), ["GET /v1/service-history/web?since=12h&stale="]);
        assert!(agent.run(&["catalog", "history", "web", "-format=json"]).out.contains("\"Partial\": true"));
        assert_eq!(agent.run(&["catalog", "history", "web", "db"]).code, 1);
    }
}
