//! Gives a command its own network, processes and mounts. None of its processes outlives it.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::step::succeeds;

pub(crate) const NAMESPACES: [&str; 6] = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
pub(crate) const NEEDS_ROOT: &str = "it needs root, or user namespaces";

/// A command that runs its arguments as root of new namespaces.
pub(crate) fn in_own_network() -> Command {
    let [unshare, flags @ ..] = NAMESPACES;
    let mut command = Command::new(unshare);
    command.args(flags).args(as_root()).args(["sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"]);
    command
}

/// In a user namespace, the real root could not enter another user's home, where the checkout may be.
pub(crate) fn as_root() -> Option<&'static str> {
    (!is_root()).then_some("--map-root-user")
}

pub(crate) fn is_root() -> bool {
    Command::new("id").arg("-u").output().is_ok_and(|id| id.stdout.trim_ascii() == b"0")
}

pub(crate) fn available() -> Result<()> {
    probe("true", NEEDS_ROOT)
}

/// Fails with `reason` unless this line of shell succeeds in new namespaces.
pub(crate) fn probe(script: &str, reason: &'static str) -> Result<()> {
    ensure!(succeeds(in_own_network().args(["sh", "-c", script])), reason);
    Ok(())
}
