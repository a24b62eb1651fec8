//! The status of a live migration as text.

use cli::text::columns;
use cluster::features::migration::{ConsulServerStatus, Status};

pub(super) fn text(status: &Status) -> String {
    let mut rows = vec![("Phase", status.phase.clone())];
    if !status.consul_version.is_empty() {
        rows.extend([
            ("Consul", status.consul_version.clone()),
            ("Bridge", status.bridge.clone()),
            ("Index", status.index.to_string()),
        ]);
        rows.extend(status.lag.map(|lag| ("Lag", format!("{lag} entries"))));
        rows.extend(status.consul_servers.iter().map(|server| ("Consul server", describe(server))));
        for records in &status.records {
            let (compared, server, age, differing) =
                (records.compared, &records.server, records.age_seconds, records.differing);
            rows.push(("Records", format!("{compared} compared with {server} {age}s ago, {differing} differ")));
        }
        rows.push(("Answers", format!("{} compared, {} differ", status.answers.compared, status.answers.differing)));
    }
    let running = status.operation.iter().filter(|operation| !operation.has_ended);
    rows.extend(running.map(|operation| {
        ("Running", format!("{}: {}", operation.action, operation.steps.last().map_or("", |step| step)))
    }));
    let rows: Vec<_> = rows.into_iter().map(|(label, value)| vec![format!("{label}:"), value]).collect();
    let records = status
        .records
        .iter()
        .flat_map(|records| records.differences.iter().map(|line| format!("{line} ({})", records.server)));
    let sections = [
        list("Records that differ", &records.collect::<Vec<_>>()),
        list("Answers that differ", &status.answers.differences),
        list("Not supported yet", &status.unsupported),
        list("Blockers", &status.blockers),
    ];
    format!("{}\n{}\n{}", columns(&rows).trim_end(), sections.concat(), status.next)
}

pub(super) fn endings(status: &Status) -> String {
    match list("These end with Consul's servers", &status.endings) {
        none if none.is_empty() => "No session and no service ends with Consul's servers".to_owned(),
        list => list.trim_start().to_owned(),
    }
}

fn describe(server: &ConsulServerStatus) -> String {
    let role = match (server.alive, server.leader, server.voter) {
        (false, ..) => "failed",
        (_, true, _) => "leader",
        (_, _, true) => "voter",
        _ => "non-voter",
    };
    let lag = server.lag.map(|lag| format!(", lacks {lag} entries")).unwrap_or_default();
    format!("{} ({}): {role}{lag}", server.name, server.address)
}

/// Empty if there are no lines.
pub(crate) fn list(title: &str, lines: &[String]) -> String {
    if lines.is_empty() { String::new() } else { format!("\n{title}:\n  - {}\n", lines.join("\n  - ")) }
}
