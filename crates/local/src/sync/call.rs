//! The writes to the catalog, and their outcomes.

use std::fmt;
use std::sync::Arc;

use state::Folded;
use state::catalog::{DeregisterRequest, Node, NodeService, RegisterRequest};
use state::health::HealthCheck;
use state::timeline::{Author, Cause};
use state::txn::{CheckOp, Op, ServiceOp, TxnRequest, Verb};
use state::{Command, Index};

use crate::Source;
use crate::store::files::StoredRemoval;

/// A record of this agent in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    Node,
    Service(Folded),
    Check(Folded),
}

impl Item {
    pub(crate) fn service(id: &str) -> Self {
        Item::Service(Folded::from(id))
    }

    pub(crate) fn check(id: &str) -> Self {
        Item::Check(Folded::from(id))
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Node => f.write_str("node"),
            Item::Service(id) => write!(f, "service {id}"),
            Item::Check(id) => write!(f, "check {id}"),
        }
    }
}

/// The token of a write.
#[derive(Clone, PartialEq, Eq)]
pub enum Token {
    /// The agent's own.
    Agent,
    /// The one of a registration.
    Given(String),
    /// For a registration without a token.
    Fallback(Source),
}

impl Token {
    pub(super) fn of(token: &str, source: Source) -> Self {
        if token.is_empty() { Token::Fallback(source) } else { Token::Given(token.to_owned()) }
    }
}

/// Leaves out the secret.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Token::Agent => f.write_str("Agent"),
            Token::Given(_) => f.write_str("Given"),
            Token::Fallback(source) => write!(f, "Fallback({source:?})"),
        }
    }
}

/// One write to the catalog.
#[derive(Debug, Clone)]
pub struct Call {
    /// Names the call in its outcome.
    pub number: u64,
    /// It is higher than that of any call that has failed without a response.
    pub epoch: u64,
    pub action: Action,
    pub command: Command,
    /// The second token is tried if the first one is denied.
    pub token: Token,
    pub second_token: Option<Token>,
}

/// What a call does, for logs and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Node,
    /// A service with all of its checks.
    Service(String),
    Check(String),
    RemoveService(String),
    RemoveCheck(String),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Node => f.write_str("node"),
            Action::Service(id) => write!(f, "service {id}"),
            Action::Check(id) => write!(f, "check {id}"),
            Action::RemoveService(id) => write!(f, "removal of service {id}"),
            Action::RemoveCheck(id) => write!(f, "removal of check {id}"),
        }
    }
}

/// How a call has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// A transaction has failed: the service has changed since it was compared, or the token may not write it.
    Conflict,
    /// The token is unknown, or lacks a permission.
    Denied,
    /// The catalog does not have the record that was to be removed, or the service of the check.
    UnknownRecord,
    /// The servers have refused it for another reason.
    Rejected,
    /// A rate limit was exceeded.
    Busy,
    /// It has not reached a leader.
    Unreachable,
    /// It may have been executed, or may still be.
    NoResponse,
}

impl Outcome {
    /// Whether the same call may succeed soon.
    pub(super) fn is_transient(self) -> bool {
        matches!(self, Outcome::Busy | Outcome::Unreachable | Outcome::NoResponse)
    }
}

impl Call {
    fn new(action: Action, command: Command, token: Token, second_token: Option<Token>) -> Self {
        let second_token = second_token.filter(|second| *second != token);
        Call { number: 0, epoch: 0, action, command, token, second_token }
    }

    pub(super) fn node(node: &Node) -> Self {
        let request = RegisterRequest { skip_node_update: false, ..on_node(node) };
        Call::new(Action::Node, Command::Register(request), Token::Agent, None)
    }

    /// With `if_index`, it succeeds only if the catalog still has the service with that index (zero: does not have it).
    pub(super) fn service(
        node: &Node,
        service: &Arc<NodeService>,
        checks: Vec<HealthCheck>,
        if_index: Option<Index>,
        cause: Option<Cause>,
        token: Token,
    ) -> Self {
        let author = cause.map(|_| Box::new(Author { cause, ..Author::default() }));
        let command = match if_index {
            None => Command::Register(RegisterRequest {
                service: Some(Arc::clone(service)),
                checks,
                author,
                ..on_node(node)
            }),
            Some(modify_index) => {
                let service = NodeService { modify_index, ..NodeService::clone(service) };
                let service = ServiceOp { verb: Verb::Cas, node: node.node.clone(), service };
                let checks = checks.into_iter().map(|check| CheckOp { verb: Verb::Set, check });
                let checks = checks.map(|check| Op { check: Some(check), ..Op::default() });
                let ops = [Op { service: Some(service), ..Op::default() }].into_iter().chain(checks).collect();
                Command::Txn(TxnRequest { datacenter: node.datacenter.clone(), ops, author, ..TxnRequest::default() })
            }
        };
        Call::new(Action::Service(service.id.clone()), command, token, None)
    }

    /// A check never carries its service along: the service would be written with the check's token.
    pub(super) fn check(node: &Node, check: &HealthCheck, token: Token, token_of_service: Option<Token>) -> Self {
        let request = RegisterRequest { checks: vec![check.clone()], ..on_node(node) };
        Call::new(Action::Check(check.check_id.clone()), Command::Register(request), token, token_of_service)
    }

    /// The agent's token comes first, because that of the registration has often been deleted already.
    pub(super) fn removal(node: &Node, item: &Item, id: &str, stored: Option<&StoredRemoval>) -> Self {
        let token_of_record = stored.map(|removal| Token::of(&removal.token, removal.source()));
        let agent = stored.map(|removal| &removal.agent).filter(|agent| !agent.is_empty());
        let mut author = Author::of_removal(Cause::AntiEntropy, agent.unwrap_or(&node.node));
        if let Some(stored) = stored {
            author.cause = stored.cause;
            author.accessor.clone_from(&stored.accessor);
        }

        let request = DeregisterRequest {
            datacenter: node.datacenter.clone(),
            node: node.node.clone(),
            author: matches!(item, Item::Service(_)).then_some(author),
            ..DeregisterRequest::default()
        };
        let (action, request) = match item {
            Item::Check(_) => {
                (Action::RemoveCheck(id.to_owned()), DeregisterRequest { check_id: id.to_owned(), ..request })
            }
            _ => (Action::RemoveService(id.to_owned()), DeregisterRequest { service_id: id.to_owned(), ..request }),
        };
        Call::new(action, Command::Deregister(request), Token::Agent, token_of_record)
    }
}

/// A registration that leaves the node as it is, if the catalog has it.
fn on_node(node: &Node) -> RegisterRequest {
    RegisterRequest {
        datacenter: node.datacenter.clone(),
        id: node.id.clone(),
        node: node.node.clone(),
        address: node.address.clone(),
        tagged_addresses: node.tagged_addresses.clone(),
        node_meta: node.meta.clone(),
        locality: node.locality.clone(),
        skip_node_update: true,
        ..RegisterRequest::default()
    }
}
