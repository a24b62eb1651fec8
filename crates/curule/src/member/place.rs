//! Where `cluster init` and `cluster join` set a host up: its directories, and `cluster.hcl`.
//!
//! Invariants: making a [`Place`] writes nothing. It fails unless an agent would start with the file. Of two commands
//! that overlap, only one writes a node ID and a key.

#![expect(clippy::disallowed_methods, reason = "runs in the command line")]

use std::cell::OnceCell;
use std::fmt::Write as _;
use std::fs::{File, TryLockError};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use agent::trust::member::Files;
use cli::Invocation;
use config::sources::Source;
use config::{Flags, Format, Host, Runtime, Sources};
use go::flags::{Flag, Kind};
use go::quote;

use super::SECURED;
use crate::node_id;

const FILE: &str = "cluster.hcl";
const LOCK: &str = "setup.lock";
const HEADER: &str = "# Written by `curule cluster`. It has no secret. Put your own settings into another file.\n";
const DEFAULT_CONFIG_DIR: &str = "/etc/consul.d";
const DEFAULT_DATA_DIR: &str = "/opt/consul";

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "bind",
        Kind::Text,
        "The address at which other hosts reach this one. Needed unless it has one private address.",
    ),
    Flag::new("node", Kind::Text, "The node name. The default is the invitation's, or the host name."),
    Flag::new(
        "data-dir",
        Kind::Text,
        "The agent's data directory. The default is the configuration's, or /opt/consul.",
    ),
    Flag::new("config-dir", Kind::Text, "The agent's configuration directory.").or(DEFAULT_CONFIG_DIR),
];

/// What the cluster decides about a host. Empty texts leave it to the flags and the configuration.
pub(super) struct Part<'a> {
    pub is_server: bool,
    pub datacenter: &'a str,
    pub node: &'a str,
}

pub(super) struct Place {
    /// The agent's future configuration.
    pub runtime: Runtime,
    pub node_id: String,
    config_dir: PathBuf,
    text: String,
    /// What [`identity_in`] has returned at first.
    found: Identity,
    lock: OnceCell<File>,
}

/// The file of the node ID, and the hash of the key.
type Identity = (Option<Vec<u8>>, Option<Vec<u8>>);

impl Place {
    pub(super) fn new(invocation: &Invocation<'_>, part: &Part<'_>) -> Result<Self, String> {
        let parsed = &invocation.parsed;
        require_address(parsed.text("bind"))?;

        let config_dir = absolute(parsed.text("config-dir"))?;
        let path = config_dir.join(FILE).display().to_string();
        let mut files = existing_files(&config_dir)?;
        if files.iter().any(|file| file.name == path && !file.text.starts_with(HEADER.trim_end().as_bytes())) {
            return Err(format!("{path} was not written by this command. Rename it"));
        }

        // First the flags, on top of all that is there.
        let node = Some(parsed.text("node")).filter(|name| !name.is_empty()).unwrap_or(part.node);
        let data_dir = parsed.given("data-dir").map(absolute).transpose()?.unwrap_or_default();
        let given = settings(part.is_server, [node, part.datacenter, &data_dir.to_string_lossy(), parsed.text("bind")]);
        let default = hcl("defaults", &format!("data_dir = {}", quote(DEFAULT_DATA_DIR)));
        let current = [vec![default], files.clone()].concat();
        let wanted = load([current.clone(), vec![hcl("flags", &given)]].concat())?;
        if files.iter().any(|file| file.name == path)
            && let Ok(current) = load(current)
        {
            require_same_member(&path, &current.data_dir, &wanted.data_dir)?;
        }

        // Then the file in its place among the others, which may override it.
        let text = [HEADER, &settings(part.is_server, identifying(&wanted).each_ref().map(String::as_str))].concat();
        files.retain(|file| file.name != path);
        files.insert(files.partition_point(|file| file.name < path), hcl(&path, &text));
        let runtime = load(files)?;

        let pairs = KEYS.into_iter().zip(identifying(&wanted).into_iter().zip(identifying(&runtime)));
        let overridden = pairs.filter(|(_, (wanted, got))| wanted != got).map(|(key, _)| key).next();
        if let Some(key) = overridden.or((runtime.server != part.is_server).then_some("server")) {
            return Err(format!("another file in {} sets {key} otherwise. Remove it there", config_dir.display()));
        }
        crate::files::require_features(&runtime)?;

        let found = identity_in(&runtime.data_dir);
        let node_id = stored_node_id(&runtime)?;
        Ok(Place { runtime, node_id, config_dir, text, found, lock: OnceCell::new() })
    }

