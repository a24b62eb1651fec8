//! Tells the writes of clients from the entries that a cluster writes by itself.
//!
//! Servers that elect a leader commit entries even if no client uses them. Another history writes such entries again if
//! it needs them, so giving them up loses nothing.
//!
//! Invariants: in doubt, an entry is a client's write.

use raft::eraftpb::EntryType;
use state::acl::{AclCommand, duty};
use state::ca::CaCommand;
use state::catalog::{DeregisterRequest, NodeService, RegisterRequest, SERF_HEALTH};
use state::health::{CRITICAL, external};
use state::kv::history::Verb;
use state::member::MemberCommand;
use state::session::DESTROY;
use state::{Command, Index, State, txn};
use wire::time::GoTime;

use super::lineage::{Lineage, epoch_of};
use crate::{COMMITTED_BYTES_MAX, Replica, codec, migration, restore};

/// The ID of the service that each server has.
const SERVER_SERVICE: &str = "consul";

/// Servers need not agree on the result.
fn is_clients_write(command: &Command, state: &State, wall: GoTime) -> bool {
    match command {
        Command::CoordinateBatchUpdate(_)
        | Command::FeatureLevel(_)
        | Command::FederationState(_)
        | Command::KeyExpiry(_)
        | Command::SystemMetadata(_)
        | Command::Tombstone(_)
        | Command::Member(MemberCommand::Renew(_) | MemberCommand::Advance(_))
        | Command::Ca(CaCommand::Leaf(_)) => false,
        Command::Ca(CaCommand::Change(_)) => !state.ca_index().is_zero(),
        Command::Autopilot(_) => state.autopilot_config().is_some(),
        Command::KeyHistory(request) => request.op != Verb::Upkeep,
        Command::Register(request) => !is_from_agent(request, state),
        Command::Deregister(request) => !has_agent(&request.node, state) || removes_service_or_check(request, state),
        // The session expires in the other history too.
        Command::Session(request) if request.op == DESTROY => {
            state.session_by_id(&request.session.id).is_some_and(|session| session.ttl_ns() == 0)
        }
        Command::Acl(AclCommand::TokenDelete(request)) => {
            request.token_ids.iter().filter_map(|id| state.acl_token(id)).any(|token| !token.is_expired(wall))
        }
        Command::Acl(command) => !duty::is_setup(command, state),
        Command::Txn(request) => !is_external_result(&request.ops, state),
        _ => true,
    }
}

/// An agent that has crashed repeats its last removals, which then find nothing.
fn removes_service_or_check(request: &DeregisterRequest, state: &State) -> bool {
    let DeregisterRequest { node, service_id, check_id, peer_name, .. } = request;
    let has_service = !service_id.is_empty() && state.service_on(node, service_id).is_some();
    let has_check = !check_id.is_empty() && state.check_on(node, check_id).is_some();

    has_service || has_check || !peer_name.is_empty()
}

/// Whether it stores the status of an external check, and perhaps removes the service of a check that stays critical.
fn is_external_result(ops: &[txn::Op], state: &State) -> bool {
    let [first, rest @ ..] = ops else { return false };
    let txn::Op { check: Some(update), kv: None, node: None, service: None, session: None } = first else {
        return false;
    };
    let new = &update.check;
    let Some((old, _)) = external::find(state, &new.node.as_str().into(), &new.check_id.as_str().into()) else {
        return false;
    };

    let removes_service = |op: &txn::Op| {
        let txn::Op { service: Some(removal), kv: None, node: None, check: None, session: None } = op else {
            return false;
        };
        removal.verb == txn::Verb::Delete && removal.node == old.node && removal.service.id == old.service_id
    };
    update.verb == txn::Verb::Cas
        && old.definition == new.definition
        && rest.iter().all(|op| old.status == CRITICAL && removes_service(op))
}

/// Whether gossip or anti-entropy would repeat it. A new or changed service counts as a write all the same, because it
/// shows that the cluster is in use. The services of a lone server do not: they may come from its configuration.
fn is_from_agent(request: &RegisterRequest, state: &State) -> bool {
    let is_about_member = request.check.as_ref().is_some_and(|check| check.check_id == SERF_HEALTH);
    let is_known =
        |new: &NodeService| state.service_on(&request.node, &new.id).is_some_and(|old| old.same_content(new));
    let keeps_services = || request.service.as_ref().is_none_or(|new| new.id == SERVER_SERVICE || is_known(new));

    // A new server's agent may register its node before the leader adds the check.
    let is_first_node = || state::usage::nodes(state) == usize::from(state.node_by_name(&request.node).is_some());
    if !request.id.is_empty() && is_first_node() {
        return true;
    }

    (is_about_member || has_agent(&request.node, state)) && (keeps_services() || is_lone(state))
}

/// Whether the catalog has no second node.
pub(super) fn is_lone(state: &State) -> bool {
    state::usage::nodes(state) < 2
}

fn has_agent(node: &str, state: &State) -> bool {
    state.check_on(node, SERF_HEALTH).is_some()
}

impl Replica {
    /// `state` is from before the command.
    pub(crate) fn counts_as_write(&self, command: &Command, state: &State) -> bool {
        let is_agent = |node: &str| has_agent(node, state) || self.members.iter().any(|member| member.name == node);
        match command {
            Command::Register(request) if self.is_provisional() && is_agent(&request.node) => false,
            _ => is_clients_write(command, state, self.wall.steady),
        }
    }

