//! The commands about stored backups: `status` asks the leader, and `list`, `fetch` and `keygen` need no agent.

use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::time::UNIX_EPOCH;

use backup::{Backup, Contents, Target, choice};
use futures_util::{StreamExt as _, stream};
use go::flags::{Flag, Kind};
use serde::Deserialize;
use tempfile::NamedTempFile;
use wire::time::GoTime;

use super::settings::{STORAGE, Settings};
use super::{FILE_MODE, file_argument, opening};
use crate::client::{CLIENT, Request, SERVER};
use crate::text::{printable, seconds, table};
use crate::{Command, CommandError, Exit, Invocation};

pub(super) const FETCH: Command = Command {
    path: "snapshot fetch",
    synopsis: "Copies a backup from its directory or bucket",
    shape: "[options] FILE",
    about: "Writes the newest good backup to FILE, as it is stored. It needs no agent.\n\n    $ {name} snapshot fetch \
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
            code is 2 if a backup is missing, overdue or has failed.",
    flags: &[CLIENT, SERVER],
    run: Some(status),
};

/// How many backups are inspected at once.
const READS_MAX: usize = 8;

struct Stored {
    backup: Backup,
    /// A backup that cannot be read is opaque. Fetching it shows the error.
    contents: Contents,
    target: Target,
}

async fn stored_in(target: &Target, name: &str) -> Result<Vec<Stored>, String> {
    let backups = if name.is_empty() { target.list().await? } else { Vec::from_iter(target.find(name).await?) };
    let inspect = async |backup: Backup| {
        let contents = target.inspect(&backup).await.unwrap_or(Contents::Opaque);
        Stored { backup, contents, target: target.clone() }
    };
    Ok(stream::iter(backups).map(inspect).buffered(READS_MAX).collect().await)
}

/// The backups of all targets, or those with a name, oldest first. Damaged ones are reported and left out. So is a target
/// that fails, because another one may have the backup.
fn stored(invocation: &mut Invocation<'_>, name: &str) -> Result<Vec<Stored>, CommandError> {
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    for target in Settings::of(invocation)?.targets {
        if target.directory().is_some_and(|path| matches!(path.try_exists(), Ok(false))) {
            invocation.io.complain(format_args!("Warning: the directory {target} does not exist"));
        }
        match invocation.block_on(async |_| stored_in(&target, name).await)? {
            Ok(backups) => found.extend(backups),
            Err(error) => errors.push(format!("Error listing {target}: {error}")),
        }
    }
    if found.is_empty() && !errors.is_empty() {
        return Err(errors.join("\n").into());
    }
    errors.into_iter().for_each(|error| invocation.io.complain(error));
    found.retain(|one| one.is_usable(invocation, &one.contents));
    found.sort_by_key(|one| one.backup.time);
    Ok(found)
}

impl Stored {
    fn is_usable(&self, invocation: &mut Invocation<'_>, contents: &Contents) -> bool {
        let Contents::Damaged { reason, .. } = contents else { return true };
        invocation.io.complain(format_args!("Skipping {} in {}: {reason}", self.backup.name, self.target));
        false
    }

    fn row(&self) -> [String; 6] {
        let (Backup { time, name, bytes }, origin) = (self.backup.clone(), self.contents.origin());
        let cluster = origin.filter(|origin| origin.cluster != 0).map(|origin| format!("{:016x}", origin.cluster));
        let [cluster, index] =
            [cluster, origin.map(|origin| origin.index.to_string())].map(|text| text.unwrap_or_else(|| "-".to_owned()));
        [name, seconds(Some(time)), bytes.to_string(), self.target.to_string(), cluster, index]
    }
}

fn listing<'a>(stored: impl Iterator<Item = &'a Stored>) -> String {
    table(["Name", "Time", "Bytes", "Destination", "Cluster", "Index"], stored.map(Stored::row))
}

fn list(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    let shown = listing(stored(invocation, "")?.iter());
    invocation.io.say(shown);
    Ok(0)
}

