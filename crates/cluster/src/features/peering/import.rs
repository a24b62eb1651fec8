//! Stores the updates of a peer.
//!
//! Invariants: an update that changes nothing proposes nothing. A wrong instance is left out, and does not keep the
//! others of its service from being updated.

use std::collections::BTreeSet;

use acl::AllowAll;
use bytes::Bytes;
use futures_util::future::try_join_all;
use go::{Case as _, quote};
use prost::Message;
use state::Command;
use state::catalog::CheckServiceNode;
use state::peering::admit::{self, INSTANCES_MAX};
use state::peering::{BundleWrite, PROXY_SUFFIX, Peering, PeeringCommand};

use super::Peerings;
use super::message::{Instances, Kind, Texts, UPSERT, Update, decode_instance};
use super::session::Session;
use crate::Error;

/// Commands that are proposed together, so that one fsync serves them all.
pub(super) const BATCH_MAX: usize = 64;
const INSTANCE_BYTES_MAX: usize = 64 << 10;

pub(super) enum Fault {
    /// The update is wrong. Sending it again would not help.
    Refused(String),
    NotStored(Error),
}

impl From<String> for Fault {
    fn from(reason: String) -> Self {
        Fault::Refused(reason)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        if let Error::Refused(reason) = error { Fault::Refused(reason.to_string()) } else { Fault::NotStored(error) }
    }
}

fn decode<T: Message + Default>(value: Bytes) -> Result<T, String> {
    T::decode(value).map_err(|error| error.to_string())
}

impl Session {
    pub(super) async fn import(&self, update: Update) -> Result<(), Fault> {
        let kind = Kind::of(&update.url).ok_or_else(|| format!("unknown resource type {}", quote(&update.url)))?;
        let content = update.content.filter(|content| content.url == update.url && update.operation == UPSERT);
        let value = content.ok_or_else(|| "an update must be an upsert with content of its type".to_owned())?.value;
        match kind {
            Kind::Service => self.import_service(&update.name, decode::<Instances>(value)?.encoded).await,
            Kind::List => self.import_list(decode::<Texts>(value)?.texts).await,
            Kind::Roots => self.import_roots(value).await,
            Kind::Addresses => self.import_addresses(decode::<Texts>(value)?.texts).await,
        }
    }

    async fn import_service(&self, name: &str, encoded: Vec<Bytes>) -> Result<(), Fault> {
        if encoded.len() > INSTANCES_MAX {
            return Err(too_many());
        }
        let (mut rows, mut fault) = (Vec::new(), None);
        for encoded in encoded {
            match instance(name, encoded) {
                Ok(row) => rows.push(row),
                Err(reason) => fault = Some(format!("service {}: {reason}", quote(name))),
            }
            tokio::task::coop::consume_budget().await;
        }
        self.replace_instances(name, rows).await?;
        fault.map_or(Ok(()), |reason| Err(reason.into()))
    }

    async fn replace_instances(&self, name: &str, rows: Vec<CheckServiceNode>) -> Result<(), Fault> {
        let (state, peer) = (self.peerings.server.state(), &self.peering.name);
        let commands = state.import_commands(peer, name, rows);
        let imports = commands.iter().filter(|command| matches!(command, Command::Peering(_))).count();
        if imports > 0 && state.imported_count(peer) + imports > INSTANCES_MAX {
            return Err(too_many());
        }
        drop(state);
        Ok(self.peerings.write_in_order(commands).await?)
    }

    async fn import_list(&self, names: Vec<String>) -> Result<(), Fault> {
        if names.len() > INSTANCES_MAX {
            return Err(too_many());
        }
        let listed: BTreeSet<String> = names.iter().map(|name| name.lower_case()).collect();
        let stored = self.peerings.server.state().imported_names(&self.peering.name);
        for gone in stored.into_iter().filter(|name| !listed.contains(&name.lower_case())) {
            self.replace_instances(&format!("{gone}{PROXY_SUFFIX}"), Vec::new()).await?;
            self.replace_instances(&gone, Vec::new()).await?;
        }
        self.note(|link| link.status.imported_services = names);
        Ok(())
    }

    async fn import_roots(&self, value: Bytes) -> Result<(), Fault> {
        let _changing = self.peerings.changing.lock().await;
        let (state, peer) = (self.peerings.server.state(), &self.peering.name);
        let bundle = admit::bundle(&state, peer, decode(value)?)?;
        let is_stored = state.trust_bundle(peer).is_some_and(|stored| {
            (&stored.trust_domain, &stored.root_pems, &stored.exported_partition)
                == (&bundle.trust_domain, &bundle.root_pems, &bundle.exported_partition)
        });
        if !is_stored
            || state.peering(peer).is_some_and(|peering| !bundle.roots().eq(peering.peer_ca_pems.iter().cloned()))
        {
            drop(state);
            self.peerings
                .server
                .write(Command::Peering(PeeringCommand::Bundle(BundleWrite { bundle })), &AllowAll)
                .await?;
        }
        Ok(())
    }

    async fn import_addresses(&self, addresses: Vec<String>) -> Result<(), Fault> {
        admit::addresses(&addresses)?;
        if addresses.is_empty() || !self.peering.dials() {
            return Err("only the dialer takes addresses, and it needs at least one".to_owned().into());
        }
        let _changing = self.peerings.changing.lock().await;
        let stored = self.peerings.server.state().peering_by_id(&self.peering.id).cloned();
        if let Some(stored) = stored.filter(|stored| stored.is_active() && stored.peer_server_addresses != addresses) {
            let peering = Peering { peer_server_addresses: addresses, ..Peering::clone(&stored) };
            self.peerings.server.write(PeeringCommand::write(peering, None), &AllowAll).await?;
        }
        Ok(())
    }
}

fn instance(service: &str, encoded: Bytes) -> Result<CheckServiceNode, String> {
    if encoded.len() > INSTANCE_BYTES_MAX {
        return Err(format!("an instance has more than {INSTANCE_BYTES_MAX} bytes"));
    }
    admit::instance(service, &decode_instance(encoded).map_err(|error| error.to_string())?)
}

fn too_many() -> Fault {
    Fault::Refused(format!("a peer may export at most {INSTANCES_MAX} instances"))
}

impl Peerings {
    pub(super) async fn write_in_order(&self, commands: Vec<Command>) -> Result<(), Error> {
        let mut commands = commands.into_iter().peekable();
        while commands.peek().is_some() {
            // Each command is proposed when its future is created.
            let writes: Vec<_> =
                commands.by_ref().take(BATCH_MAX).map(|command| self.server.write(command, &AllowAll)).collect();
            try_join_all(writes).await?;
        }
        Ok(())
    }
}
