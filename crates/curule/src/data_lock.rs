//! Notices a second client agent in the same data directory. A server locks its log instead.
//!
//! Compat: Consul starts such an agent, so this only warns.

#![expect(clippy::disallowed_methods, reason = "runs at start-up")]

use std::fs::{File, TryLockError};
use std::path::Path;

/// Locks `client.lock` until the returned file is closed. `None` if the file cannot be opened.
pub(crate) fn take(data_dir: &Path) -> Option<File> {
    let file = platform::files::private().write(true).create(true).open(data_dir.join("client.lock")).ok()?;
    if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        tracing::warn!(
            target: "agent",
            path = %data_dir.display(),
            "another agent uses this data directory; they overwrite each other's node ID and registrations"
        );
    }
    Some(file)
}
