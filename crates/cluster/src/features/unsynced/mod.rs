//! Takes failing instances out of discovery while their agent gossips, but cannot bring the catalog up to date.
//!
//! Such an agent sends the servers a notice on the gossip port. The leader asks it about its instances (`inquiry.rs`),
//! and adds a check to each one that is worse than the catalog says. It keeps asking until no such check is left.
//!
//! Invariants: an answer changes only these added checks, and only on the node that was asked. It counts only with the
//! random number of its question, which went to that node's address.
//!
//! Not here: the packets and timers (`agent`).

mod inquiry;
mod message;
#[cfg(test)]
mod tests;

use acl::{AllowAll, Authorizer, Need, Resource};
use doctor::facts::UnsyncedAgents;
use parking_lot::Mutex;
use state::Command;
use state::txn::{Op, TxnRequest};
use tokio::time::Instant;

use self::inquiry::Inquiry;
pub use self::message::{Answer, Message, OwnInstances, Question};
use crate::LocalServer;
use crate::features::member::left_out;

/// How many agents `doctor` names.
const NAMES_MAX: usize = 10;

/// The leader's questions to such agents.
pub struct Unsynced {
    server: LocalServer,
    inquiry: Mutex<Inquiry>,
}

impl Unsynced {
    pub(crate) fn new(server: LocalServer) -> Self {
        Unsynced { server, inquiry: Mutex::default() }
    }

    /// The questions to send to this member of the gossip pool.
    #[must_use]
    pub fn question_agent(&self, node: &str, node_id: &str) -> Vec<Question> {
        self.inquiry.lock().ask(node, node_id, &self.server.state(), Instant::now(), rand::random)
    }

    /// Whether this member has not answered its last questions.
    #[must_use]
    pub fn is_silent(&self, node: &str) -> bool {
        self.inquiry.lock().is_silent(node)
    }

    /// Returns the write that follows from an answer. It may be dropped or fail, because the agent is asked again.
    pub fn take_answer(&self, answer: &Answer) -> Option<impl Future<Output = ()> + use<>> {
        let ops = self.inquiry.lock().take(answer, Instant::now());
        (!ops.is_empty()).then(|| write_added_checks(self.server.clone(), ops))
    }

    pub(crate) fn unsynced_agents(&self, may: &dyn Authorizer) -> UnsyncedAgents {
        // Servers that are left out have a finding of their own, and expelled hosts have no node.
        let state = self.server.state();
        let left_out = left_out(&self.server, &state);
        let is_member =
            |node: &&str| state.node_by_name(node).is_some() && !left_out.iter().any(|server| server.is_called(node));

        let inquiry = self.inquiry.lock();
        let all: Vec<_> = inquiry.lagging(Instant::now()).filter(is_member).collect();

        let visible = all.iter().filter(|node| may.allows(Need::read(Resource::Node(node))));
        UnsyncedAgents { count: all.len(), names: visible.take(NAMES_MAX).map(|node| (*node).to_owned()).collect() }
    }
}

async fn write_added_checks(server: LocalServer, ops: Vec<Op>) {
    let node = ops.iter().find_map(|op| op.check.as_ref()).map(|op| op.check.node.clone());
    let instances = ops.len();
    let request = TxnRequest { datacenter: server.config().datacenter.clone(), ops, ..TxnRequest::default() };

    match server.write(Command::Txn(request), &AllowAll).await {
        Ok(_) => tracing::info!(target: "agent.server", node, instances, "applied a health report from gossip"),
        Err(error) => tracing::debug!(target: "agent.server", node, %error, "cannot apply a health report"),
    }
}
