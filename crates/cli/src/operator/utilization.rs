//! `operator utilization`: a license report of Consul Enterprise. As in Consul CE, the command exists and fails.

use go::flags::{Flag, Kind};
use wire::http_api::NO_UTILIZATION;

use crate::Command;
use crate::client::{CLIENT, SERVER};

pub(super) const UTILIZATION: Command = Command {
    path: "operator utilization",
    synopsis: "Generate a license utilization bundle (Enterprise only)",
    shape: "[options]",
    about: "Requires Consul Enterprise. To count nodes and services, use `{name} operator usage instances`.",
    flags: &[
        &[
            Flag::new("message", Kind::Text, "A note for the report."),
            Flag::new("output", Kind::Text, "The file to write."),
            Flag::new("today-only", Kind::Bool, "Report only the latest figures."),
            Flag::new("y", Kind::Bool, "Send the report without asking."),
        ],
        CLIENT,
        SERVER,
    ],
    run: Some(|_| Err(NO_UTILIZATION.into())),
};
