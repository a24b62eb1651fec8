//! `identity/` in the data directory: the host's key, which never leaves it, and its last grant.

#![expect(clippy::disallowed_methods, reason = "runs in the command line, at start-up, or in a lane")]

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use acl::Secret;
use ca::PrivateKey;
use serde::{Deserialize, Serialize};
use state::member::{Grant, Ticket};

use crate::node::persist::write_private;

const KEY: &str = "node.key";
const GRANT: &str = "grant.json";
const INVITATION: &str = "invitation";
const MACHINE: &str = "machine.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Stored {
    pub grant: Grant,
    /// The addresses of its invitation. Names and clouds still find servers after all of them were replaced.
    pub seeds: Vec<String>,
    /// The leader has said that this host was expelled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub expelled: bool,
}

/// Where an identity was last used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Machine {
    pub host_name: String,
    pub address: IpAddr,
}

impl Machine {
    /// One machine may be renamed, or get another address. A copy of its disk has both.
    #[must_use]
    pub fn is_other_than(&self, other: &Machine) -> bool {
        !self.host_name.eq_ignore_ascii_case(&other.host_name) && self.address != other.address
    }
}

#[derive(Debug, Clone)]
pub struct Files {
    pub dir: PathBuf,
}

impl Files {
    #[must_use]
    pub fn of(data_dir: &Path) -> Self {
        Files { dir: data_dir.join("identity") }
    }

    pub fn key(&self) -> Result<Option<PrivateKey>, String> {
        self.read(KEY, |bytes| PrivateKey::from_pem(&Secret::new(net::tls::pem_text(bytes))).ok())
    }

    pub fn stored(&self) -> Result<Option<Stored>, String> {
        self.read(GRANT, |bytes| serde_json::from_slice(bytes).ok())
    }

    /// The invitation that `cluster join` has kept, for a host that may be forgotten.
    pub fn invitation(&self) -> Result<Option<Ticket>, String> {
        self.read(INVITATION, |bytes| Ticket::decode(bytes).ok())
    }

    /// A damaged file says nothing.
    #[must_use]
    pub fn machine(&self) -> Option<Machine> {
        self.read(MACHINE, |bytes| serde_json::from_slice(bytes).ok()).ok().flatten()
    }

    pub fn write_machine(&self, machine: &Machine) -> Result<(), String> {
        if self.machine().as_ref() == Some(machine) {
            return Ok(());
        }
        self.write(MACHINE, &serde_json::to_vec_pretty(machine).map_err(|error| error.to_string())?)
    }

    /// Removes another host's identity. The key goes first, so that an interrupted call is repeated.
    pub fn remove_copied(&self) -> Result<(), String> {
        for path in [KEY, GRANT, MACHINE].map(|name| self.dir.join(name)).iter().filter(|path| path.exists()) {
            fs::remove_file(path).map_err(|error| format!("remove {}: {}", path.display(), go::reason(&error)))?;
        }
        Ok(())
    }

    pub fn write_invitation(&self, ticket: &Ticket) -> Result<(), String> {
        self.write(INVITATION, ticket.encode().as_bytes())
    }

    pub fn write_key(&self, key: &Secret) -> Result<(), String> {
        self.write(KEY, key.expose().as_bytes())
    }

    pub fn write_stored(&self, stored: &Stored) -> Result<(), String> {
        self.write(GRANT, &serde_json::to_vec_pretty(stored).map_err(|error| error.to_string())?)
    }

    /// The error has no word of a parser, which could quote a secret.
    fn read<T>(&self, name: &str, parse: impl FnOnce(&[u8]) -> Option<T>) -> Result<Option<T>, String> {
        let path = self.dir.join(name);
        let remedy = if name == KEY { "Empty the data directory" } else { "Delete it" };
        let damaged = || format!("{} is damaged. {remedy}, and run `curule cluster join` again", path.display());

        match fs::read(&path) {
            Ok(bytes) => parse(&bytes).map(Some).ok_or_else(damaged),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(format!("open {}: {}", path.display(), go::reason(&error))),
        }
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        let path = self.dir.join(name);
        write_private(&path, bytes).map_err(|error| format!("write {}: {}", path.display(), go::reason(&error)))
    }
}
