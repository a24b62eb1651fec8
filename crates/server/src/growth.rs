//! Refuses writes that add data, while disks are almost full or the state has reached its quota.
//!
//! Invariants: deletes, sessions, locks, health updates and changes of permissions are never refused here. The leader
//! decides before it proposes a command, so these are not rules of `apply`.

use std::sync::atomic::Ordering;

use acl::AllowAll;
use state::acl::AclCommand;
use state::kv::{self, KeyQuery, KvGet};
use state::txn::{self, Verb};
use state::{Command, ReadSet, State, config_entry, prepared_query};

use crate::{Error, Server};

/// A lock with a value of up to this size counts as coordination, not as data.
const LOCK_VALUE_BYTES: usize = 1 << 10;

/// What a command does to the stored data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    Light,
    /// It replaces a value by one that is no larger. Only the log grows.
    Rewrite,
    Growth,
}

impl Server {
    pub(crate) fn refuse_growth(&self, command: &Command, state: &State) -> Result<(), Error> {
        let (quota, bytes) = (self.shared.config.state_quota, self.shared.state_bytes.load(Ordering::Relaxed));
        if let Some(quota) = quota.filter(|quota| bytes >= *quota && weigh(command, state) == Weight::Growth) {
            return Err(Error::Refused(state::Error::failed(format!(
                "the state has {bytes} bytes, and its quota is {quota} (limits.state_quota_bytes): delete data and its \
                 history, or raise the quota"
            ))));
        }
        self.require_room().or_else(|error| if weigh(command, state) == Weight::Light { Ok(()) } else { Err(error) })
    }

    /// Fails if the cluster lives on its reserves of disk space.
    pub(crate) fn require_room(&self) -> Result<(), Error> {
        self.shared.shortage.load().as_deref().map_or(Ok(()), |why| Err(Error::StorageFull(why.clone())))
    }
}

fn growth_if(adds: bool) -> Weight {
    if adds { Weight::Growth } else { Weight::Light }
}

fn weigh(command: &Command, state: &State) -> Weight {
    let adds_entry = |request: &config_entry::ConfigEntryRequest| {
        !request.op.deletes() && request.op != config_entry::Op::Replicate && !state.has_config_entry(&request.entry)
    };
    match command {
        Command::Kvs(request) => weigh_key(request.op, &request.dir_ent, state),
        Command::Txn(request) => request.ops.iter().map(|op| weigh_operation(op, state)).fold(Weight::Light, Ord::max),
        // A new check is a health update too: maintenance is one.
        Command::Register(request) => growth_if(match &request.service {
            Some(service) => state.service_on(&request.node, &service.id).is_none(),
            None => state.node_by_name(&request.node).is_none(),
        }),
        Command::PreparedQuery(request) => growth_if(request.op == prepared_query::CREATE),
        Command::ConfigEntry(request) => growth_if(adds_entry(request)),
        Command::ConfigEntryBatch(batch) => growth_if(batch.requests.iter().any(adds_entry)),
        // A replicated batch may also take permissions away.
        Command::Acl(AclCommand::TokenSet(batch)) => growth_if(
            !batch.from_replication && batch.tokens.iter().any(|token| state.acl_token(&token.accessor_id).is_none()),
        ),
        Command::Acl(_)
        | Command::Deregister(_)
        | Command::KeyExpiry(_)
        | Command::KeyHistory(_)
        | Command::Session(_)
        | Command::Tombstone(_)
        | Command::CoordinateBatchUpdate(_)
        | Command::Autopilot(_)
        | Command::Intention(_)
        | Command::ManualIps(_)
        | Command::Ca(_)
        | Command::SystemMetadata(_)
        | Command::FeatureGate(_)
        | Command::Peering(_)
        | Command::FederationState(_)
        | Command::Member(_)
        | Command::FeatureLevel(_) => Weight::Light,
    }
}

fn weigh_operation(operation: &txn::Op, state: &State) -> Weight {
    let txn::Op { kv, node, service, check: _, session: _ } = operation;
    let stores = |verb: &Verb| matches!(verb, Verb::Set | Verb::Cas);
    let adds = node.iter().any(|op| stores(&op.verb) && state.node_by_name(&op.node.node).is_none())
        || service.iter().any(|op| stores(&op.verb) && state.service_on(&op.node, &op.service.id).is_none());
    kv.iter().map(|op| weigh_key(op.verb, &op.dir_ent, state)).fold(growth_if(adds), Ord::max)
}

fn weigh_key(op: kv::Op, entry: &kv::Entry, state: &State) -> Weight {
    let (bytes, is_lock) = (entry.value.0.len(), matches!(op, kv::Op::Lock | kv::Op::Unlock));
    if !op.stores() || is_lock && bytes <= LOCK_VALUE_BYTES {
        return Weight::Light;
    }
    let query = KvGet(KeyQuery { key: entry.key.clone() });
    let stored = state::execute(&query, state, &mut ReadSet::default(), &AllowAll).ok().and_then(|found| found.answer);
    match stored.filter(|stored| bytes <= stored.value.0.len()) {
        Some(_) if is_lock => Weight::Light,
        Some(_) => Weight::Rewrite,
        None => Weight::Growth,
    }
}

#[cfg(test)]
mod tests {
    use state::kv::{Entry, KvsRequest, Octets, Op};
    use state::{Command, Index, State};

    use super::{Weight, weigh};

    fn command(op: Op, key: &str, bytes: usize) -> Command {
        let dir_ent = Entry { key: key.into(), value: Octets::copied(&vec![7; bytes]), ..Entry::default() };
        Command::Kvs(KvsRequest { op, dir_ent, ..KvsRequest::default() })
    }

    #[test]
    fn only_new_and_larger_values_are_growth() {
        let mut state = State::default();
        state.apply(Index(1), command(Op::Set, "old", 5000));
        for (op, key, bytes, weight) in [
            (Op::Set, "new", 0, Weight::Growth),
            (Op::Cas, "old", 5001, Weight::Growth),
            (Op::Set, "old", 5000, Weight::Rewrite),
            (Op::Lock, "new", 100, Weight::Light),
            (Op::Lock, "new", 5000, Weight::Growth),
            (Op::Unlock, "old", 5000, Weight::Light),
            (Op::DeleteTree, "", 0, Weight::Light),
        ] {
            assert_eq!(weigh(&command(op, key, bytes), &state), weight, "{op:?} {key} {bytes}");
        }
    }
}
