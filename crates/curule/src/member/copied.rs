//! A data directory that was copied to another machine. With the original's identity, its agent would displace the original.
//!
//! Invariants: the identity is given up only after the leader has said that this host can join as itself. The original's
//! registrations are moved, not deleted.

#![expect(clippy::disallowed_methods, reason = "runs in a lane")]

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use agent::trust::member::{Files, JoinError, Machine, could_join};
use config::Runtime;
use net::blocking::DATA_DIRECTORY;
use state::member::Ticket;

use super::place::{failed, hand_over};
use super::{CONNECT_WAIT, RETRY, host, read_invitation};
use crate::node_id;

const LOG: &str = "agent.cluster";
/// What a client agent's data directory has about its node, beside `identity/`.
const OF_THE_ORIGINAL: [&str; 7] =
    ["services", "checks", "registrations.journal", "removals", "offline", "serf", "node-id"];
const ASIDE: &str = "copied";

pub(super) fn this_machine(runtime: &Runtime) -> Machine {
    Machine { host_name: config::Host::of_this_process().hostname, address: runtime.addresses.advertise_lan }
}

/// The other machine on which this client agent's identity was last used.
pub(super) async fn original_machine(runtime: &Runtime) -> Result<Option<Machine>, String> {
    let files = Files::of(&runtime.data_dir);
    let (stored, original) = DATA_DIRECTORY.run(move || (files.stored(), files.machine())).await;

    let is_client = stored?.is_some_and(|stored| !stored.grant.is_server);
    Ok(original.filter(|original| is_client && original.is_other_than(&this_machine(runtime))))
}

/// Returns whether this host has given up its identity and its node ID, so that it joins with its invitation.
pub(crate) async fn drop_copied_identity(runtime: &Runtime) -> Result<bool, String> {
    let Some(original) = original_machine(runtime).await? else { return Ok(false) };
    let Some(ticket) = read_invitation(runtime).await.ok().flatten().filter(|it| !it.is_server) else {
        return Ok(false);
    };
    tracing::warn!(target: LOG, original = original.host_name, "this data directory comes from another machine");

    // Like any new host, it cannot work until the servers admit it.
    let mut failures = 0;
    loop {
        match try_to_drop(runtime, &original, &ticket).await {
            Ok(is_dropped) => return Ok(is_dropped),
            Err(JoinError::Final(error)) => return Err(error),
            Err(error) => tracing::error!(target: LOG, %error, "failed to join the cluster, will retry"),
        }
        failures += 1;
        tokio::time::sleep(RETRY.pause(failures, rand::random())).await;
    }
}

/// One attempt. A host that the invitation does not admit counts as moved, unless its original still runs.
pub(super) async fn try_to_drop(runtime: &Runtime, original: &Machine, ticket: &Ticket) -> Result<bool, JoinError> {
    let id = if runtime.node_id.is_empty() { node_id::random() } else { runtime.node_id.clone() };
    let files = Files::of(&runtime.data_dir);
    let gossip = SocketAddr::new(original.address, runtime.addresses.serf_lan_advertise.port()).to_string();

    match could_join(&host(runtime, &id, None), ticket).await {
        Ok(()) => {
            let data_dir = runtime.data_dir.clone();
            DATA_DIRECTORY.run(move || set_aside(&data_dir).and_then(|()| files.remove_copied())).await?;
            Ok(true)
        }
        Err(JoinError::Final(error)) if net::dial::tcp(&gossip, Some(CONNECT_WAIT)).await.is_ok() => {
            Err(JoinError::Final(format!(
                "this data directory is a copy from {}, where an agent still runs at {gossip}. This host cannot join as \
                 itself: {error}. Give it a new invitation. If it has only moved, delete machine.json in {}",
                original.host_name,
                files.dir.display()
            )))
        }
        Err(JoinError::Final(error)) => {
            tracing::warn!(target: LOG, error, "this host cannot join as itself, so it keeps the identity. Stop it if it is a copy");
            Ok(false)
        }
        Err(error) => Err(error),
    }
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

    // Root may run `join`.
    let owner = fs::metadata(data_dir).map_err(|error| failed("open", data_dir, &error))?;
    hand_over(&aside, &owner).map_err(|error| failed("chown", &aside, &error))?;
    platform::files::sync(data_dir).map_err(|error| failed("sync", data_dir, &error))
}
