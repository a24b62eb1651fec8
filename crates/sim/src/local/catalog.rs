//! The servers: the production state, with its permissions.

use std::collections::VecDeque;

use acl::{AllowAll, Authorizer, Need, Resource};
use local::sync::{Call, Listing, Outcome, Token};
use state::catalog::{CatalogNodeServiceList, DeregisterRequest, NodeQuery, RegisterRequest};
use state::health::HealthNodeChecks;
use state::{Command, Index, Limits, ReadSet, State};

pub(super) const NODE: &str = "n1";
/// How many writes a follower may lag behind.
const LAG_MAX: usize = 4;

/// The agent's token may write its node. Any other may write the services whose names it lists.
struct Rules<'a> {
    token: &'a Token,
    agent_reads_services: bool,
}

impl Authorizer for Rules<'_> {
    fn allows(&self, need: Need<'_>) -> bool {
        match (self.token, need.resource) {
            (Token::Agent, Resource::Node(_)) | (Token::Fallback(_), Resource::Node(_) | Resource::Service(_)) => true,
            (Token::Agent, Resource::Service(_)) => self.agent_reads_services && need == Need::read(need.resource),
            (Token::Given(names), Resource::Service(name)) => names.split(' ').any(|own| own == name),
            _ => false,
        }
    }

    fn accessor(&self) -> Option<&str> {
        None
    }
}

pub(super) struct Catalog {
    /// The latest state first.
    states: VecDeque<State>,
    agent_reads_services: bool,
}

impl Catalog {
    pub(super) fn new(agent_reads_services: bool) -> Self {
        Catalog { states: VecDeque::from([State::new(Limits::default())]), agent_reads_services }
    }

    pub(super) fn execute(&mut self, call: &Call) -> Outcome {
        match (self.write(call.command.clone(), &call.token), &call.second_token) {
            (Outcome::Denied, Some(token)) => self.write(call.command.clone(), token),
            (outcome, _) => outcome,
        }
    }

    fn write(&mut self, mut command: Command, token: &Token) -> Outcome {
        let (state, may) = (&self.states[0], Rules { token, agent_reads_services: self.agent_reads_services });
        match command.authorize(state, &may).and_then(|()| command.prepare(state)).map_err(::cluster::Error::from) {
            Err(error) if error.lacks_permission() => return Outcome::Denied,
            Err(error) if error.is_unknown_record() => return Outcome::UnknownRecord,
            Err(_) => return Outcome::Rejected,
            Ok(()) => {}
        }
        if matches!(&command, Command::Txn(txn) if !txn.refusals(state, &may).is_empty()) {
            return Outcome::Conflict;
        }
        match self.apply(command) {
            state::Outcome::Failed(_) => Outcome::Rejected,
            state::Outcome::Txn(response) if response.errors.is_some() => Outcome::Conflict,
            _ => Outcome::Done,
        }
    }

    fn apply(&mut self, command: Command) -> state::Outcome {
        let mut state = self.states[0].clone();
        let outcome = state.apply(Index(state.applied().0 + 1), command).outcome;
        self.states.push_front(state);
        self.states.truncate(LAG_MAX + 1);
        outcome
    }

    /// Lets the followers catch up.
    pub(super) fn catch_up(&mut self) {
        self.states.truncate(1);
    }

    /// Another client removes a service, or the node if the ID is empty.
    pub(super) fn remove(&mut self, service_id: String) {
        self.apply(Command::Deregister(DeregisterRequest {
            node: NODE.into(),
            service_id,
            ..DeregisterRequest::default()
        }));
    }

    /// Another client changes the tags of a service.
    pub(super) fn retag(&mut self, service_id: &str, tag: String) {
        let Some(mut service) = self.states[0].service_on(NODE, service_id).cloned() else { return };
        std::sync::Arc::make_mut(&mut service).tags = vec![tag];
        let (node, service) = (NODE.into(), Some(service));
        self.apply(Command::Register(RegisterRequest {
            node,
            service,
            skip_node_update: true,
            ..RegisterRequest::default()
        }));
    }

    /// What the agent's token sees, on a server that lacks the last `lag` writes.
    pub(super) fn listing_for_agent(&self, lag: usize) -> Listing {
        let state = &self.states[lag.min(self.states.len() - 1)];
        listing(state, &Rules { token: &Token::Agent, agent_reads_services: self.agent_reads_services })
    }

    pub(super) fn listing(&self) -> Listing {
        listing(&self.states[0], &AllowAll)
    }
}

fn listing(state: &State, may: &dyn Authorizer) -> Listing {
    let (node, seen) = (NodeQuery { node: NODE.into(), ..NodeQuery::default() }, &mut ReadSet::default());
    let services = state::execute(&CatalogNodeServiceList(node.clone()), state, seen, may);
    let checks = state::execute(&HealthNodeChecks(node), state, seen, may);
    let (services, checks) = (services.expect("the query names a node").answer, checks.expect("so does this").answer);
    Listing { node: services.node, services: services.services, checks }
}
