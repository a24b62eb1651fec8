//! The commands of peerings. They are Consul's, so that both programs can apply one log during a migration.

use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use go::quote;
use prost::Message;

use super::{BUNDLES_INDEX, INDEX, Peering, Phase, Remote, Secrets, SecretsWrite, TrustBundle, imports};
use crate::catalog::{DeregisterRequest, RegisterRequest, fold};
use crate::{Apply, Command, Error, Folded, Outcome, Rule, State, Topic};

/// Each returns [`Outcome::Done`].
#[derive(Debug, Clone, PartialEq)]
pub enum PeeringCommand {
    /// Log message type 35.
    Write(Box<PeeringWrite>),
    /// Type 36: removes a peering that is no longer active.
    Delete(Named),
    /// Type 37, with the ID: the peer has deleted the peering.
    Terminate(Named),
    /// Type 38.
    Bundle(BundleWrite),
    /// Type 39.
    DeleteBundle(Named),
    /// Type 40.
    Secrets(SecretsWrite),
    /// Type 0, with the name of a peer.
    Import(Box<RegisterRequest>),
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PeeringWrite {
    #[prost(message, required, tag = "1")]
    pub peering: Peering,
    #[prost(message, optional, tag = "2")]
    pub secrets: Option<SecretsWrite>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct BundleWrite {
    #[prost(message, required, tag = "1")]
    pub bundle: TrustBundle,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Named {
    #[prost(string, tag = "1")]
    pub name: String,
}

impl PeeringCommand {
    /// Stores a peering, together with a change of its secrets.
    #[must_use]
    pub fn write(peering: Peering, change: Option<super::SecretChange>) -> Command {
        let secrets = change.map(|change| SecretsWrite { peering_id: peering.id.clone(), change: Some(change) });
        Command::Peering(PeeringCommand::Write(Box::new(PeeringWrite { peering, secrets })))
    }

    pub(crate) fn authorize(may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::write(Resource::Peering))?)
    }
}

impl State {
    /// The next commands that remove the data of deleted and terminated peerings. A terminated one itself stays.
    pub fn peering_cleanup(&self) -> impl Iterator<Item = Command> + '_ {
        self.peering.by_name.values().filter(|peering| !peering.is_active()).flat_map(|peering| {
            let named = || Named { name: peering.name.clone() };
            let catalog = self.peering.imports.get(&fold(&peering.name));
            let nodes = catalog.into_iter().flat_map(|imported| imported.catalog.nodes()).map(|(_, node)| {
                let (node, peer_name) = (node.node.clone(), peering.name.clone());
                Command::Deregister(DeregisterRequest { node, peer_name, ..DeregisterRequest::default() })
            });
            let last = match self.trust_bundle(&peering.name) {
                Some(_) => Some(PeeringCommand::DeleteBundle(named())),
                None => {
                    (catalog.is_none() && peering.phase() == Phase::Deleting).then(|| PeeringCommand::Delete(named()))
                }
            };
            last.map(Command::Peering).into_iter().chain(nodes)
        })
    }
}

pub(crate) fn apply(state: &mut State, apply: &mut Apply, command: PeeringCommand) -> Outcome {
    let result = match command {
        PeeringCommand::Write(request) => write(state, apply, *request),
        PeeringCommand::Delete(Named { name }) => delete(state, apply, &name),
        PeeringCommand::Terminate(Named { name: id }) => {
            terminate(state, apply, &id);
            Ok(())
        }
        PeeringCommand::Bundle(request) => write_bundle(state, apply, request.bundle),
        PeeringCommand::DeleteBundle(Named { name }) => {
            if state.peering.bundles.remove(&fold(&name)).is_some() {
                touched(state, apply, BUNDLES_INDEX);
            }
            Ok(())
        }
        PeeringCommand::Secrets(request) => write_secrets(state, apply, &request),
        PeeringCommand::Import(request) => return imports::register(state, apply, *request),
    };
    result.map_or_else(|text| Outcome::Failed(Error::failed(text)), |()| Outcome::Done)
}

const DELETING: &str = "cannot write to peering that is marked for deletion";

