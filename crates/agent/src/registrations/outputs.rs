//! Gets the current outputs of failing checks into the catalog. Otherwise they wait for `check_update_interval`.
//!
//! Invariants: gossip carries only the wish and its receipt. Each agent writes its outputs as usual, so ACLs still apply.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::features::unsynced::Message;
use go::Case as _;
use state::Level;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::Agent;
use crate::pool::DirectPacket;
use crate::registrations::owner;
use crate::registrations::unsynced::has_level;

/// How many agents one request asks.
pub(crate) const ASKED_MAX: usize = 256;
const PATIENCE: Duration = Duration::from_secs(1);

impl Agent {
    /// Asks the agents of these nodes, whose names are in lower case. Returns whether all have written their outputs.
    pub async fn refresh_outputs(&self, mut nodes: BTreeSet<String>) -> bool {
        let own_name = &self.settings().node_name;
        let includes_own = nodes.remove(&own_name.lower_case());

        let members = self.lan_view().unwrap_or_default();
        let able = members.iter().filter(|member| has_level(member, Level::MEMBERS));
        let asked = able.filter(|member| nodes.contains(&member.name.lower_case())).take(ASKED_MAX);

        let mut awaited = BTreeSet::new();
        let mut packets = Vec::new();
        for member in asked {
            let number = rand::random();
            awaited.insert(number);
            packets
                .push(DirectPacket::new(member.name.clone(), Message::WriteOutputs(own_name.clone(), number).encode()));
        }

        let asks_all = awaited.len() == nodes.len();
        let mut receipts = self.shared.output_receipts.subscribe();
        self.send_insistently(packets).await;

        let written = async {
            let has_own = !includes_own || self.write_outputs().await;
            while !awaited.is_empty() {
                match receipts.recv().await {
                    Ok(number) => drop(awaited.remove(&number)),
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return false,
                }
            }
            has_own
        };
        timeout(PATIENCE, written).await.unwrap_or(false) && asks_all
    }

    /// Returns `false` if the servers do not take this agent's writes.
    async fn write_outputs(&self) -> bool {
        let (answer, written) = oneshot::channel();
        // If the agent stops, the answer is dropped.
        let _ = self.shared.inbox.send(owner::Message::WriteOutputs(answer)).await;
        written.await.is_ok() && self.shared.sync_lag.borrow().is_zero()
    }
}

/// Serves the request of another agent.
pub(crate) async fn write_for(agent: Agent, asker: String, number: u64) {
    if agent.write_outputs().await {
        agent.send_insistently(vec![DirectPacket::new(asker, Message::WroteOutputs(number).encode())]).await;
    }
}
