//! Removes a service at the agent that registered it, for a caller at any other agent.
//!
//! The leader checks the caller's permission and keeps an order. Gossip tells the agent the order's ticket. The agent
//! fetches the order over RPC and removes the service. The call returns when the catalog has lost it.
//!
//! Invariants: gossip carries no token and no authority; only the leader can say what a ticket means. An order is taken
//! once, and ends with its call. So it never removes a service that is registered again later.
//!
//! Not here: the gossip event and the removal (`agent::registrations::deregistration`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use state::catalog::{CatalogServiceOwners, DeregisterRequest, NodeService, Permit, SERF_HEALTH};
use state::timeline::{Author, Cause, accessor_of};
use state::{Command, Level, Query, ReadSet, State, Topic};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::route::endpoint::Endpoint;
use crate::rpc::audit::{self, Object, either};
use crate::{Error, LocalServer, MethodSpec};

const ORDERS_MAX: usize = 256;
const AGENT_BYTES_MAX: usize = 256;
/// Gossip may lose an event, so the leader announces an order this many times.
const ANNOUNCEMENTS: u32 = 3;
const ANNOUNCEMENT_WAIT: Duration = Duration::from_secs(4);

/// What an agent is to remove.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Order {
    pub node: String,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    service_name: String,
    destination: String,
    /// The caller's token and agent, for the timeline.
    pub accessor: String,
    pub agent: String,
}

impl Order {
    /// Whether the caller's permission was checked for a service like this one. The catalog may lag behind the agent.
    #[must_use]
    pub fn covers(&self, service: &NodeService) -> bool {
        self.service_name == service.service && self.destination == service.proxy.destination_service_name
    }
}

/// Asks this server's agent to gossip a ticket.
pub struct Announcement {
    pub node: String,
    pub ticket: String,
    /// Gets the reason if the node's agent cannot take orders.
    pub sent: oneshot::Sender<Result<(), String>>,
}

/// The leader's open orders.
pub struct Orders {
    server: LocalServer,
    by_ticket: Mutex<BTreeMap<String, Order>>,
    announce: mpsc::Sender<Announcement>,
    announcements: tokio::sync::Mutex<mpsc::Receiver<Announcement>>,
}

impl Orders {
    pub(crate) fn new(server: LocalServer) -> Self {
        let (announce, announcements) = mpsc::channel(ORDERS_MAX);
        Orders { server, by_ticket: Mutex::default(), announce, announcements: announcements.into() }
    }
}

/// Withdraws its order when it is dropped.
struct Open<'a> {
    orders: &'a Orders,
    ticket: String,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.orders.by_ticket.lock().remove(&self.ticket);
    }
}

impl Orders {
    fn open(&self, order: Order) -> Result<Open<'_>, Error> {
        let (mut open, ticket) = (self.by_ticket.lock(), uuid::Uuid::new_v4().to_string());
        if open.len() >= ORDERS_MAX {
            return Err(Error::Busy);
        }
        open.insert(ticket.clone(), order);
        Ok(Open { orders: self, ticket })
    }

    async fn announce(&self, node: &str, ticket: &str) -> Result<(), Error> {
        let (sent, result) = oneshot::channel();
        let announcement = Announcement { node: node.to_owned(), ticket: ticket.to_owned(), sent };
        self.announce.try_send(announcement).map_err(|_| Error::Busy)?;
        result.await.map_err(|_| Error::Stopping)?.map_err(|reason| state::Error::failed(reason).into())
    }
}

impl Orders {
    /// Waits for the next ticket that has to be gossiped.
    pub async fn next_announcement(&self) -> Option<Announcement> {
        self.announcements.lock().await.recv().await
    }
}

/// Removes a service at its own agent.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeregisterAnywhere {
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// May be empty if only one node has the ID.
    pub node: String,
    /// The agent that has taken the request, for the timeline. `Agent` is a field of every call's envelope.
    pub asking_agent: String,
}

