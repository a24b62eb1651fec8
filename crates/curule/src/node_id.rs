//! The node ID. As in Consul, it is kept in the file `node-id` in the data directory.

#![expect(clippy::disallowed_methods, reason = "runs at start-up, or on a blocking thread")]

use std::fs;
use std::io;
use std::path::Path;

use config::Runtime;
use go::Case as _;
use sha2::{Digest as _, Sha512};

/// Length of a UUID in its usual form, the only one that is accepted.
const UUID_CHARS: usize = 36;

pub(crate) fn of_agent(runtime: &Runtime) -> Result<String, String> {
    let fresh = if runtime.disable_host_node_id { random } else { of_host };
    determine(&runtime.node_id, crate::settings::data_dir(runtime).as_deref(), fresh)
        .map_err(|error| format!("failed to setup node ID: {error}"))
}

/// The configured ID, else the one in the file, else one from `fresh`. The file is updated.
pub(crate) fn determine(configured: &str, data_dir: Option<&Path>, fresh: fn() -> String) -> io::Result<String> {
    if !configured.is_empty()
        && let Err(error) = uuid::Uuid::parse_str(configured)
    {
        let reason =
            if configured.len() == UUID_CHARS { error.to_string() } else { "uuid string is wrong length".to_owned() };
        return Err(io::Error::other(format!("specified NodeID is invalid: {reason}")));
    }
    let Some(dir) = data_dir else {
        return Ok(if configured.is_empty() { fresh() } else { configured.lower_case() });
    };
    platform::files::create_own_dirs(dir)
        .map_err(|error| io::Error::other(format!("mkdir {}: {}", dir.display(), go::reason(&error))))?;
    let path = dir.join("node-id");
    let fault =
        |what: &str, error: &io::Error| io::Error::other(format!("{what} {}: {}", path.display(), go::reason(error)));
    if !configured.is_empty() {
        let id = configured.lower_case();
        agent::node::persist::write_private(&path, id.as_bytes()).map_err(|error| fault("write", &error))?;
        return Ok(id);
    }
    match fs::read_to_string(&path) {
        Ok(kept) if uuid::Uuid::parse_str(kept.trim()).is_ok() => Ok(kept.trim().lower_case()),
        Ok(_) => Err(io::Error::other(format!("{} holds no node id; remove it to get a new one", path.display()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let id = fresh();
            agent::node::persist::write_private(&path, id.as_bytes()).map_err(|error| fault("write", &error))?;
            Ok(id)
        }
        Err(error) => Err(fault("open", &error)),
    }
}

/// Writes the file again if it is gone.
pub(crate) fn restore(data_dir: &Path, id: &str) -> io::Result<()> {
    let path = data_dir.join("node-id");
    if path.exists() { Ok(()) } else { agent::node::persist::write_private(&path, id.as_bytes()) }
}

/// An ID that is always the same on this machine, and the same as Consul's (`disable_host_node_id = false`).
pub(crate) fn of_host() -> String {
    let host_id = platform::host::Host::collect().host.map(|host| host.host_id).filter(|id| !id.is_empty());
    let Some(host_id) = host_id else { return random() };
    let digest = Sha512::digest(host_id.lower_case());
    uuid::Uuid::from_bytes(std::array::from_fn(|at| digest[at])).to_string()
}

pub(crate) fn random() -> String {
    uuid::Uuid::new_v4().to_string()
}

#[cfg(test)]
mod tests {
    use super::{determine, random};

    #[test]
    fn an_id_is_kept() {
        let dir = std::env::temp_dir().join(format!("curule-node-id-{}", uuid::Uuid::new_v4()));
        let first = determine("", Some(&dir), random).unwrap();
        assert_eq!(determine("", Some(&dir), random).unwrap(), first);
        let chosen = "11111111-2222-3333-4444-55555555555A";
        assert_eq!(determine(chosen, Some(&dir), random).unwrap(), chosen.to_lowercase());
        assert_eq!(determine("", Some(&dir), random).unwrap(), chosen.to_lowercase());
        std::fs::write(dir.join("node-id"), "zork").unwrap();
        assert!(determine("", Some(&dir), random).is_err());
        std::fs::remove_file(dir.join("node-id")).unwrap();
        std::fs::create_dir(dir.join("node-id")).unwrap();
        let error = determine("", Some(&dir), random).unwrap_err().to_string();
        assert_eq!(error, format!("open {}: is a directory", dir.join("node-id").display()));
        std::fs::remove_dir_all(dir).unwrap();
    }
}