fn write(state: &mut State, apply: &mut Apply, request: PeeringWrite) -> Result<(), String> {
    let PeeringWrite { mut peering, secrets } = request;
    if peering.id.is_empty() || peering.name.is_empty() {
        return Err("a peering needs an ID and a name".to_owned());
    }
    if (peering.phase() == Phase::Deleting) != peering.deleted_at.is_some_and(|time| time != Default::default()) {
        return Err("a peering has a time of deletion exactly if it is being deleted".to_owned());
    }
    match state.peering(&peering.name) {
        Some(stored) if stored.dials() != peering.dials() => {
            return Err("a peering cannot change between dialing and accepting".to_owned());
        }
        Some(stored) if stored.id != peering.id => {
            return Err(format!("A peering already exists with the name {} and a different ID", quote(&peering.name)));
        }
        Some(stored) => {
            match (stored.phase(), peering.phase()) {
                (Phase::Deleting, Phase::Deleting) | (Phase::Deleting | Phase::Terminated, Phase::Terminated) => {
                    return Ok(());
                }
                (Phase::Deleting, _) => return Err(DELETING.to_owned()),
                (_, Phase::Undefined) => peering.phase = stored.phase,
                _ => {}
            }
            if !is_known(peering.remote.as_ref()) && is_known(stored.remote.as_ref()) {
                peering.remote.clone_from(&stored.remote);
            }
            (peering.stream_status, peering.create_index) = (None, stored.create_index);
        }
        None if state.peering_by_id(&peering.id).is_some() => return Err("another peering has this ID".to_owned()),
        None if !peering.is_active() => return Err("cannot create a new peering marked for deletion".to_owned()),
        None => (peering.phase, peering.create_index) = (peering.phase.max(Phase::Pending.into()), apply.index.0),
    }
    let id = fold(&peering.id);
    let mut kept = state.peering.secrets.get(&id).filter(|_| peering.is_active()).cloned();
    if let Some(change) = secrets.and_then(|secrets| secrets.change) {
        kept = Some(Arc::new(kept.map(Arc::unwrap_or_clone).unwrap_or_default().changed(&peering, &change)?));
    }
    put_secrets(state, apply, id, kept);
    store(state, apply, peering);
    Ok(())
}

fn is_known(remote: Option<&Remote>) -> bool {
    remote.is_some_and(|remote| {
        let has_locality = remote.locality.as_ref().is_some_and(|locality| *locality != Default::default());
        has_locality || !remote.partition.is_empty() || !remote.datacenter.is_empty()
    })
}

fn write_secrets(state: &mut State, apply: &mut Apply, request: &SecretsWrite) -> Result<(), String> {
    let Some(change) = &request.change else { return Ok(()) };
    let peering = state.peering_by_id(&request.peering_id).ok_or("unknown peering for secret")?;
    let stored = state.peering_secrets(&peering.id).map(|secrets| Secrets::clone(secrets));
    let (id, secrets) = (fold(&peering.id), stored.unwrap_or_default().changed(peering, change)?);
    put_secrets(state, apply, id, Some(Arc::new(secrets)));
    Ok(())
}

/// No response shows the secrets, so no index moves. The leader's streams watch them.
fn put_secrets(state: &mut State, apply: &mut Apply, id: Folded, secrets: Option<Arc<Secrets>>) {
    if state.peering.secrets.get(&id) != secrets.as_ref() {
        match secrets {
            Some(secrets) => state.peering.secrets.insert(id, secrets),
            None => state.peering.secrets.remove(&id),
        };
        apply.touch(Topic::Peerings);
    }
}

fn delete(state: &mut State, apply: &mut Apply, name: &str) -> Result<(), String> {
    let Some(stored) = state.peering(name) else { return Ok(()) };
    if stored.is_active() {
        return Err("cannot delete a peering without first marking for deletion".to_owned());
    }
    state.peering.by_name.remove(&fold(name));
    touched(state, apply, INDEX);
    Ok(())
}

fn terminate(state: &mut State, apply: &mut Apply, id: &str) {
    // In Consul, the peer's message undoes a local deletion that is under way.
    let is_kept = |stored: &&Arc<Peering>| stored.phase() != Phase::Deleting || state.consul.is_some();
    if let Some(stored) = state.peering_by_id(id).filter(is_kept) {
        store(state, apply, Peering { phase: Phase::Terminated.into(), ..Peering::clone(stored) });
    }
}

fn write_bundle(state: &mut State, apply: &mut Apply, mut bundle: TrustBundle) -> Result<(), String> {
    let unknown = || format!("cannot write peering trust bundle for unknown peering {}", quote(&bundle.peer_name));
    let peering = state.peering(&bundle.peer_name).ok_or_else(unknown)?;
    if peering.phase() == Phase::Deleting {
        return Err(DELETING.to_owned());
    }
    store(state, apply, Peering { peer_ca_pems: bundle.roots().collect(), ..Peering::clone(peering) });
    let stored = state.trust_bundle(&bundle.peer_name);
    (bundle.create_index, bundle.modify_index) =
        stored.map_or((apply.index.0, 0), |stored| (stored.create_index, stored.modify_index));
    if stored.is_none_or(|stored| **stored != bundle) || !state.follows(Rule::UnchangedObjectKeepsIndex) {
        bundle.modify_index = apply.index.0;
        state.peering.bundles.insert(fold(&bundle.peer_name), Arc::new(bundle));
        touched(state, apply, BUNDLES_INDEX);
    }
    Ok(())
}

fn store(state: &mut State, apply: &mut Apply, mut peering: Peering) {
    let stored = state.peering(&peering.name);
    peering.modify_index = stored.map_or(0, |stored| stored.modify_index);
    if stored.is_none_or(|stored| **stored != peering) || !state.follows(Rule::UnchangedObjectKeepsIndex) {
        peering.modify_index = apply.index.0;
        state.peering.by_name.insert(fold(&peering.name), Arc::new(peering));
        touched(state, apply, INDEX);
    }
}

fn touched(state: &mut State, apply: &mut Apply, table: &str) {
    state.indexes.raise(table, apply.index);
    apply.touch(Topic::Peerings);
}