    /// The lineage of all stored entries. After a start, a server does not know which of them were acknowledged.
    pub(super) fn stored_lineage(&mut self) -> Lineage {
        let log = &self.node.raft.raft_log;
        let key = [self.node.store().store.last_index(), log.last_term(), self.node.store().applied.index];
        if let Some((_, known)) = self.histories.stored.as_ref().filter(|(known, _)| *known == key) {
            return known.clone();
        }

        let mut lineage = self.configuration().lineage.clone();
        if self.trace_unapplied(&mut lineage).is_none() {
            lineage.note_unknown(key[0]);
        }
        self.histories.stored = Some((key, lineage.clone()));
        lineage
    }

    /// Applies the rest of the log to a copy of the state. `None` if an entry cannot be read, or replaces the state.
    fn trace_unapplied(&self, lineage: &mut Lineage) -> Option<()> {
        let view = self.node.store();
        let end = view.store.last_index() + 1;
        let mut state = self.state.clone();
        let mut next = view.applied.index + 1;

        while next < end {
            let entries = view.store.entries(next, end, COMMITTED_BYTES_MAX).ok()?;
            next = entries.last()?.index + 1;
            for entry in entries {
                let has_data = entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty();
                if has_data && (restore::is_piece(&entry.data) || migration::is_step(&entry.data)) {
                    return None;
                }

                let command = if has_data { codec::decode(&entry.data).ok()? } else { None };
                let is_write = command.as_ref().is_some_and(|command| self.counts_as_write(command, &state));
                if let Some(command) = command {
                    state.apply(Index(entry.index + self.ahead), command);
                }
                lineage.note(entry.index, epoch_of(&state, entry.term), is_write);
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use state::catalog::{DeregisterRequest, NodeService, RegisterRequest, SERF_HEALTH};
    use state::health::HealthCheck;
    use state::txn::{CheckOp, Op, TxnRequest, Verb};
    use state::{Command, Index, State};
    use wire::time::GoTime;

    use super::{duty, is_clients_write};
    use crate::codec;

    fn register(node: &str, service: Option<&str>, check: Option<&str>) -> Command {
        let usual = NodeService { weights: Some(Default::default()), ..NodeService::default() };
        let service = service.map(|id| NodeService { id: id.into(), service: id.into(), ..usual });
        let check = check.map(|id| HealthCheck { node: node.into(), check_id: id.into(), ..HealthCheck::default() });
        let node = RegisterRequest { node: node.into(), address: "10.0.0.1".into(), ..RegisterRequest::default() };
        Command::Register(RegisterRequest { service: service.map(Arc::new), check, ..node })
    }

    fn deregister(node: &str, service: &str) -> Command {
        Command::Deregister(DeregisterRequest { node: node.into(), service_id: service.into(), ..Default::default() })
    }

    #[test]
    fn result_of_an_external_check_is_no_write_but_its_definition_is() {
        let check = |tcp: &str| {
            let mut check = HealthCheck { node: "db".into(), check_id: "up".into(), ..HealthCheck::default() };
            check.definition.tcp = tcp.into();
            check
        };
        let update = |tcp| Op { check: Some(CheckOp { verb: Verb::Cas, check: check(tcp) }), ..Op::default() };

        let mut state = State::default();
        let node_meta = Some([("external-node".into(), "true".into())].into());
        let node = RegisterRequest { node: "db".into(), node_meta, check: Some(check("db:1")), ..Default::default() };
        state.apply(Index(1), Command::Register(node));

        let is_write = |ops| {
            is_clients_write(&Command::Txn(TxnRequest { ops, ..TxnRequest::default() }), &state, GoTime::default())
        };
        assert!(!is_write(vec![update("db:1")]));
        assert!(is_write(vec![update("db:2")]));
        assert!(is_write(vec![update("db:1"), Op { kv: Some(Default::default()), ..Op::default() }]));
    }

    #[test]
    fn the_setup_of_acls_is_no_write_but_a_later_change_is() {
        let secret = acl::Secret::new("11111111-0000-4000-8000-000000000001");
        let accessor = "22222222-0000-4000-8000-000000000001";
        let mut state = State::default();

        for index in 1..=3 {
            let mut command = Command::Acl(duty::next_acl_task(&state, &secret, accessor, GoTime::default()).unwrap());
            command.prepare(&state).unwrap();
            let logged = codec::decode(&codec::encode(&command).unwrap()).unwrap().unwrap();

            assert!(!is_clients_write(&logged, &state, GoTime::default()), "step {index}");
            state.apply(Index(index), command);
            assert!(is_clients_write(&logged, &state, GoTime::default()), "step {index} again");
        }
    }

    #[test]
    fn only_what_agents_repeat_is_no_write() {
        let id = "00000000-0000-4000-8000-000000000001".into();
        let steps = [
            (Command::Register(RegisterRequest { id, node: "server".into(), ..Default::default() }), false),
            (register("server", Some("consul"), Some(SERF_HEALTH)), false),
            (register("server", Some("exporter"), None), false),
            (register("client", None, Some(SERF_HEALTH)), false),
            (register("server", Some("web"), None), true),
            (register("client", Some("web"), None), true),
            (register("client", Some("web"), Some("alive")), false),
            (deregister("client", "web"), true),
            (deregister("client", "web"), false),
            (deregister("client", ""), false),
            (register("external", None, None), true),
            (deregister("external", ""), true),
        ];
        let mut state = State::default();
        for (index, (command, is_write)) in (1..).zip(steps) {
            assert_eq!(is_clients_write(&command, &state, GoTime::default()), is_write, "step {index}");
            state.apply(Index(index), command);
        }
    }
}
