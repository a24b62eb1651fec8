//! A data directory that was copied to another machine. With the original's identity, its agent would displace the original.
//!
//! Invariants: the identity is given up only after the leader has said that this host can join as itself. The original's
//! registrations are moved, not deleted.

#![expect(clippy::disallowed_methods, reason = "runs in a lane")]

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use agent::trust::member::{Files, JoinError, Machine, could_join, is_barred};
use config::Runtime;
use net::blocking::DATA_DIRECTORY;
use state::member::Ticket;
use tokio::time::timeout;

use super::place::{failed, hand_over};
use super::{CONNECT_WAIT, RETRY, host, read_invitation};
use crate::node_id;

const LOG: &str = "agent.cluster";
/// What a client agent's data directory has about its node, beside `identity/`.
const OF_THE_ORIGINAL: [&str; 7] =
    ["services", "checks", "registrations.journal", "removals", "offline", "serf", "node-id"];
const ASIDE: &str = "copied";
/// A renamed host must start without servers too.
const INQUIRY_WAIT: Duration = Duration::from_secs(3);

/// The host from which a data directory comes.
pub(super) struct Original {
    pub machine: Machine,
    node_name: String,
}

fn this_machine(runtime: &Runtime) -> Machine {
    Machine { host_name: config::Host::of_this_process().hostname, address: runtime.addresses.advertise_lan }
}

/// Records where a client agent's identity is used. A copy keeps the original's record until [`try_to_drop`] has decided.
pub(super) async fn note_machine(runtime: &Runtime) -> Result<(), String> {
    let files = Files::of(&runtime.data_dir);
    let machine = this_machine(runtime);

    let note = move || match files.machine() {
        Some(recorded) if recorded.is_other_than(&machine) => Ok(()),
        _ => files.write_machine(&machine),
    };
    DATA_DIRECTORY.run(note).await
}

/// Call it once the agent has its address. A copy may fail to start, because its configuration has the original's.
pub(crate) async fn note_start(runtime: &Runtime) {
    if runtime.is_managed()
        && !runtime.server
        && let Err(error) = note_machine(runtime).await
    {
        tracing::warn!(target: LOG, error, "a copy of this data directory may take this host's place");
    }
}

/// The other machine on which this client agent's identity was last used.
pub(super) async fn original(runtime: &Runtime, ticket: &Ticket) -> Result<Option<Original>, String> {
    let files = Files::of(&runtime.data_dir);
    let (stored, recorded) = DATA_DIRECTORY.run(move || (files.stored(), files.machine())).await;
    let Some((stored, machine)) = stored?.filter(|stored| !stored.grant.is_server).zip(recorded) else {
        return Ok(None);
    };

    // An image may get the address of the host that it was made on. A renamed host looks the same, but is still a member.
    let own = this_machine(runtime);
    let asker = host(runtime, &stored.grant.node_id, None);
    let is_copy = machine.is_other_than(&own)
        || !machine.host_name.eq_ignore_ascii_case(&own.host_name)
            && (stored.expelled || timeout(INQUIRY_WAIT, is_barred(&asker, ticket)).await == Ok(true));

    Ok(is_copy.then_some(Original { machine, node_name: stored.grant.name }))
}

/// Returns whether this host has given up its identity and its node ID, so that it joins with its invitation.
pub(crate) async fn drop_copied_identity(runtime: &Runtime) -> Result<bool, String> {
    let Some(ticket) = read_invitation(runtime).await.ok().flatten().filter(|it| !it.is_server) else {
        return Ok(false);
    };
    let Some(original) = original(runtime, &ticket).await? else { return Ok(false) };
    tracing::warn!(target: LOG, original = original.machine.host_name, "this data directory comes from another machine");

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
pub(super) async fn try_to_drop(runtime: &Runtime, original: &Original, ticket: &Ticket) -> Result<bool, JoinError> {
    let id = if runtime.node_id.is_empty() { node_id::random() } else { runtime.node_id.clone() };
    let files = Files::of(&runtime.data_dir);
    let gossip = SocketAddr::new(original.machine.address, runtime.addresses.serf_lan_advertise.port()).to_string();

    // Under the original's name, it would take that member's place.
    let admission = if runtime.node_name.eq_ignore_ascii_case(&original.node_name) {
        Err(JoinError::Final(format!("it still has the node name {:?}. Choose another with -node", runtime.node_name)))
    } else {
        could_join(&host(runtime, &id, None), ticket).await
    };

    match admission {
        Ok(()) => {
            let data_dir = runtime.data_dir.clone();
            DATA_DIRECTORY.run(move || set_aside(&data_dir).and_then(|()| files.remove_copied())).await?;
            Ok(true)
        }
        Err(JoinError::Final(error)) if net::dial::tcp(&gossip, Some(CONNECT_WAIT)).await.is_ok() => {
            Err(JoinError::Final(format!(
                "this data directory is a copy from {}, where an agent still runs at {gossip}. This host cannot join as \
                 itself: {error}. It needs its own name and an open invitation. If it has only moved, delete machine.json in {}",
                original.machine.host_name,
                files.dir.display()
            )))
        }
        Err(JoinError::Final(error)) => {
            tracing::warn!(target: LOG, error, "this host cannot join as itself, so it keeps the identity. Stop it if it is a copy");
            let machine = this_machine(runtime);
            DATA_DIRECTORY.run(move || files.write_machine(&machine)).await?;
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
    hand_over(&aside, platform::files::Account::owning(&owner)).map_err(|error| failed("chown", &aside, &error))?;
    platform::files::sync(data_dir).map_err(|error| failed("sync", data_dir, &error))
}
