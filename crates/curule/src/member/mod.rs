//! Connects a managed cluster to the configuration: `cluster init`, `cluster join`, and the start of a member.

mod access;
mod copied;
mod init;
mod join;
mod place;
mod startable;

use std::path::Path;
use std::time::Duration;

use agent::trust::member::{Files, Host, Membership, Stored};
use cli::Command;
use cluster::Backoff;
use config::sources::Source;
use config::{Flags, Format, Runtime};
use net::blocking::{CREDENTIALS, DATA_DIRECTORY};
use net::tls::members::Members;
use serde_json::json;
use state::member::{Addresses, Applicant, Grant, Ticket};

pub(crate) use self::access::{keeps_default_token_local, offer_access, own_ips};
pub(crate) use self::copied::{drop_copied_identity, note_start};

pub(crate) const COMMANDS: &[Command] = &[init::INIT, join::JOIN];

const CONNECT_WAIT: Duration = Duration::from_secs(2);
const RETRY: Backoff = Backoff { min: Duration::from_secs(1), max: Duration::from_secs(30) };
/// The settings of each managed cluster. `cluster.hcl` shows them, and they hold without that file too.
///
/// A server may be off for any time, because one that was removed is refused by its key.
const SECURED: &str = r#"server_rejoin_age_max = "876000h"

# The certificate, the gossip key, the agent's tokens and the servers' addresses are in the data directory.
cluster {
  managed = true
}

acl {
  enabled        = true
  default_policy = "deny"
}

tls {
  internal_rpc {
    verify_incoming        = true
    verify_outgoing        = true
    verify_server_hostname = true
  }
}

offline_discovery {
  default_reads = true
}
"#;

fn host(runtime: &Runtime, node_id: &str, invitation: Option<Ticket>) -> Host {
    let addresses = Addresses {
        rpc: runtime.addresses.rpc_advertise.to_string(),
        gossip: runtime.addresses.serf_lan_advertise.to_string(),
    };
    let applicant = Applicant { node_id: node_id.to_owned(), name: runtime.node_name.clone(), addresses };

    let retry_join = runtime.joining.lan.addresses.clone();
    Host { files: Files::of(&runtime.data_dir), applicant, source: runtime.addresses.bind, retry_join, invitation }
}

/// Reads this host's identity. Without one, it joins with `cluster.invitation_file`, and waits for the servers.
pub(crate) async fn open(runtime: &Runtime, node_id: &str, tls: Members) -> Result<Membership, String> {
    let files = Files::of(&runtime.data_dir);
    let stored = DATA_DIRECTORY.run(move || files.stored()).await?;
    let invitation = match (read_invitation(runtime).await, &stored) {
        // A member needs no invitation, so its file may be gone.
        (Err(error), Some(stored)) => {
            if stored.grant.may_be_forgotten {
                tracing::warn!(target: "agent.cluster", error, "if the cluster forgets this host, it cannot join again by itself");
            }
            None
        }
        (read, _) => read?,
    };
    let host = host(runtime, node_id, invitation);

    let stored = match (stored, &host.invitation) {
        (Some(stored), _) => stored,
        (None, Some(ticket)) if ticket.is_server => {
            return Err("cluster.invitation_file is for client agents. A server uses `curule cluster join`".to_owned());
        }
        (None, Some(ticket)) => join_patiently(&host, ticket).await,
        (None, None) => return Err(lacks_identity(&host.files.dir)),
    };

    let files = host.files.clone();
    let key = DATA_DIRECTORY.run(move || files.key()).await?.ok_or_else(|| lacks_identity(&host.files.dir))?;
    Membership::new(host, key, stored, tls)
}

