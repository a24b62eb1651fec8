//! Converts the stored services and checks of an agent for one release of Consul.
//!
//! Consul skips a whole file if it has a field that it does not know, even an empty one.
//! Invariants: a check of a kind that the release lacks stays, and is critical.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use agent::node::file_names::FileNames;
use agent::node::persist::{remove_journal, require_current_files, write_private};
use serde_json::Value;

use super::{Release, values_at};

/// Where a field is, the minor version of Consul 1 that introduced it, and its names.
const FIELDS: [(&str, u32, &[&str]); 11] = [
    ("/ChkType", 10, &["H2PING", "TLSServerName"]),
    ("/ChkType", 11, &["H2PingUseTLS", "FailuresBeforeWarning"]),
    ("/ChkType", 12, &["DisableRedirects"]),
    ("/ChkType", 13, &["UDP"]),
    ("/ChkType", 14, &["OSService"]),
    ("/ChkType", 16, &["TCPUseTLS"]),
    ("/Service/Proxy", 10, &["Mode", "TransparentProxy", "LocalServiceSocketPath"]),
    ("/Service/Proxy", 15, &["AccessLogs", "EnvoyExtensions"]),
    ("/Service/Proxy/Upstreams", 10, &["CentrallyConfigured", "LocalBindSocketMode", "LocalBindSocketPath"]),
    ("/Service/Proxy/Upstreams", 11, &["DestinationPartition"]),
    ("/Service/Proxy/Upstreams", 13, &["DestinationPeer"]),
];
const CHECK_KINDS: [&str; 3] = ["H2PING", "UDP", "OSService"];

/// The converted files of a data directory.
pub(crate) struct Registrations {
    /// What the release cannot hold.
    pub lost: BTreeSet<String>,
    /// New contents, by path below the data directory.
    changed: Vec<(PathBuf, Value)>,
    names: FileNames,
}

impl Registrations {
    pub(crate) fn read(data_dir: &Path, release: Release) -> io::Result<Self> {
        require_current_files(data_dir)?;
        let (mut lost, mut changed) = (BTreeSet::new(), Vec::new());
        for folder in ["services", "checks"] {
            if !data_dir.join(folder).try_exists()? {
                continue;
            }
            for file in fs::read_dir(data_dir.join(folder))? {
                let file = file?;
                if !file.file_type()?.is_file() {
                    continue;
                }
                // Neither agent loads a corrupt file.
                let stored: Value = serde_json::from_slice(&fs::read(file.path())?).unwrap_or_default();
                let converted = convert(stored.clone(), release, &mut lost);
                if converted != stored {
                    changed.push((Path::new(folder).join(file.file_name()), converted));
                }
            }
        }
        let names = if release < Release(1, 11) { FileNames::Md5 } else { FileNames::Sha256 };
        Ok(Registrations { lost, changed, names })
    }

    /// Replaces the files in the directory that was read, or in a copy of it. They keep their owner.
    pub(crate) fn write(&self, data_dir: &Path) -> io::Result<()> {
        remove_journal(data_dir)?;
        for (path, content) in &self.changed {
            let path = data_dir.join(path);
            let before = path.metadata()?;
            write_private(&path, content.to_string().as_bytes())?;
            platform::files::copy_owner(&path, &before)?;
        }
        self.names.apply(data_dir)
    }
}

fn convert(mut file: Value, release: Release, lost: &mut BTreeSet<String>) -> Value {
    let subject = match file.pointer("/Check/CheckID") {
        Some(id) => format!("local check {id}"),
        None => format!("local service {}", file["Service"]["ID"]),
    };
    // Early patch releases may lack a field too, so it is also removed for its first release unless it is set.
    for (pointer, minor, names) in FIELDS.into_iter().filter(|(_, minor, _)| release <= Release(1, *minor)) {
        let holders = match file.pointer_mut(pointer) {
            Some(Value::Array(items)) => items.as_mut_slice(),
            Some(holder) => std::slice::from_mut(holder),
            None => continue,
        };
        for holder in holders {
            for name in names {
                let is_set = !values_at(holder, name).is_empty();
                let Some(fields) = holder.as_object_mut().filter(|_| !is_set || release < Release(1, minor)) else {
                    continue;
                };
                fields.remove(*name);
                if is_set && CHECK_KINDS.contains(name) {
                    fields.extend([("Interval".to_owned(), 0.into()), ("TTL".to_owned(), "1s".into())]);
                    lost.insert(format!("{subject}: the kind {name}; it stays critical"));
                } else if is_set {
                    lost.insert(format!("{subject}: the field {name}"));
                }
            }
        }
    }
    file
}