impl DeregisterAnywhere {
    /// The one service that is meant, and its node.
    fn find(&self, state: &State, may: &dyn Authorizer) -> Result<(String, Arc<NodeService>), state::Error> {
        let id = &self.service_id;
        let found = state.services_with_id(id, may);
        let mut found = found.filter(|(node, _)| self.node.is_empty() || node.node.eq_ignore_ascii_case(&self.node));
        match (found.next(), found.next()) {
            (Some((node, service)), None) => Ok((node.node.clone(), Arc::clone(service))),
            (None, _) => {
                let name = if self.node.is_empty() { String::new() } else { format!(" and the name {:?}", self.node) };
                Err(state::Error::not_found(format!("No node has a service with the ID {id:?}{name}")))
            }
            (Some(_), Some(_)) => {
                let owners = CatalogServiceOwners { service_id: id.clone() };
                let names = owners.run_for(state, &mut ReadSet::default(), may)?.answer;
                let among = if names.is_empty() { String::new() } else { format!(", among them {names:?}") };
                Err(state::Error::invalid(format!("Several nodes have a service with the ID {id:?}{among}. Name one")))
            }
        }
    }
}

impl Endpoint for DeregisterAnywhere {
    const SPEC: MethodSpec = MethodSpec::write("Catalog.AnywhereDeregister", Level::HISTORY)
        .only_in_curule("deregistration through any agent")
        .timed("curule.catalog.deregister_anywhere");
    type Part = Arc<Orders>;
    type Answer = bool;

    fn object(&self) -> Option<Object> {
        Some(Object::delete("service", format!("{}/{}", either(&self.node, "*"), self.service_id)))
    }

    async fn run(self, orders: &Arc<Orders>, may: &Arc<dyn Authorizer>) -> Result<bool, Error> {
        let server = &orders.server;
        let state = server.state();
        let (node, service) = self.find(&state, &**may)?;
        let service_id = service.id.clone();
        Permit { records: &*state, node: &node, may: &**may }
            .change_service(&service_id)
            .map_err(state::Error::from)?;
        audit::report(|| [Object::delete("service", format!("{node}/{service_id}"))]);
        let has_agent = state.check_on(&node, SERF_HEALTH).is_some();
        drop(state);
        server.require_level(Level::HISTORY).await?;
        if !has_agent {
            let author = Some(Author::of_removal(Cause::Deregistration, &self.asking_agent));
            let request = DeregisterRequest { node, service_id, author, ..DeregisterRequest::default() };
            return server.write(Command::Deregister(request), &**may).await.map(|_| true);
        }

        let (service_name, destination) = (service.service.clone(), service.proxy.destination_service_name.clone());
        let accessor = accessor_of(&**may).unwrap_or_default().to_owned();
        let agent = self.asking_agent[..self.asking_agent.floor_char_boundary(AGENT_BYTES_MAX)].to_owned();
        let open = orders.open(Order { node: node.clone(), service_id, service_name, destination, accessor, agent })?;
        let is_gone = |state: &State, seen: &mut ReadSet| {
            seen.note(Topic::Node(node.as_str().into()));
            state
                .service_on(&node, &service.id)
                .is_none_or(|now| now.create_index != service.create_index)
                .then_some(())
        };
        for _ in 0..ANNOUNCEMENTS {
            orders.announce(&node, &open.ticket).await?;
            if timeout(ANNOUNCEMENT_WAIT, server.until(is_gone)).await.is_ok() {
                return Ok(true);
            }
        }
        let is_taken = !orders.by_ticket.lock().contains_key(&open.ticket);
        Err(Error::other(if is_taken {
            "the service's agent has the request, but the service is still in the catalog; see that agent's log"
        } else {
            "the service's agent has not responded, so the service is still registered"
        }))
    }
}

/// Fetches an order. The ticket is all that an agent needs for that.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TakeOrder {
    pub ticket: String,
}

impl Endpoint for TakeOrder {
    const SPEC: MethodSpec =
        MethodSpec::write("Catalog.OrderedDeregister", Level::HISTORY).sent_to_older_servers().without_token();
    type Part = Arc<Orders>;
    type Answer = Option<Order>;

    async fn run(self, orders: &Arc<Orders>, _may: &Arc<dyn Authorizer>) -> Result<Option<Order>, Error> {
        Ok(orders.by_ticket.lock().remove(&self.ticket))
    }
}