/// The backups to try, best first.
fn candidates<'a>(invocation: &mut Invocation<'_>, stored: &'a [Stored]) -> Result<Vec<&'a Stored>, CommandError> {
    let now = GoTime::from_unix(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed(), 0);
    let choice = choice::newest(&stored.iter().map(|one| (&one.backup, &one.contents)).collect::<Vec<_>>(), now);
    let newest = listing(choice.candidates.iter().take(1).chain(&choice.others).map(|at| &stored[*at]));
    if choice.is_ambiguous {
        return Err(format!("Error! Several clusters write backups here. Choose one with -name:\n{newest}").into());
    }
    if !choice.others.is_empty() {
        let warning =
            "Several clusters have written backups here. The first of these is fetched; -name chooses another";
        invocation.io.complain(format_args!("Warning: {warning}:\n{newest}"));
    }
    if let Some(rival) = choice.rival {
        let both = listing([choice.candidates[0], rival].into_iter().map(|at| &stored[at]));
        let warning = "A later backup has a lower index: a clock was wrong, or servers have started from copied disks. \
                       The first of these is fetched; -name chooses the other";
        invocation.io.complain(format_args!("Warning: {warning}:\n{both}"));
    }
    Ok(choice.candidates.iter().map(|at| &stored[*at]).collect())
}

fn download(invocation: &mut Invocation<'_>, one: &Stored, path: &str) -> Result<(NamedTempFile, Contents), String> {
    let directory = Path::new(path).parent().unwrap_or(Path::new("."));
    let mut file = platform::files::private_temporary(directory, ".tmp").map_err(|error| opening(path, &error))?;
    let fetched = invocation.block_on(async |_| one.target.fetch(&one.backup, &mut file).await);
    fetched.map_err(|error| error.text)?.map_err(|error| format!("Error fetching {}: {error}", one.backup.name))?;
    let contents = file.rewind().and_then(|()| backup::verify(&mut file));
    Ok((file, contents.map_err(|error| format!("Error reading {path}: {}", go::reason(&error)))?))
}

fn fetch(invocation: &mut Invocation<'_>) -> Exit {
    let (path, name) = (file_argument(invocation)?, invocation.parsed.text("name").to_owned());
    let stored = stored(invocation, &name)?;
    // A backup that cannot be read may be good. An older one from the same place must not silently stand in for it.
    let mut unreadable = Vec::new();
    for one in candidates(invocation, &stored)? {
        if unreadable.contains(&one.target.to_string()) {
            continue;
        }
        match download(invocation, one, &path) {
            Ok((file, contents)) if one.is_usable(invocation, &contents) => {
                let kept = platform::files::sync_all(file.as_file())
                    .and_then(|()| file.persist(&path).map_err(|error| error.error));
                kept.map_err(|error| format!("Error writing {path}: {}", go::reason(&error)))?;
                invocation.io.say(format_args!("Fetched {} of {}", one.backup.name, seconds(Some(one.backup.time))));
                return Ok(0);
            }
            Ok(_) => {}
            Err(error) => {
                invocation.io.complain(error);
                unreadable.push(one.target.to_string());
            }
        }
    }
    Err(if unreadable.is_empty() { "Error! There is no such backup" } else { "Error! Nothing was fetched" }.into())
}

fn keygen(invocation: &mut Invocation<'_>) -> Exit {
    let (path, (identity, public)) = (file_argument(invocation)?, backup::encryption::generate());
    // Replacing a key would make its backups unreadable.
    let file = platform::files::with_mode(FILE_MODE).write(true).create_new(true).open(&path);
    let written =
        file.and_then(|mut file| file.write_all(identity.as_bytes()).and_then(|()| platform::files::sync_all(&file)));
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
    overdue: bool,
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
    let is_well = all.iter().all(|one| one.last.is_some() && one.last_error.is_empty() && !one.overdue);
    let rows = all.into_iter().map(|one| {
        let error = match one.last_error.as_str() {
            "" if one.overdue => "the next backup is overdue".to_owned(),
            "" => String::new(),
            error => printable(error.as_bytes()),
        };
        [one.target, one.server, one.interval, seconds(one.last.map(|last| last.time)), error]
    });
    invocation.io.say(table(["Destination", "Server", "Interval", "Last backup", "Error"], rows));
    Ok(if is_well { 0 } else { 2 })
}