    pub(super) fn files(&self) -> Files {
        Files::of(&self.runtime.data_dir)
    }

    /// Refuses a directory in which an agent has run without being a member.
    pub(super) fn require_own_data_dir(&self) -> Result<(), String> {
        let dir = &self.runtime.data_dir;
        if self.files().key()?.is_none() && ["raft", "serf"].iter().any(|name| dir.join(name).exists()) {
            return Err(format!(
                "{} has the data of another cluster, or has lost its identity. Use an empty data directory",
                dir.display()
            ));
        }
        Ok(())
    }

    /// Locks the data directory against other commands, and stores the node ID. Call it before any other write.
    pub(super) fn claim(&self) -> Result<(), String> {
        let dir = &self.runtime.data_dir;
        let unwritable = |error| failed("write", dir, &error);
        platform::files::create_own_dirs(dir).map_err(unwritable)?;

        let lock = platform::files::private().write(true).create(true).open(dir.join(LOCK)).map_err(unwritable)?;
        let lock = self.lock.get_or_init(|| lock);
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) || identity_in(dir) != self.found {
            return Err(format!("another command is setting {} up. Wait for it, and repeat this one", dir.display()));
        }

        node_id::restore(dir, &self.node_id).map_err(unwritable)
    }

    pub(super) fn has_file(&self) -> bool {
        self.config_dir.join(FILE).exists()
    }

    /// Whether `cluster.hcl` has these settings already.
    pub(super) fn is_written(&self) -> bool {
        fs::read(self.config_dir.join(FILE)).is_ok_and(|old| old == self.text.as_bytes())
    }

    /// Gives the new files to the owner of the data directory, and writes `cluster.hcl`. Returns the next command.
    pub(super) fn finish(&self, program: &str) -> Result<String, String> {
        let dir = &self.runtime.data_dir;
        let owner = fs::metadata(dir).map_err(|error| failed("open", dir, &error))?;
        for path in [dir.join("node-id"), dir.join(LOCK), dir.join("raft"), self.files().dir] {
            hand_over(&path, &owner).map_err(|error| failed("chown", &path, &error))?;
        }

        if !self.is_written() {
            self.write_config(&self.config_dir.join(FILE))?;
        }

        let by_hand = format!("{program} agent -config-dir={}", self.config_dir.display());
        let is_packaged = self.config_dir == Path::new(DEFAULT_CONFIG_DIR) && Path::new("/run/systemd/system").exists();
        Ok(if is_packaged { "systemctl enable --now consul".to_owned() } else { by_hand })
    }

    /// The agent's user must read it, whatever the operator's umask is.
    fn write_config(&self, path: &Path) -> Result<(), String> {
        let dir = &self.config_dir;
        if !dir.exists() {
            let made = fs::create_dir_all(dir).and_then(|()| platform::files::set_mode(dir, 0o755));
            made.map_err(|error| failed("mkdir", dir, &error))?;
        }

        cli::file::replace(path, self.text.as_bytes(), 0o644)?;
        platform::files::set_mode(path, 0o644).map_err(|error| failed("chmod", path, &error))
    }
}

