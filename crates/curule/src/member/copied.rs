//! A data directory that was copied to another machine. With the original's identity, its agent would displace the original.
//!
//! Invariants: the identity is given up only after the leader has said that this host can join as itself. The original's
//! registrations are moved, not deleted.

#![expect(clippy::disallowed_methods, reason = "runs in a lane")]

use std::fs;
use std::path::Path;

use agent::trust::member::{Files, JoinError, Machine, could_join};
use config::Runtime;
use net::blocking::DATA_DIRECTORY;

use super::place::failed;
use super::{RETRY, host, read_invitation};
use crate::node_id;

const LOG: &str = "agent.cluster";
/// What a client agent's data directory has about its node, beside `identity/`.
const OF_THE_ORIGINAL: [&str; 7] =
    ["services", "checks", "registrations.journal", "removals", "offline", "serf", "node-id"];
const ASIDE: &str = "copied";

pub(super) fn this_machine(runtime: &Runtime) -> Machine {
    Machine { host_name: config::Host::of_this_process().hostname, address: runtime.addresses.advertise_lan }
}

/// Returns whether this host has given up its identity and its node ID, so that it joins with its invitation.
pub(crate) async fn drop_copied_identity(runtime: &Runtime) -> Result<bool, String> {
    let files = Files::of(&runtime.data_dir);
    let read = files.clone();
    let (stored, original) = DATA_DIRECTORY.run(move || (read.stored(), read.machine())).await;

    let is_copy = original.is_some_and(|original| original.is_other_than(&this_machine(runtime)));
    let Some(grant) = stored?.map(|stored| stored.grant).filter(|grant| is_copy && !grant.is_server) else {
        return Ok(false);
    };
    let Some(ticket) = read_invitation(runtime).await.ok().flatten().filter(|it| !it.is_server) else {
        return Ok(false);
    };
    tracing::warn!(target: LOG, original = grant.name, "this data directory comes from another machine");

    let id = if runtime.node_id.is_empty() { node_id::random() } else { runtime.node_id.clone() };
    let applicant = host(runtime, &id, None);
    let mut failures = 0;

    // Like any new host, it cannot work until the servers admit it.
    while let Err(error) = could_join(&applicant, &ticket).await {
        if let JoinError::Final(error) = error {
            tracing::warn!(target: LOG, error, "this host cannot join as itself, so it keeps the identity. Stop it if it is a copy");
            return Ok(false);
        }
        tracing::error!(target: LOG, %error, "failed to join the cluster, will retry");
        failures += 1;
        tokio::time::sleep(RETRY.pause(failures, rand::random())).await;
    }

    let data_dir = runtime.data_dir.clone();
    DATA_DIRECTORY.run(move || set_aside(&data_dir).and_then(|()| files.remove_copied())).await?;
    Ok(true)
}

/// It replaces what an earlier copy has left there.
fn set_aside(data_dir: &Path) -> Result<(), String> {
    let aside = data_dir.join(ASIDE);
    platform::files::create_private_dirs(&aside).map_err(|error| failed("mkdir", &aside, &error))?;

    for name in OF_THE_ORIGINAL.into_iter().filter(|name| data_dir.join(name).exists()) {
        let target = aside.join(name);
        if target.is_dir() {
            fs::remove_dir_all(&target).map_err(|error| failed("remove", &target, &error))?;
        }
        fs::rename(data_dir.join(name), &target).map_err(|error| failed("rename", &target, &error))?;
    }
    platform::files::sync(data_dir).map_err(|error| failed("sync", data_dir, &error))
}
