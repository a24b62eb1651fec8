//! `export`: converts the data of a stopped agent, or an archive, for a given version of Consul.
//!
//! Consul has no such command. It works without an agent and prints no secrets.

use std::fs;
use std::path::{Path, PathBuf};

use cli::{Command, Exit, Invocation, text};
use go::flags::{Flag, Kind};

use super::registrations::Registrations;
use super::{Exported, Release, Report, StoppedServer};

pub(crate) const EXPORT: Command = Command {
    path: "export",
    synopsis: "Converts a data directory or an archive for Consul",
    shape: "-consul-version=VERSION [options] SOURCE [TARGET]",
    about: "Reports what a version of Consul cannot hold of SOURCE, which is the data directory of a\n\
            stopped server or an archive. With TARGET, creates a data directory or an archive for\n\
            that version. SOURCE is only read, except with -client.\n\n\
            In a cluster of several servers, compare the reports of all servers. Use -first on one\n\
            server with the highest term and, among those, the highest index. Use -join on all others.",
    flags: &[&[
        Flag::new("consul-version", Kind::Text, "The `version` of Consul that will read the result, such as 1.16.3."),
        Flag::new("first", Kind::Bool, "This server starts the new cluster."),
        Flag::new("join", Kind::Bool, "This server waits for the first one and takes its state."),
        Flag::new("client", Kind::Bool, "Converts the data directory of a stopped client agent in place."),
        Flag::new("dry-run", Kind::Bool, "Only reports. With -client, the agent may still run."),
        Flag::new("accept-losses", Kind::Bool, "Exports even if the report lists something as lost."),
        Flag::new("node-id", Kind::Text, "The `ID` of this server, if its configuration sets node_id."),
    ]],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let [first, join, client] = ["first", "join", "client"].map(|flag| invocation.parsed.bool(flag));
    if [first, join, client].into_iter().filter(|given| *given).count() > 1 {
        return Err("Use only one of -first, -join and -client".into());
    }
    invocation.at_most(if client { 1 } else { 2 })?;
    let release = Release::parse(invocation.parsed.text("consul-version")).filter(|release| release.is_supported());
    let release = release.ok_or_else(|| {
        format!("-consul-version must name a version from {} to {}", Release::OLDEST, Release::NEWEST)
    })?;
    let source = PathBuf::from(invocation.argument(0).ok_or("Missing SOURCE argument")?);
    let target = invocation.argument(1).map(PathBuf::from);
    let written = target.as_deref().filter(|_| !invocation.parsed.bool("dry-run"));
    let is_archive = !fs::metadata(&source).map_err(|error| failed("open", &source, &error))?.is_dir();
    if is_archive && (first || join || client) {
        Err("-first, -join and -client need a data directory".into())
    } else if target.is_none() && (first || join) {
        Err("Missing TARGET argument".into())
    } else if is_archive {
        export_archive(invocation, release, &source, written)
    } else if client {
        export_client(invocation, release, &source)
    } else {
        export_server(invocation, release, &source, written)
    }
}

fn export_client(invocation: &mut Invocation<'_>, release: Release, data_dir: &Path) -> Exit {
    if data_dir.join("raft").exists() {
        return Err(format!("{} belongs to a server; use -first or -join", data_dir.display()).into());
    }
    let registrations = read_registrations(data_dir, release)?;
    report(invocation, release, Vec::new(), &Report { lost: registrations.lost.clone(), ..Report::default() })?;
    if invocation.parsed.bool("dry-run") {
        return Ok(0);
    }
    registrations.write(data_dir).map_err(|error| failed("write", data_dir, &error))?;
    invocation.io.say(format_args!("{} is ready for Consul {release}.", data_dir.display()));
    Ok(0)
}

fn export_archive(invocation: &mut Invocation<'_>, release: Release, source: &Path, target: Option<&Path>) -> Exit {
    let exported = Exported::of_archive(&fs::read(source).map_err(|error| failed("open", source, &error))?, release)?;
    report(invocation, release, Vec::new(), &exported.report)?;
    let Some(target) = target else { return Ok(0) };
    let file = platform::files::private().write(true).create_new(true).open(target);
    let mut file = file.map_err(|error| failed("create", target, &error))?;
    if let Err(error) = exported.write_archive(&mut file).and_then(|()| platform::files::sync_all(&file)) {
        // The first error is the one to report.
        let _ = fs::remove_file(target);
        return Err(failed("write", target, &error).into());
    }
    invocation.io.say(format_args!("\nExported into {}.", target.display()));
    Ok(0)
}

fn export_server(invocation: &mut Invocation<'_>, release: Release, source: &Path, target: Option<&Path>) -> Exit {
    let server = StoppedServer::read(source)?;
    let mut exported = Exported::new(&server.state, release)?;
    let registrations = read_registrations(source, release)?;
    exported.report.lost.extend(registrations.lost.iter().cloned());
    let rows = vec![
        ("Term", server.term.to_string()),
        ("Index", server.index.to_string()),
        ("Servers", server.peers.len().to_string()),
        ("Keys", state::usage::keys(&server.state).to_string()),
    ];
    report(invocation, release, rows, &exported.report)?;
    let Some(target) = target else { return Ok(0) };
    let next_step = if invocation.parsed.bool("join") {
        exported.write_joining(&server, target)?;
        "Start this server after the first one"
    } else if invocation.parsed.bool("first") || server.peers.len() == 1 {
        exported.write_first(&server, &node_id(invocation, source)?, target)?;
        "Start this server first"
    } else {
        return Err("This cluster has several servers. Use -first on one of them and -join on all others".into());
    };
    registrations.write(target).map_err(|error| failed("write", target, &error))?;
    invocation.io.say(format_args!("\nExported into {}. {next_step}.", target.display()));
    Ok(0)
}

/// Prints the report below `rows`. Fails if it has losses that the operator has not accepted.
fn report(
    invocation: &mut Invocation<'_>,
    release: Release,
    mut rows: Vec<(&str, String)>,
    report: &Report,
) -> Result<(), String> {
    rows.extend(report.converted.iter().map(|what| ("Converted", what.clone())));
    rows.extend(report.lost.iter().map(|what| ("Lost", what.clone())));
    rows.extend(report.lost.is_empty().then(|| ("Lost", "nothing".to_owned())));
    let rows: Vec<_> = rows.into_iter().map(|(label, value)| vec![format!("{label}:"), value]).collect();
    invocation.io.say(text::columns(&rows));
    if report.lost.is_empty() || invocation.parsed.bool("accept-losses") {
        return Ok(());
    }
    Err(format!("Consul {release} cannot hold what is listed as lost. Remove it, or use -accept-losses"))
}

fn node_id(invocation: &Invocation<'_>, data_dir: &Path) -> Result<String, String> {
    let (given, path) = (invocation.parsed.text("node-id"), data_dir.join("node-id"));
    let id = if given.is_empty() { fs::read_to_string(&path) } else { Ok(given.to_owned()) };
    id.map(|id| id.trim().to_owned()).map_err(|error| format!("{}; use -node-id", failed("open", &path, &error)))
}

fn read_registrations(data_dir: &Path, release: Release) -> Result<Registrations, String> {
    Registrations::read(data_dir, release).map_err(|error| failed("read the services and checks in", data_dir, &error))
}

fn failed(action: &str, path: &Path, error: &std::io::Error) -> String {
    format!("{action} {}: {}", path.display(), go::reason(error))
}
