//! `snapshot`: saving, restoring and inspecting the whole state.
//!
//! Invariants: a saved file is read back and verified before it is renamed; states are streamed, never fully buffered.
//! Not here: the formats (`wire::archive`, `wire::state_bin`).

mod agent;
mod diff;
mod inspect;
mod keys;
mod presence;
mod settings;
mod source;
mod stored;

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};

use backup::encryption::Identities;
use bytes::Bytes;
use futures_util::stream;
use go::flags::{Flag, Kind};
use go::reason;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use serde::Deserialize;

use crate::client::{CLIENT, Request, RequestBody, SERVER, index};
use crate::{Command, CommandError, Exit, Invocation};

/// The largest state that is verified or inspected: far more than a server could hold in memory.
const STATE_BYTES_MAX: u64 = 1 << 40;

/// How much of a file is sent at a time.
const PIECE_BYTES: usize = 64 << 10;

const IDENTITY: Flag = Flag::new("age-identity", Kind::Text, "The file with the private key of an encrypted snapshot.");

const RESTORE: &[Flag] = &[
    IDENTITY,
    Flag::new("kv-prefix", Kind::MaybeText, "Restore only the keys that start with this, and leave all else as it is."),
    Flag::new(
        "delete-newer",
        Kind::Bool,
        "With -kv-prefix, also delete the keys there that the snapshot does not have.",
    ),
    Flag::new("dry-run", Kind::Bool, "With -kv-prefix, only print what would change."),
];

const SAVE: &[Flag] = &[Flag::new(
    "append-filename",
    Kind::MaybeText,
    "Append values to the file name, before its extension: version, dc, or both with a comma between.",
)];

pub const COMMANDS: &[Command] = &[
    Command::group(
        "snapshot",
        "Saves, restores and inspects snapshots of server state",
        "Saves, restores and inspects the state of the servers, for disaster recovery.\n\n    $ {name} snapshot save \
         backup.snap\n    $ {name} snapshot inspect backup.snap\n    $ {name} snapshot restore backup.snap",
    ),
    agent::COMMAND,
    diff::COMMAND,
    inspect::INSPECT,
    stored::FETCH,
    stored::KEYGEN,
    stored::LIST,
    stored::STATUS,
    Command {
        path: "snapshot restore",
        synopsis: "Restores snapshot of server state",
        shape: "[options] FILE",
        about: "Replaces the state of the servers of a datacenter by the one in a file. What was written\nsince it was \
                saved is lost.",
        flags: &[RESTORE, CLIENT, SERVER],
        run: Some(restore),
    },
    Command {
        path: "snapshot save",
        synopsis: "Saves snapshot of server state",
        shape: "[options] FILE",
        about: "Saves the state of the servers of a datacenter to a file. With -stale any server may\nprovide it, even \
                while there is no leader.",
        flags: &[SAVE, CLIENT, SERVER],
        run: Some(save),
    },
];

fn file_argument(invocation: &Invocation<'_>) -> Result<String, CommandError> {
    invocation.at_most(1)?;
    invocation.argument(0).map(str::to_owned).ok_or_else(|| "Missing FILE argument".into())
}

pub fn opening(path: &str, error: &io::Error) -> String {
    format!("open {path}: {}", reason(error))
}

/// Opens an archive, and decrypts it if it is encrypted.
pub fn open_archive(invocation: &Invocation<'_>, path: &str) -> Result<Box<dyn Read + Send>, String> {
    let identities = match invocation.parsed.text("age-identity") {
        "" => Identities::default(),
        file => {
            let bytes =
                std::fs::read(file).map_err(|error| format!("Error reading the key: {}", opening(file, &error)))?;
            let text = hcl::decode(&bytes).map_err(|error| error.to_string());
            text.and_then(|text| Identities::parse(&text))
                .map_err(|error| format!("Error reading the key in {file}: {error}"))?
        }
    };
    let archive = File::open(path).and_then(|file| identities.open(file));
    archive.map_err(|error| format!("Error opening snapshot file: {}", opening(path, &error)))
}

fn restore(invocation: &mut Invocation<'_>) -> Exit {
    let path = file_argument(invocation)?;
    invocation.connect()?;
    let archive = open_archive(invocation, &path)?;
    if let Some(prefix) = invocation.parsed.given("kv-prefix").map(str::to_owned) {
        return keys::restore(invocation, archive, &prefix);
    }
    if let Some(flag) = ["dry-run", "delete-newer"].into_iter().find(|flag| invocation.parsed.bool(flag)) {
        return Err(format!("-{flag} needs -kv-prefix. `snapshot diff` shows what a whole restore would undo").into());
    }
    invocation.ask(Request::put("/v1/snapshot").stream(pieces(archive)), "Error restoring snapshot")?;
    invocation.io.say("Restored snapshot");
    Ok(0)
}

