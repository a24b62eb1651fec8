//! `snapshot extract`: the state of a stopped Consul server or of files that were set aside, as an archive. Works
//! without an agent. A Curule extension.
//!
//! Invariants: the archive is renamed to its final name only when it is complete and verified.

use std::io::{BufWriter, Write as _};
use std::path::Path;

use cli::snapshot::{FILE_MODE, keep, opening};
use cli::{Command, Exit, Invocation};
use server::Extracted;

pub(super) const EXTRACT: Command = Command {
    path: "snapshot extract",
    synopsis: "Saves the state of a stopped Consul server from its data directory",
    shape: "[options] DATA_DIR FILE",
    about: "Reads the newest snapshot and the log after it from the data directory of a Consul server\nthat does not run, \
            and writes them to a file for `snapshot restore`. The directory is only\nread. Of several servers, take the \
            one with the highest index.\n\nDATA_DIR may also be a directory `raft/set-aside*` of a Curule server, \
            which may be running.",
    flags: &[],
    run: Some(extract),
};

fn extract(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(2)?;
    let (Some(data_dir), Some(path)) = (invocation.argument(0), invocation.argument(1)) else {
        return Err("Missing DATA_DIR or FILE argument".into());
    };
    let (data_dir, path) = (data_dir.to_owned(), path.to_owned());
    let unverified = format!("{path}.unverified");
    let extracted = write(Path::new(&data_dir), &unverified).and_then(|extracted| {
        keep(&unverified, &path)?;
        Ok(extracted)
    });
    // After success, the file was renamed; after a failure, it is useless.
    let _ = std::fs::remove_file(&unverified);
    let Extracted { index, snapshot, entries, passed_over, warning } = extracted?;
    let io = &mut invocation.io;
    match snapshot {
        Some(snapshot) => io.say(format_args!("Read {} and {entries} later log entries", snapshot.display())),
        None => io.say(format_args!("Read {entries} log entries")),
    }
    for (kind, count) in passed_over {
        io.say(format_args!("Left out, since it is not supported yet: {kind} ({count} entries)"));
    }
    if let Some(warning) = warning {
        io.say(format_args!("Warning: {warning}"));
    }
    io.say(format_args!("Saved and verified snapshot to index {index}"));
    Ok(0)
}

fn write(data_dir: &Path, path: &str) -> Result<Extracted, String> {
    let file = platform::files::with_mode(FILE_MODE).write(true).create(true).truncate(true).open(path);
    let mut out = BufWriter::new(file.map_err(|error| opening(path, &error))?);
    let extracted = if disk::is_set_aside(data_dir) {
        crate::set_aside::extract(data_dir, &mut out)?
    } else {
        server::extract_consul_archive(data_dir, &mut out)?
    };
    let written = out.flush().and_then(|()| out.get_ref().sync_all());
    written.map_err(|error| format!("write {path}: {error}"))?;
    Ok(extracted)
}
