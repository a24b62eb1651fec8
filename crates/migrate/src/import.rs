//! `import`: reports what a stopped Consul server has on its disk, and turns it into a data directory of ours.
//!
//! Consul has no such command. It works without an agent and prints no secrets.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use cli::{Command, Exit, Invocation, text};
use go::flags::{Flag, Kind};
use server::import::{ConsulServer, StateSource};
use state::snapshot::Record;

pub(crate) const IMPORT: Command = Command {
    path: "import",
    synopsis: "Imports the data directory of a stopped Consul server",
    shape: "[options] CONSUL_DATA_DIR [NEW_DATA_DIR]",
    about: "Reports what a stopped Consul server has on its disk. With NEW_DATA_DIR, creates a data\n\
            directory with the same state, ACLs, node ID, gossip keys and local services.\n\
            CONSUL_DATA_DIR is only read.\n\n\
            In a cluster of several servers, compare the reports of all servers. Use -first on one\n\
            server with the highest term and, among those, the highest index. Use -join on all others.",
    flags: &[&[
        Flag::new("first", Kind::Bool, "Imports the replicated state. This server starts the new cluster."),
        Flag::new("join", Kind::Bool, "Leaves out the replicated state. This server gets it from the first one."),
        Flag::new("node-id", Kind::Text, "The node_id of this server's configuration, if it has one."),
    ]],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(2)?;
    let data_dir = PathBuf::from(invocation.argument(0).ok_or("Missing CONSUL_DATA_DIR argument")?);
    let mut consul = ConsulServer::read(&data_dir)?;
    let node_id = invocation.parsed.text("node-id");
    if !node_id.is_empty() {
        consul.set_node_id(node_id)?;
    }
    invocation.io.say(report(&consul, &data_dir)?);
    let (first, join) = (invocation.parsed.bool("first"), invocation.parsed.bool("join"));
    let Some(target) = invocation.argument(1).map(PathBuf::from) else {
        return if first || join { Err("Missing NEW_DATA_DIR argument".into()) } else { Ok(0) };
    };
    let (source, next_step) = match (first, join) {
        (true, true) => return Err("Use either -first or -join, not both".into()),
        (false, false) if consul.servers.len() > 1 => {
            return Err("This cluster has several servers. Use -first on one of them and -join on all others".into());
        }
        (false, true) => (StateSource::Leader, "Start this server after the first one"),
        (_, false) => (StateSource::OwnLog, "Start this server first"),
    };
    consul.import(&target, source)?;
    invocation.io.say(format_args!("\nImported into {}. {next_step}.", target.display()));
    Ok(0)
}

fn report(consul: &ConsulServer, data_dir: &Path) -> Result<String, String> {
    let replayed = &consul.raft.replayed;
    let mut rows = vec![
        ("Node ID", consul.node_id.as_deref().unwrap_or("not stored; keep node_id in the configuration").to_owned()),
        ("Term", replayed.term.to_string()),
        ("Index", replayed.index.to_string()),
        ("Snapshot", consul.raft.snapshot.as_ref().map_or("none".to_owned(), |path| path.display().to_string())),
        ("Later log entries", replayed.entries.to_string()),
        ("Servers", consul.servers.len().to_string()),
        ("LAN gossip keys", count_keys(&data_dir.join("serf/local.keyring"))?.to_string()),
        ("WAN gossip keys", count_keys(&data_dir.join("serf/remote.keyring"))?.to_string()),
    ];
    if let Some(name) = consul.missing_segment() {
        rows.push(("Missing log segment", format!("{name}: taken as empty, as after a crash of Consul")));
    }
    let mut counts = BTreeMap::<_, usize>::new();
    for label in replayed.state.records().filter_map(|record| label(&record)) {
        *counts.entry(label).or_default() += 1;
    }
    rows.extend(counts.into_iter().map(|(label, count)| (label, count.to_string())));
    for (kind, count) in &replayed.passed_over {
        rows.push(("Left out", format!("{kind} ({count} log entries or records): not supported yet")));
    }
    rows.extend(replayed.version.map(|version| ("Consul", version.to_string())));
    rows.extend(replayed.warning().map(|warning| ("Warning", warning)));
    let rows: Vec<_> = rows.into_iter().map(|(label, value)| vec![format!("{label}:"), value]).collect();
    Ok(text::columns(&rows))
}

/// The row of the report that counts this record. Internal records have none.
fn label(record: &Record) -> Option<&'static str> {
    Some(match record {
        Record::Register(request) if request.service.is_some() => "Service instances",
        Record::Register(request) if request.check.is_some() => "Checks",
        Record::Register(_) => "Nodes",
        Record::Kv(_) => "Keys",
        Record::Session(_) => "Sessions",
        Record::PreparedQuery(_) => "Prepared queries",
        Record::ConfigEntry(_) => "Config entries",
        Record::AclToken(_) => "ACL tokens",
        Record::AclPolicy(_) => "ACL policies",
        Record::AclRole(_) => "ACL roles",
        Record::AclAuthMethod(_) => "ACL auth methods",
        Record::AclBindingRule(_) => "ACL binding rules",
        _ => return None,
    })
}

fn count_keys(keyring: &Path) -> Result<usize, String> {
    match std::fs::read(keyring) {
        // The parser's error could quote a key.
        Ok(bytes) => serde_json::from_slice::<Vec<String>>(&bytes)
            .map(|keys| keys.len())
            .map_err(|_| format!("{} is not a JSON list of keys", keyring.display())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        Err(error) => Err(format!("open {}: {}", keyring.display(), go::reason(&error))),
    }
}
