//! Where `cluster init` and `cluster join` set a host up: its directories, and `cluster.hcl`.
//!
//! Invariants: making a [`Place`] writes nothing. It fails unless an agent would start with the file. Of two commands
//! that overlap, only one writes a node ID and a key.

#![expect(clippy::disallowed_methods, reason = "runs in the command line")]

use std::cell::OnceCell;
use std::fs::{File, TryLockError};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use agent::trust::member::{Files, JoinError};
use cli::Invocation;
use config::sources::{DEFAULTS_COMMENT, Source};
use config::{Flags, Format, Host, Loaded, Runtime, Sources};
use go::flags::{Flag, Kind};
use go::quote;
use platform::files::Account;

use super::{SECURED, startable};
use crate::node_id;

const FILE: &str = "cluster.hcl";
const LOCK: &str = "setup.lock";
const HEADER: &str = "# Written by `curule cluster`. It has no secret. Put your own settings into another file.\n";
const MANAGED: &str = "  managed = true\n";
const HTTPS: &str = "\n  # HTTPS on port 8501, with a certificate from the cluster's root.\n  https = true\n";
const DEFAULT_CONFIG_DIR: &str = "/etc/consul.d";
const DEFAULT_DATA_DIR: &str = "/opt/consul";
const SERVICE_USER: &str = "consul";

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "bind",
        Kind::Text,
        "The address of this host for the cluster. Needed unless it has one private address.",
    ),
    Flag::new("advertise", Kind::Text, "The address at which other hosts reach this one, if it is behind NAT."),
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
    /// Whether nothing but the host's name has chosen the node's name.
    is_named_after_host: bool,
    /// What [`identity_in`] has returned at first.
    found: Identity,
    lock: OnceCell<File>,
}

/// The file of the node ID, and the hash of the key.
type Identity = (Option<Vec<u8>>, Option<Vec<u8>>);

impl Place {
    pub(super) fn new(invocation: &Invocation<'_>, part: &Part<'_>) -> Result<Self, String> {
        let parsed = &invocation.parsed;
        require_address("bind", parsed.text("bind"))?;
        require_address("advertise", parsed.text("advertise"))?;

        let config_dir = absolute(parsed.text("config-dir"))?;
        let path = config_dir.join(FILE).display().to_string();
        let mut files = existing_files(&config_dir)?;
        if files.iter().any(|file| file.name == path && !file.text.starts_with(HEADER.trim_end().as_bytes())) {
            return Err(format!("{path} was not written by this command. Rename it"));
        }

        // First the flags, on top of all that is there.
        let node = Some(parsed.text("node")).filter(|name| !name.is_empty()).unwrap_or(part.node);
        let data_dir = parsed.given("data-dir").map(absolute).transpose()?.unwrap_or_default();
        let data_dir = data_dir.to_string_lossy();
        let given =
            settings(part.is_server, [node, part.datacenter, &data_dir, parsed.text("bind"), parsed.text("advertise")]);
        let default = hcl("defaults", &format!("{DEFAULTS_COMMENT} data_dir = {} */", quote(DEFAULT_DATA_DIR)));
        let current = [vec![default], files.clone()].concat();
        let wanted = load([current.clone(), vec![hcl("flags", &given)]].concat())?.runtime;
        if files.iter().any(|file| file.name == path)
            && let Ok(current) = load(current)
        {
            require_same_member(&path, &current.runtime.data_dir, &wanted.data_dir)?;
        }

        // Then the file in its place among the others, which may override it.
        let own = files.iter().find(|file| file.name == path).map(|file| String::from_utf8_lossy(&file.text));
        let text = own_text(part.is_server, &wanted, parsed.text("advertise"), own.as_deref());
        files.retain(|file| file.name != path);
        files.insert(files.partition_point(|file| file.name < path), hcl(&path, &text));
        let runtime = startable::checked(load(files.clone())?)?;
        files.retain(|file| file.name != path);
        if let Some(user) = user_of_package(&config_dir) {
            startable::require_access(&runtime, &files, user)?;
        }

        let pairs = KEYS.into_iter().zip(identifying(&wanted).into_iter().zip(identifying(&runtime)));
        let overridden = pairs.filter(|(_, (wanted, got))| wanted != got).map(|(key, _)| key).next();
        if let Some(key) = overridden.or((runtime.server != part.is_server).then_some("server")) {
            let other = files.iter().rfind(|file| file.sets(key)).map_or("another file", |file| &file.name);
            return Err(format!("{other} sets {key} otherwise. Remove it there"));
        }

        let found = identity_in(&runtime.data_dir);
        let node_id = stored_node_id(&runtime)?;
        let is_named_after_host = node.is_empty() && runtime.node_name == Host::of_this_process().hostname;
        Ok(Place { runtime, node_id, config_dir, text, is_named_after_host, found, lock: OnceCell::new() })
    }

    /// Leaves the name out of `cluster.hcl`, so that a copy of this host can join under its own.
    pub(super) fn leave_name_to_host(&mut self) {
        if self.is_named_after_host {
            self.text = self.text.replacen(&line("node_name", &self.runtime.node_name), "", 1);
        }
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
    pub(super) fn claim(&self) -> Result<(), JoinError> {
        let dir = &self.runtime.data_dir;
        let unwritable = |error| failed("write", dir, &error);
        if self.lock.get().is_some() {
            return Ok(());
        }
        self.make_data_dir()?;

        let lock = platform::files::private().write(true).create(true).open(dir.join(LOCK)).map_err(unwritable)?;
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) || identity_in(dir) != self.found {
            let text = format!("another command is setting {} up. Wait for it, and repeat this one", dir.display());
            return Err(JoinError::Temporary(text));
        }

        node_id::restore(dir, &self.node_id).map_err(unwritable)?;
        let _ = self.lock.set(lock);
        Ok(())
    }