/// An archive as the body of a request. Reading blocks, but the command has nothing else to do meanwhile.
fn pieces(mut archive: Box<dyn Read + Send>) -> RequestBody {
    let pieces = std::iter::from_fn(move || {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        match archive.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece) {
            Ok(0) => None,
            read => Some(read.map(|_| Frame::data(Bytes::from(piece)))),
        }
    });
    StreamBody::new(stream::iter(pieces)).boxed_unsync()
}

fn save(invocation: &mut Invocation<'_>) -> Exit {
    let path = file_argument(invocation)?;
    invocation.connect()?;
    let path = named(invocation, path)?;
    let request = Request::get("/v1/snapshot").with_if(invocation.stale(), "stale");
    let unverified = format!("{path}.unverified");
    let saved_index = invocation.block_on(async |client| {
        let (headers, body) =
            client.open(request).await.map_err(|failure| format!("Error saving snapshot: {failure}"))?;
        write_file(body, &unverified)
            .await
            .map_err(|error| format!("Error writing unverified snapshot file: {error}"))?;
        Ok::<u64, String>(index(&headers))
    })?;
    let kept = saved_index.and_then(|index| keep(&unverified, &path).map(|()| index));
    // After success, the file was renamed; after a failure, it is useless.
    let _ = std::fs::remove_file(&unverified);
    let index = kept?;
    invocation.io.say(format_args!("Saved and verified snapshot to index {index}"));
    Ok(0)
}

/// A snapshot holds secrets: only its owner may read it.
pub const FILE_MODE: u32 = 0o600;

async fn write_file(body: Incoming, path: &str) -> Result<(), String> {
    let create = platform::files::with_mode(FILE_MODE).write(true).create(true).truncate(true).open(path);
    let mut file = create.map_err(|error| opening(path, &error))?;
    copy_body(body, &mut file, path).await?;
    platform::files::sync_all(&file).map_err(|error| format!("sync {path}: {}", reason(&error)))
}

async fn copy_body(mut body: Incoming, file: &mut File, path: &str) -> Result<(), String> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| "unexpected EOF")?;
        if let Ok(piece) = frame.into_data() {
            file.write_all(&piece).map_err(|error| format!("write {path}: {}", reason(&error)))?;
        }
    }
    Ok(())
}

/// Verifies the file and renames it.
pub fn keep(unverified: &str, path: &str) -> Result<(), String> {
    let file = File::open(unverified)
        .map_err(|error| format!("Error opening snapshot file for verify: {}", opening(unverified, &error)))?;
    wire::archive::read(io::BufReader::new(file), &mut io::sink(), STATE_BYTES_MAX)
        .map_err(|error| format!("Error verifying snapshot file: {error}"))?;
    std::fs::rename(unverified, path).map_err(|error| {
        let (from, to) = (go::quote(unverified), go::quote(path));
        format!("Error renaming {from} to {to}: rename {unverified} {path}: {}", reason(&error))
    })?;
    // The new name is durable once the directory is.
    let directory = Path::new(path).parent().filter(|parent| !parent.as_os_str().is_empty());
    let _ = platform::files::sync(directory.unwrap_or(Path::new(".")));
    Ok(())
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Health {
    servers: Vec<Server>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Server {
    leader: bool,
    version: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Itself {
    config: Config,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    datacenter: String,
}

/// Adds the parts that `-append-filename` asks for to the file name.
fn named(invocation: &mut Invocation<'_>, path: String) -> Result<String, CommandError> {
    let asked = invocation.parsed.text("append-filename").to_owned();
    if asked.is_empty() {
        return Ok(path);
    }
    let asked: Vec<&str> = asked.split(',').collect();
    // Go's notion of an extension: from the last dot of the last part, even if that is all there is.
    let name_start = path.rfind('/').map_or(0, |slash| slash + 1);
    let extension_start = path[name_start..].rfind('.').map_or(path.len(), |dot| name_start + dot);
    let (stem, extension) = path.split_at(extension_start);
    let mut named = stem.to_owned();
    if asked.contains(&"version") {
        const ERROR_PREFIX: &str = "Error fetching version of Consul agent Leader";
        let answer = invocation.ask(Request::get("/v1/operator/autopilot/health").or_unhealthy(), ERROR_PREFIX)?;
        let health: Health = answer.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
        let leader = health.servers.into_iter().find(|server| server.leader).unwrap_or_default();
        named.push_str(&format!("-{}", leader.version));
    }
    if asked.contains(&"dc") {
        const ERROR_PREFIX: &str = "Error connecting to Consul agent and fetching datacenter/version";
        let answer = invocation.ask(Request::get("/v1/agent/self"), ERROR_PREFIX)?;
        let itself: Itself = answer.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
        named.push_str(&format!("-{}", itself.config.datacenter));
    }
    Ok(named + extension)
}

/// The path of another file in the same directory.
fn beside(path: &str, name: &str) -> PathBuf {
    Path::new(path).with_file_name(name)
}

#[cfg(test)]
mod tests;
