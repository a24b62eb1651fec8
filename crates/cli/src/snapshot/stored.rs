//! The commands about stored backups: `status` asks the leader, and `list`, `fetch` and `keygen` need no agent.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use backup::{Backup, Target};
use go::flags::{Flag, Kind};
use serde::Deserialize;

use super::settings::{STORAGE, Settings};
use super::{FILE_MODE, file_argument, opening};
use crate::client::{CLIENT, Request, SERVER};
use crate::text::{printable, seconds, table};
use crate::{Command, CommandError, Exit, Invocation};

pub(super) const FETCH: Command = Command {
    path: "snapshot fetch",
    synopsis: "Copies a backup from its directory or bucket",
    shape: "[options] FILE",
    about: "Writes the newest backup to FILE, as it is stored. It needs no agent.\n\n    $ {name} snapshot fetch \
            -aws-s3-bucket=backups -aws-s3-region=eu-west-1 newest.snap",
    flags: &[
        &[Flag::new("name", Kind::Text, "The backup to copy, by the name that the list command prints.")],
        STORAGE,
    ],
    run: Some(fetch),
};

pub(super) const KEYGEN: Command = Command {
    path: "snapshot keygen",
    synopsis: "Creates a key pair for encrypted backups",
    shape: "FILE",
    about: "Writes a private key to a new FILE, for -age-identity, and prints its public key, for\n-age-recipient. Keys of \
            age-keygen work too.",
    flags: &[],
    run: Some(keygen),
};

pub(super) const LIST: Command = Command {
    path: "snapshot list",
    synopsis: "Lists the backups in a directory or bucket",
    shape: "[options]",
    about: "Lists the stored backups, oldest first. It needs no agent.",
    flags: &[STORAGE],
    run: Some(list),
};

pub(super) const STATUS: Command = Command {
    path: "snapshot status",
    synopsis: "Shows the last backups that the servers have made",
    shape: "[options]",
    about: "Shows the newest backup and the last error for each destination in the leader's `backups`\nblock. The exit \
            code is 2 if a backup is missing or has failed.",
    flags: &[CLIENT, SERVER],
    run: Some(status),
};

/// The backups of all targets, oldest first. A target that fails is reported, because another one may have the backup.
fn stored(invocation: &mut Invocation<'_>) -> Result<Vec<(Backup, Target)>, CommandError> {
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    for target in Settings::of(invocation)?.targets {
        match invocation.block_on(async |_| target.list().await)? {
            Ok(backups) => found.extend(backups.into_iter().map(|backup| (backup, target.clone()))),
            Err(error) => errors.push(format!("Error listing {target}: {error}")),
        }
    }
    if found.is_empty() && !errors.is_empty() {
        return Err(errors.join("\n").into());
    }
    errors.into_iter().for_each(|error| invocation.io.complain(error));
    found.sort_by_key(|(backup, _)| backup.time);
    Ok(found)
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    let rows = stored(invocation)?.into_iter();
    let rows = rows.map(|(backup, target)| {
        [backup.name, seconds(Some(backup.time)), backup.bytes.to_string(), target.to_string()]
    });
    invocation.io.say(table(["Name", "Time", "Bytes", "Destination"], rows));
    Ok(0)
}

fn fetch(invocation: &mut Invocation<'_>) -> Exit {
    let (path, name) = (file_argument(invocation)?, invocation.parsed.text("name").to_owned());
    let found = stored(invocation)?.into_iter().rfind(|(backup, _)| name.is_empty() || backup.name == name);
    let (backup, target) = found.ok_or("Error! There is no such backup")?;
    let directory = Path::new(&path).parent().unwrap_or(Path::new("."));
    let mut file = tempfile::NamedTempFile::new_in(directory).map_err(|error| opening(&path, &error))?;
    let fetched = invocation.block_on(async |_| target.fetch(&backup, &mut file).await)?;
    fetched.map_err(|error| format!("Error fetching {}: {error}", backup.name))?;
    let kept = file.as_file().sync_all().and_then(|()| file.persist(&path).map_err(|error| error.error));
    kept.map_err(|error| format!("Error writing {path}: {}", go::reason(&error)))?;
    invocation.io.say(format_args!("Fetched {} of {}", backup.name, seconds(Some(backup.time))));
    Ok(0)
}

fn keygen(invocation: &mut Invocation<'_>) -> Exit {
    let (path, (identity, public)) = (file_argument(invocation)?, backup::encryption::generate());
    // Replacing a key would make its backups unreadable.
    let file = std::fs::OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(&path);
    let written = file.and_then(|mut file| file.write_all(identity.as_bytes()).and_then(|()| file.sync_all()));
    written.map_err(|error| format!("Error writing the key: {}", opening(&path, &error)))?;
    invocation.io.say(public);
    Ok(0)
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Status {
    target: String,
    server: String,
    interval: String,
    last: Option<Backup>,
    last_error: String,
}

fn status(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    invocation.require_extensions("The status of backups")?;
    let all: Vec<Status> =
        invocation.ask_json(Request::get("/v1/operator/backups"), "Error reading the status of backups")?;
    if all.is_empty() {
        invocation.io.say("The leader has no `backups` block");
        return Ok(2);
    }
    let is_well = all.iter().all(|one| one.last.is_some() && one.last_error.is_empty());
    let rows = all.into_iter().map(|one| {
        let error = if one.last_error.is_empty() { String::new() } else { printable(one.last_error.as_bytes()) };
        [one.target, one.server, one.interval, seconds(one.last.map(|last| last.time)), error]
    });
    invocation.io.say(table(["Destination", "Server", "Interval", "Last backup", "Error"], rows));
    Ok(if is_well { 0 } else { 2 })
}
