//! `migrate rehearse`: replays the log of a Consul server, and compares the result with that server's newest snapshot.
//!
//! It works without an agent, only reads, and prints no values and no secrets.

use std::path::PathBuf;

use cli::text::columns;
use cli::{Command, Exit, Invocation};
use replica::consul_log::Comparison;
use serde::Serialize;
use state::consul::Version;
use wire::log_entry::MessageType;

use crate::check::command::{FORMAT, is_json};
use crate::live::report::list;

pub(crate) const REHEARSE: Command = Command {
    path: "migrate rehearse",
    synopsis: "Checks offline that Curule applies Consul's log as Consul does",
    shape: "[options] CONSUL_DATA_DIR",
    about: "Replays the log in a copy of a Consul server's data directory, and compares every record\n\
            with the newest snapshot there. Exits with 1 if records differ or are not supported.",
    flags: &[&[FORMAT]],
    run: Some(run),
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    consul_version: String,
    /// The replay covers the entries after the first index, up to the second.
    from_index: u64,
    to_index: u64,
    records: Comparison,
    unsupported: Vec<String>,
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(1)?;
    let is_json = is_json(invocation)?;
    let data_dir = PathBuf::from(invocation.argument(0).ok_or("Missing CONSUL_DATA_DIR argument")?);
    let (ours, theirs) = disk::rehearse_consul_log(&data_dir).map_err(|error| error.to_string())?;
    let version = ours.version.unwrap_or(Version::ASSUMED);
    // Consul's leader writes its federation state again, and only gateways need it.
    let unsupported = theirs.passed_over.into_keys().filter(|kind| *kind != MessageType::FEDERATION_STATE.to_string());
    let report = Report {
        consul_version: version.to_string(),
        from_index: ours.index - ours.entries,
        to_index: ours.index,
        records: Comparison::of(&ours.state, &theirs.state, version),
        unsupported: unsupported.collect(),
    };
    let text = if is_json { serde_json::to_string_pretty(&report) } else { Ok(report.text()) };
    invocation.io.say(text.map_err(|error| error.to_string())?);
    Ok(i32::from(!report.is_clean()))
}

impl Report {
    fn is_clean(&self) -> bool {
        self.records.differing == 0 && self.unsupported.is_empty()
    }

    fn text(&self) -> String {
        let Report { consul_version, from_index, to_index, records, unsupported } = self;
        let rows = [
            ("Consul:", consul_version.clone()),
            ("Replayed:", format!("{} entries, up to index {to_index}", to_index - from_index)),
            ("Records:", format!("{} compared, {} differ", records.compared, records.differing)),
        ];
        let verdict = if self.is_clean() {
            "Curule reaches the same state as Consul. Next, start Curule's servers and run `migrate follow`."
        } else {
            "A take-over would be refused."
        };
        let lists = list("Records that differ", &records.differences) + &list("Not supported yet", unsupported);
        format!("{}\n{lists}\n{verdict}", columns(&rows.map(|(label, value)| vec![label.to_owned(), value])).trim_end())
    }
}
