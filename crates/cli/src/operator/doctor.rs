//! `doctor`: prints the agent's report, and exits with the codes of monitoring plugins.

use std::fmt::Write as _;
use std::time::Duration;

use doctor::{Finding, LastBackup, Report, Status, Unchecked};
use go::Case as _;
use go::flags::{Flag, Kind};
use wire::duration::GoDuration;

use crate::client::{CLIENT, Failure, Request, SERVER};
use crate::text::indented;
use crate::{Command, CommandError, Exit, Invocation, wrapped};

pub(super) const DOCTOR: Command = Command {
    path: "doctor",
    synopsis: "Says what is wrong with the cluster, and what to do",
    shape: "[options]",
    about: "Checks the servers, disks, ports, clocks, certificates, tokens, versions, backups and the\nconnections to other \
            datacenters and peers. It needs no leader.\n\nThe exit code is 0 if all is well, 1 for warnings, 2 for \
            critical findings, and 3 if\nnothing was found but something could not be checked.",
    flags: &[CLIENT, SERVER, &[Flag::new("format", Kind::Text, "Output format {pretty|json}").or("pretty")]],
    run: Some(run),
};

/// Also the code of every error, because 1 would mean a warning.
pub(crate) const UNKNOWN: i32 = 3;
/// Longer than the agent takes if all its calls time out.
const WAIT: Duration = Duration::from_secs(30);
const LABEL_WIDTH: usize = 10;
const TEXT_WIDTH: usize = 90;

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let status = show(invocation).map_err(|error| CommandError { code: UNKNOWN, ..error })?;
    Ok(match status {
        Status::Ok => 0,
        Status::Warning => 1,
        Status::Critical => 2,
        Status::Unknown => UNKNOWN,
    })
}

fn show(invocation: &mut Invocation<'_>) -> Result<Status, CommandError> {
    invocation.at_most(0)?;
    let is_json = match invocation.parsed.text("format") {
        "pretty" => false,
        "json" => true,
        _ => return Err("Invalid format, valid formats are {pretty|json}".into()),
    };
    let request = Request::get("/v1/operator/doctor").or_as_owner();
    let answer = invocation.block_on(async |client| tokio::time::timeout(WAIT, client.ask(request)).await)?;
    let answer = answer.map_err(|_| format!("Error! The agent has not answered within {}s", WAIT.as_secs()))?;
    let failed = |failure| match failure {
        Failure::Status { code: 404, .. } => {
            "Error! doctor needs a newer agent: this one runs Consul or an older Curule".to_owned()
        }
        failure => format!("Error asking the agent: {failure}"),
    };
    let answer = answer.map_err(failed)?;
    let report: Report = answer.json().map_err(failed)?;
    // The agent's own text keeps the fields of later versions.
    let json = || indented(String::from_utf8_lossy(&answer.body).trim(), "    ");
    invocation.io.say(if is_json { json() } else { pretty(&report) });
    Ok(report.status)
}

/// A line that begins with a space is a command or a row of a table, and is not wrapped.
fn indented_line(line: &str) -> String {
    let indent = " ".repeat(LABEL_WIDTH);
    if line.starts_with(' ') { indent + line } else { wrapped(line, TEXT_WIDTH, &indent) }
}

/// The first line stands alone, because monitoring systems show only that.
fn pretty(
    Report { status, datacenter, findings, unchecked, backups, saved_answers_age_seconds, .. }: &Report,
) -> String {
    let mut text = format!("{}: ", status.word().upper_case());
    let _ = match findings.len() {
        0 => write!(text, "no findings in {datacenter}"),
        1 => write!(text, "1 finding in {datacenter}"),
        count => write!(text, "{count} findings in {datacenter}"),
    };
    if !unchecked.is_empty() {
        let _ = write!(text, ", {} unchecked", unchecked.len());
    }
    let prefix = |node: &str| if node.is_empty() { String::new() } else { format!("{node}: ") };
    for Finding { code, severity, node, summary, cause, remedy, manual } in findings {
        let _ = write!(text, "\n\n[{}] {}{summary} ({code})", severity.word(), prefix(node));
        for (label, value) in [("Cause:", cause), ("Remedy:", remedy), ("Manual:", manual)] {
            let value = value.lines().map(indented_line).collect::<Vec<_>>().join("\n");
            let _ = write!(text, "\n{:LABEL_WIDTH$}{}", format!("  {label}"), value.trim_start());
        }
    }
    if !backups.is_empty() {
        text.push_str("\n\nThe last backups that are known to restore:");
    }
    for LastBackup { target, name, age_seconds } in backups {
        let age = GoDuration::from(Duration::from_secs(age_seconds.unwrap_or(0)));
        let last = name.as_ref().map_or_else(|| "none".to_owned(), |name| format!("{name}, {age} old"));
        let _ = write!(text, "\n  {target}: {last}");
    }
    if let Some(age) = saved_answers_age_seconds.map(Duration::from_secs) {
        let _ = write!(
            text,
            "\n\nThe newest answer that this agent has saved for an outage is {} old.",
            GoDuration::from(age)
        );
    }
    if !unchecked.is_empty() {
        text.push_str("\n\nUnchecked:");
    }
    for Unchecked { node, subject, reason } in unchecked {
        let _ = write!(text, "\n  {}{subject}: {reason}", prefix(node));
    }
    // Names and errors come from other machines, and must not control the terminal.
    text.replace(|letter: char| letter.is_control() && letter != '\n', "?")
}
