//! `identity/` in the data directory: the host's key, which never leaves it, and its last grant.

#![expect(clippy::disallowed_methods, reason = "runs in the command line, at start-up, or in a lane")]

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