/// The settings that a member will have once [`open`] has returned, as far as the banner shows them. An image's
/// configuration names neither ACLs nor the datacenter.
pub(crate) async fn preview(runtime: &Runtime, arguments: &[String]) -> Option<Runtime> {
    let files = runtime.is_managed().then(|| Files::of(&runtime.data_dir))?;
    let datacenter = match DATA_DIRECTORY.run(move || files.stored()).await.ok()? {
        Some(stored) => stored.grant.datacenter,
        None => read_invitation(runtime).await.ok()??.datacenter,
    };

    let flags = Flags::parse(arguments).ok()?;
    let base = secured_with(&json!({"datacenter": datacenter}));
    CREDENTIALS.run(move || config::load_here_over(base, flags).ok().map(|loaded| loaded.runtime)).await
}

fn lacks_identity(dir: &Path) -> String {
    format!(
        "this host has no identity in {}. Run `curule cluster join` with an invitation, with -replace if it was a member",
        dir.display()
    )
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
async fn read_invitation(runtime: &Runtime) -> Result<Option<Ticket>, String> {
    let Some(path) = runtime.invitation_file().map(str::to_owned) else {
        let files = Files::of(&runtime.data_dir);
        return DATA_DIRECTORY.run(move || files.invitation()).await;
    };

    let read = move || {
        let pasted = std::fs::read(&path).map_err(|error| go::reason(&error));
        let ticket = pasted.and_then(|pasted| Ticket::decode(&pasted).map_err(|error| error.to_string()));
        ticket.map(Some).map_err(|error| format!("cluster.invitation_file: {path}: {error}"))
    };
    CREDENTIALS.run(read).await
}

/// The agent cannot work without a certificate, so this never gives up.
async fn join_patiently(host: &Host, ticket: &Ticket) -> Stored {
    let mut failures = 0;
    loop {
        match agent::trust::member::join(host, ticket, || Ok(())).await {
            Ok(stored) => {
                for policy in &stored.grant.deleted_policies {
                    tracing::warn!(target: "agent.cluster", policy, "the invitation names a deleted policy");
                }
                return stored;
            }
            Err(error) => tracing::error!(target: "agent.cluster", %error, "failed to join the cluster, will retry"),
        }
        failures += 1;
        tokio::time::sleep(RETRY.pause(failures, rand::random())).await;
    }
}

/// The settings from the cluster, as files that the agent's own files override. They stay as they were at the
/// start, because a reload would report each change.
pub(crate) fn sources(at_start: &Stored) -> Vec<Source> {
    let Stored { grant, seeds, .. } = at_start;
    // Names and clouds may lead to newer servers. An address with a port is one for RPC.
    let seeds = seeds.iter().filter(|seed| !seed.contains(':') || seed.contains("provider="));

    secured_with(&json!({
        "node_name": grant.name,
        "datacenter": grant.datacenter,
        "server": grant.is_server,
        "retry_join": Vec::from_iter(grant.gossip_addresses().chain(seeds)),
        "acl": {"tokens": {"agent": grant.agent_token.expose(), "default": grant.default_token.expose()}},
    }))
}

fn secured_with(granted: &serde_json::Value) -> Vec<Source> {
    let source = |format, text: &str| Source { name: "identity".to_owned(), format, text: text.into() };
    vec![source(Format::Hcl, SECURED), source(Format::Json, &granted.to_string())]
}

/// Refuses a configuration that makes this host another one than the cluster has listed.
pub(crate) fn check(runtime: &Runtime, node_id: &str, grant: &Grant) -> Result<(), String> {
    let role = |is_server| if is_server { "true" } else { "false" };
    let pairs = [
        ("node_name", runtime.node_name.as_str(), grant.name.as_str()),
        ("node_id", node_id, &grant.node_id),
        ("datacenter", &runtime.datacenter, &grant.datacenter),
        ("server", role(runtime.server), role(grant.is_server)),
    ];

    match pairs.into_iter().find(|(_, own, listed)| own != listed) {
        None => Ok(()),
        Some((key, own, listed)) => Err(format!(
            "{key} is {own:?}, but this host has joined the cluster with {listed:?}. Set it back, or join again with an \
             empty data directory"
        )),
    }
}
