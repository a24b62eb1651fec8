//! `snapshot extract`: the state of a stopped server or of files that were set aside, as an archive. Works
//! without an agent. A Curule extension.
//!
//! Invariants: the archive is renamed to its final name only when it is complete and verified.

use std::fs::File;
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
            one with the highest index.\n\nDATA_DIR may also be that of a stopped Curule server, or a directory \
            `raft/set-aside*` of one\nthat may be running.",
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
    let extracted = write_until_interrupted(data_dir, unverified.clone()).and_then(|extracted| {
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

/// An interrupt must not leave a copy of the cluster's data in the temporary directory.
fn write_until_interrupted(data_dir: String, path: String) -> Result<Extracted, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start a runtime: {error}"))?;

    let result = runtime.block_on(async {
        let interrupted = platform::signals::ended_by();
        let file = platform::files::with_mode(FILE_MODE).write(true).create(true).truncate(true).open(&path);
        let file = file.map_err(|error| opening(&path, &error))?;

        let own_log = disk::find_log(Path::new(&data_dir));
        let copy = own_log.is_some().then(tempfile::tempdir).transpose();
        let copy = copy.map_err(|error| format!("cannot create a temporary directory: {error}"))?;
        let room = copy.as_ref().map(|copy| copy.path().to_owned());

        let dir = own_log.unwrap_or(data_dir.into());
        let writing = tokio::task::spawn_blocking(move || write(&dir, room.as_deref(), file, &path));
        tokio::select! {
            written = writing => written.map_err(|error| error.to_string())?,
            _ = interrupted => Err("Interrupted; nothing was saved".to_owned()),
        }
    });
    runtime.shutdown_background();
    result
}

/// Curule's files need `room` for a copy.
fn write(data_dir: &Path, room: Option<&Path>, file: File, path: &str) -> Result<Extracted, String> {
    let mut out = BufWriter::new(file);
    let extracted = match room {
        Some(room) => crate::set_aside::extract(data_dir, room, &mut out)?,
        None => server::extract_consul_archive(data_dir, &mut out)?,
    };
    let written = out.flush().and_then(|()| platform::files::sync_all(out.get_ref()));
    written.map_err(|error| format!("write {path}: {error}"))?;
    Ok(extracted)
}