/// The agent would call such an address empty, as Consul does.
fn require_address(bind: &str) -> Result<(), String> {
    if bind.is_empty() || bind.contains("{{") || bind.trim().trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    Err(format!("-bind needs an IP address of this host, without a port, and {bind:?} is none"))
}

fn identity_in(data_dir: &Path) -> Identity {
    (fs::read(data_dir.join("node-id")).ok(), key_in(data_dir))
}

fn key_in(data_dir: &Path) -> Option<Vec<u8>> {
    Files::of(data_dir).key().ok().flatten().map(|key| key.public_digest())
}

/// A member's `cluster.hcl` may get another data directory only if its key has moved there.
fn require_same_member(file: &str, current: &Path, wanted: &Path) -> Result<(), String> {
    if key_in(current).is_none_or(|current| Some(current) == key_in(wanted)) {
        return Ok(());
    }

    Err(format!(
        "{file} is that of the member in {}. Use another -config-dir, or remove the file to give that member up",
        current.display()
    ))
}

const KEYS: [&str; 4] = ["node_name", "datacenter", "data_dir", "bind_addr"];

/// The values of [`KEYS`].
fn identifying(runtime: &Runtime) -> [String; 4] {
    let bind = runtime.merged.text("bind_addr").filter(|bind| *bind != "0.0.0.0").unwrap_or_default();
    [runtime.node_name.clone(), runtime.datacenter.clone(), runtime.data_dir.display().to_string(), bind.to_owned()]
}

fn settings(is_server: bool, values: [&str; 4]) -> String {
    let mut text = String::new();
    for (key, value) in KEYS.into_iter().zip(values).filter(|(_, value)| !value.is_empty()) {
        let _ = writeln!(text, "{key} = {}", quote(value));
    }

    format!("{text}server = {is_server}\n{SECURED}")
}

fn hcl(name: &str, text: &str) -> Source {
    Source { name: name.to_owned(), format: Format::Hcl, text: text.as_bytes().to_vec() }
}

fn existing_files(config_dir: &Path) -> Result<Vec<Source>, String> {
    if !config_dir.exists() {
        return Ok(Vec::new());
    }
    let flags = Flags::parse(&[format!("-config-dir={}", config_dir.display())]).map_err(|error| error.to_string())?;
    Ok(Sources::read(flags).map_err(|error| error.to_string())?.files)
}

fn load(files: Vec<Source>) -> Result<Runtime, String> {
    let flags = Flags::parse::<&str>(&[]).map_err(|error| error.to_string())?;
    let loaded = config::load(&Sources { flags, files, warnings: Vec::new() }, &Host::of_this_process());
    loaded.map(|loaded| loaded.runtime).map_err(|error| error.to_string())
}

/// The ID that the agent would use.
fn stored_node_id(runtime: &Runtime) -> Result<String, String> {
    let fresh = if runtime.disable_host_node_id { node_id::random } else { node_id::of_host };
    let has_file = runtime.node_id.is_empty() && runtime.data_dir.join("node-id").exists();

    node_id::determine(&runtime.node_id, has_file.then_some(&runtime.data_dir), fresh)
        .map_err(|error| error.to_string())
}

fn absolute(path: &str) -> Result<PathBuf, String> {
    std::path::absolute(path).map_err(|error| format!("the directory {path:?}: {}", go::reason(&error)))
}

/// Only root may give files away. For any other user, the agent runs as that user.
fn hand_over(path: &Path, owner: &fs::Metadata) -> io::Result<()> {
    let Some(own) = fs::symlink_metadata(path).ok().filter(|own| !own.is_symlink()) else { return Ok(()) };
    if own.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| hand_over(&entry?.path(), owner))?;
    }

    match platform::files::copy_owner(path, owner) {
        Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::NotFound) => Ok(()),
        result => result,
    }
}

pub(super) fn failed(what: &str, path: &Path, error: &io::Error) -> String {
    format!("{what} {}: {}", path.display(), go::reason(error))
}

/// Runs a future in the command line.
pub(super) fn block_on<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(work)
}
