//! Turns Curule's commands into ones that Consul's servers apply with the same result.
//!
//! Invariants: no type of command passes that Consul lacks. It would crash every Consul server, also after a restart.
//!
//! Not here: fields and kinds of config entries that a version of Consul lacks (`cluster::rpc::versions`).

use crate::acl::AclCommand;
use crate::ca::CaCommand;
use crate::config_entry::Op;
use crate::{Command, Error, Outcome, State};

/// How a command is written to Consul's log.
#[derive(Debug)]
pub enum ForConsul {
    AsItIs,
    /// These commands replace it, and the last one has its outcome.
    Replaced(Vec<Command>),
    /// It would change nothing. Consul drops such a write before the log, so it keeps its index.
    Dropped(Outcome),
}

impl Command {
    pub fn for_consul(&self, state: &State) -> Result<ForConsul, Error> {
        let refuse =
            |what: &str| Err(Error::failed(format!("{what} cannot be written before the migration is finished")));
        match self {
            _ if self.has_ttl() => refuse("a key with a TTL"),
            Command::KeyExpiry(_) | Command::KeyHistory(_) => refuse("the history of keys"),
            Command::ConfigEntry(request) if request.is_unchanged(state) => {
                Ok(ForConsul::Dropped(Outcome::Decided(true)))
            }
            Command::ConfigEntry(request) if request.op == Op::Replicate => {
                let mut request = request.clone();
                request.op = Op::Upsert;
                Ok(ForConsul::Replaced(vec![Command::ConfigEntry(request)]))
            }
            Command::ConfigEntry(request) if request.op == Op::StatusCas => refuse("the status of a config entry"),
            Command::ConfigEntryBatch(_) => refuse("a batch of config entries"),
            Command::Acl(AclCommand::Legacy(_)) => refuse("a legacy token"),
            Command::FeatureGate(_) => refuse("a feature gate"),
            Command::Member(_) => refuse("an expulsion"),
            Command::FeatureLevel(_) => refuse("the feature level"),
            Command::Ca(CaCommand::Change(request)) => {
                let requests = request.for_consul(state)?.into_iter();
                Ok(ForConsul::Replaced(
                    requests.map(|request| Command::Ca(CaCommand::Change(request.into()))).collect(),
                ))
            }
            Command::Register(_)
            | Command::Deregister(_)
            | Command::Kvs(_)
            | Command::Session(_)
            | Command::Tombstone(_)
            | Command::CoordinateBatchUpdate(_)
            | Command::PreparedQuery(_)
            | Command::Txn(_)
            | Command::Autopilot(_)
            | Command::ConfigEntry(_)
            | Command::Intention(_)
            | Command::ManualIps(_)
            | Command::Acl(_)
            | Command::Ca(CaCommand::Leaf(_))
            | Command::Peering(_)
            | Command::FederationState(_)
            | Command::SystemMetadata(_) => Ok(ForConsul::AsItIs),
        }
    }
}