    /// Root usually runs the command, and another user the agent. That user owns the parent, or else is the package's.
    fn make_data_dir(&self) -> Result<(), String> {
        let dir = &self.runtime.data_dir;
        let missing: Vec<_> = dir.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.exists()).collect();
        let of_package = user_of_package(&self.config_dir);

        // An existing directory is not ours to give away.
        if missing.is_empty() && of_package.is_some() && of_user(dir).is_none() && self.found.1.is_none() {
            let owner = match of_user(Path::new(DEFAULT_DATA_DIR)) {
                Some(_) => format!("--reference={DEFAULT_DATA_DIR}"),
                None => format!("{SERVICE_USER}:"),
            };
            return Err(format!(
                "{0} belongs to root, so the service could not use it. Run: chown {owner} {0}",
                dir.display()
            ));
        }

        platform::files::create_own_dirs(dir).map_err(|error| failed("write", dir, &error))?;
        let Some(top) = missing.last() else { return Ok(()) };
        match top.parent().and_then(of_user).or(of_package) {
            Some(owner) => hand_over(top, owner).map_err(|error| failed("chown", top, &error)),
            None => Ok(()),
        }
    }

    pub(super) fn has_file(&self) -> bool {
        self.config_dir.join(FILE).exists()
    }

    pub(super) fn has_file_with_name(&self) -> bool {
        fs::read_to_string(self.config_dir.join(FILE)).is_ok_and(|old| old.contains("node_name"))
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
            hand_over(&path, Account::owning(&owner)).map_err(|error| failed("chown", &path, &error))?;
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

/// `None` if it is missing, or belongs to root.
fn of_user(path: &Path) -> Option<Account> {
    fs::metadata(path).ok().map(|file| Account::owning(&file)).filter(|owner| !owner.is_root())
}

/// The service's account, if this is the package's configuration.
fn user_of_package(config_dir: &Path) -> Option<Account> {
    if config_dir != Path::new(DEFAULT_CONFIG_DIR) {
        return None;
    }
    of_user(Path::new(DEFAULT_DATA_DIR)).or_else(|| Account::named(SERVICE_USER))
}

/// The agent would call such an address empty, as Consul does.
fn require_address(flag: &str, text: &str) -> Result<(), String> {
    if text.is_empty() || text.contains("{{") || text.trim().trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    Err(format!("-{flag} needs an IP address of this host, without a port, and {text:?} is none"))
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

const KEYS: [&str; 5] = ["node_name", "datacenter", "data_dir", "bind_addr", "advertise_addr"];

/// The values of [`KEYS`].
fn identifying(runtime: &Runtime) -> [String; 5] {
    let bind = runtime.merged.text("bind_addr").filter(|bind| *bind != "0.0.0.0").unwrap_or_default();
    let advertise = runtime.merged.text("advertise_addr").unwrap_or_default();
    let data_dir = runtime.data_dir.display().to_string();
    [runtime.node_name.clone(), runtime.datacenter.clone(), data_dir, bind.to_owned(), advertise.to_owned()]
}

/// The new `cluster.hcl`. It does not repeat `advertise_addr` or `cluster.https` from another file, which must be free to
/// change them. Repeating a command opens no new port.
fn own_text(is_server: bool, wanted: &Runtime, advertise_flag: &str, old: Option<&str>) -> String {
    let mut values = identifying(wanted);
    if advertise_flag.is_empty() && !old.is_some_and(|old| old.contains("advertise_addr")) {
        values[KEYS.len() - 1].clear();
    }

    let https = wanted.merged.bool("cluster.https");
    let has_https = old.map_or(https.is_none(), |old| old.contains("https = true"));
    let https = if is_server && has_https { HTTPS } else { "" };

    // A file can have only one `cluster` block.
    let text = settings(is_server, values.each_ref().map(String::as_str));
    [HEADER, &text.replacen(MANAGED, &[MANAGED, https].concat(), 1)].concat()
}

fn settings(is_server: bool, values: [&str; 5]) -> String {
    let given = KEYS.into_iter().zip(values).filter(|(_, value)| !value.is_empty());
    let text: String = given.map(|(key, value)| line(key, value)).collect();

    format!("{text}server = {is_server}\n{SECURED}")
}

fn line(key: &str, value: &str) -> String {
    format!("{key} = {}\n", quote(value))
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

fn load(files: Vec<Source>) -> Result<Loaded, String> {
    let flags = Flags::parse::<&str>(&[]).map_err(|error| error.to_string())?;
    let loaded = config::load(&Sources { flags, files, warnings: Vec::new() }, &Host::of_this_process());
    loaded.map_err(|error| error.to_string())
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
pub(super) fn hand_over(path: &Path, owner: Account) -> io::Result<()> {
    let Some(own) = fs::symlink_metadata(path).ok().filter(|own| !own.is_symlink()) else { return Ok(()) };
    if own.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| hand_over(&entry?.path(), owner))?;
    }

    match owner.give(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::NotFound) => Ok(()),
        result => result,
    }
}

pub(super) fn failed(what: &str, path: &Path, error: &io::Error) -> String {
    format!("{what} {}: {}", path.display(), go::reason(error))
}

/// Runs a future in the command line.
pub(super) fn block_on<T, E: From<String>>(work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(work)
}
