//! The agents' part in removing a service through another agent: the leader gossips a ticket, and the owner acts on it.
//!
//! Not here: the orders and their permissions (`cluster::features::deregistration`).

use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, Need};
use cluster::features::deregistration::{Announcement, Orders, TakeOrder};
use gossip::serf::member::MemberStatus;
use local::change::{Change, RemovalOrder};
use server::{ReadMode, ReadOptions};
use state::Level;
use state::catalog::CatalogServiceOwners;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::Agent;
use crate::pool::server_versions::tagged_level;

/// The name of the gossip event. Its payload is the ticket, a space and the node. Consul's agents ignore it.
pub(crate) const EVENT: &str = "curule:deregister";
/// Each ticket costs a call to the leader, and any member can send one.
static TICKETS_AT_ONCE: Semaphore = Semaphore::const_new(64);
/// A request for an unknown service waits this long for the names of other nodes.
const OWNERS_WAIT: Duration = Duration::from_secs(1);

/// The caller behind an order. The leader has checked its permission.
struct Ordered {
    accessor: String,
}

impl Authorizer for Ordered {
    fn allows(&self, _need: Need<'_>) -> bool {
        true
    }

    fn accessor(&self) -> Option<&str> {
        Some(&self.accessor)
    }
}

impl Agent {
    /// The first few other nodes that have a service with this ID. Empty if the servers cannot tell in time.
    pub async fn other_owners(&self, id: &str, may: &Arc<dyn Authorizer>) -> Vec<String> {
        let query = CatalogServiceOwners { service_id: id.to_owned() };
        let options = ReadOptions { mode: ReadMode::Stale, ..ReadOptions::default() };
        if self.cluster().known_servers() == 0 {
            return Vec::new();
        }
        let Ok(Ok(found)) = timeout(OWNERS_WAIT, self.cluster().read(&query, &options, may)).await else {
            return Vec::new();
        };
        found.answer.into_iter().filter(|node| !node.eq_ignore_ascii_case(&self.settings().node_name)).collect()
    }

    /// Gossips the tickets of this server's orders.
    pub(crate) async fn announce_orders(&self, orders: &Orders) {
        while let Some(Announcement { node, ticket, sent }) = orders.next_announcement().await {
            // The caller may have given up.
            let _ = sent.send(self.announce(&node, &ticket).await);
        }
    }

    async fn announce(&self, node: &str, ticket: &str) -> Result<(), String> {
        let members = self.lan_view().unwrap_or_default();
        let member = members.iter().find(|member| member.name.eq_ignore_ascii_case(node));
        let Some(member) = member.filter(|member| member.status == MemberStatus::Alive) else {
            return Err("the service's agent is not alive. If it is gone for good, use `force-leave`".to_owned());
        };
        if tagged_level(member) < Level::HISTORY {
            return Err("the service's agent runs Consul or an older Curule; deregister the service there".to_owned());
        }
        self.gossip_event(EVENT.to_owned(), format!("{ticket} {}", member.name).into()).await
    }

    /// Handles the gossip event.
    pub(crate) fn take_ticket(&self, payload: &[u8]) {
        let parts = str::from_utf8(payload).ok().and_then(|text| text.split_once(' '));
        let Some((ticket, _)) = parts.filter(|(_, node)| *node == self.settings().node_name) else { return };
        let Ok(turn) = TICKETS_AT_ONCE.try_acquire() else { return };
        let (agent, request) = (self.clone(), TakeOrder { ticket: ticket.to_owned() });
        tokio::spawn(async move {
            if let Err(error) = agent.carry_out(&request).await {
                tracing::error!(target: "agent", %error, "failed to deregister a service for another agent");
            }
            drop(turn);
        });
    }

    async fn carry_out(&self, request: &TakeOrder) -> Result<(), cluster::Error> {
        let order = self.cluster().run(request, &(Arc::new(AllowAll) as Arc<dyn Authorizer>)).await?;
        let Some(order) = order.filter(|order| order.node.eq_ignore_ascii_case(&self.settings().node_name)) else {
            return Ok(());
        };
        let id = &order.service_id;
        match self.local().service(id) {
            Some(own) if order.covers(&own.service) => {
                let removal = RemovalOrder { service: Arc::clone(&own.written), agent: order.agent.clone() };
                let caller: Arc<dyn Authorizer> = Arc::new(Ordered { accessor: order.accessor.clone() });
                self.change(Change::DeregisterService { id: id.clone(), order: Some(removal) }, &caller).await?;
                tracing::info!(target: "agent", service = %id, "deregistered a service for another agent");
            }
            Some(_) => return Err(cluster::Error::other(format!("the service {id:?} has been replaced"))),
            // Only the catalog has it, and anti-entropy removes it there.
            None => self.compare_soon(),
        }
        Ok(())
    }
}
