//! The leader's tasks in a running server: their input, their log output, and the transfer of leadership.
//!
//! Not here: what the tasks decide (`replica::leader`).

use replica::leader::{Admission, Member, Notice, Report};
use replica::{Moment, Replica, Turn, founding::BootstrapRequest, number_of};
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use crate::replica_thread::failed;
use crate::transport::{Introduction, ask_by_id};
use crate::{Error, Request, Server, now, wall_clock};

/// The maximum number of turns that a single server runs before serving requests. Each turn applies its own proposals.
const FIRST_TURNS_MAX: usize = 64;

/// One server of raft's configuration (`structs.RaftServer`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftServer {
    #[serde(rename = "ID")]
    pub id: String,
    /// The node name; empty if unknown.
    pub node: String,
    pub address: String,
    pub leader: bool,
    pub protocol_version: String,
    pub voter: bool,
    pub last_index: u64,
}

/// Creates the first tokens, nodes and config entries of a single server before it answers requests.
pub(crate) fn settle(replica: &mut Replica) -> Result<(), replica::Error> {
    replica.set_wall_clock(wall_clock(), now());
    for _ in 0..FIRST_TURNS_MAX {
        let at: Moment = now();
        if !replica.is_alone() || replica.has_settled(at) {
            break;
        }
        let Turn { notices, .. } = replica.turn(at)?;
        log(&notices);
    }
    Ok(())
}

/// Logs the messages of the leader's tasks.
pub(crate) fn log(notices: &[Notice]) {
    for Notice { is_error, text } in notices {
        if *is_error {
            tracing::error!(target: "agent.server", "{text}");
        } else {
            tracing::info!(target: "agent.server", "{text}");
        }
    }
}

impl Server {
    /// Passes the members known to gossip to the leader's tasks. Followers get them, too: they may lead next.
    pub fn set_members(&self, members: Vec<Member>) -> Result<(), Error> {
        self.inbox.send(Request::Members(members))
    }

    /// Notifies the receiver of failed members that the leader wants to force-leave.
    #[must_use]
    pub fn force_leaves(&self) -> watch::Receiver<Vec<String>> {
        self.shared.force_leaves.subscribe()
    }

    /// Reports the health of the servers. Only available on the leader.
    pub async fn servers_report(&self) -> Result<Report, Error> {
        if self.is_out() {
            return Err(Error::NoLeader);
        }
        let (answer, told) = oneshot::channel();
        self.inbox.send(Request::Report { answer })?;
        let mut report = self.await_answer(told).await?.ok_or(Error::NoLeader)?;
        for server in &mut report.servers {
            server.curule.state_digest = self.shared.digests.comparison(&server.id);
        }
        Ok(report)
    }

    /// Raft's configuration as the leader sees it, with how much of the log each server has.
    pub async fn servers(&self) -> Result<Vec<RaftServer>, Error> {
        let report = self.servers_report().await?;
        let mut peers = self.raft_configuration();
        for peer in &mut peers {
            if let Some(known) = report.servers.iter().find(|known| known.id.eq_ignore_ascii_case(&peer.id)) {
                peer.node.clone_from(&known.name);
                peer.last_index = known.last_index;
            }
        }
        Ok(peers)
    }

    /// Whether the server with this node ID and RPC address may join the cluster.
    pub async fn admission(&self, id: &str, address: &str) -> Admission {
        let is_dismissed = self.shared.position.borrow().configuration.dismissed.contains(&number_of(id));
        let introduction = || async { Introduction::ask(address, &self.shared.config.dialer).await.ok() };
        if is_dismissed && introduction().await.is_none_or(|it| it.has_served) {
            return Admission::Refused("it was removed with remove-peer. To add it again, restart it".to_owned());
        }

        let own = self.shared.position.borrow().configuration.cluster;
        match ask_by_id(&self.shared.config, id, address, BootstrapRequest::BootstrapStatus).await {
            Ok(_) if introduction().await.is_some_and(|it| it.is_copy) => {
                Admission::Refused("it runs on a copy of another server's data directory".to_owned())
            }
            Ok(other) if other.is_member && other.cluster == own => Admission::Returning,
            Ok(other) if other.cluster == 0 && self.shared.position.borrow().identity.is_outnumbered => {
                Admission::Refused("a larger history of this cluster is serving; see `curule doctor`".to_owned())
            }
            Ok(other) if other.cluster == 0 || other.cluster == own => Admission::New,
            Ok(other) if other.is_member => {
                Admission::Refused("it belongs to another cluster, or has another history".to_owned())
            }
            Ok(other) => {
                self.release_if_abandoned(address, other.promise()).await;
                Admission::Refused("it is promised to another cluster".to_owned())
            }
            Err(error) => Admission::Refused(format!("failed to query it: {error}")),
        }
    }

    /// Transfers leadership to the voter with this node id, or to the most up-to-date one. Returns once another server
    /// is the leader or the transfer has failed.
    pub async fn transfer_leadership(&self, id: Option<&str>) -> Result<(), Error> {
        let mut position = self.position();
        self.hand_over(id).await?;
        // Raft gives up after one election timeout; the other server may have won its election by then.
        let patience = 2 * self.shared.config.election_timeout();
        let fault = |text: String| failed(replica::Error::NoChange(text));
        let moved = position.wait_for(|position| !position.leads_raft() && position.leader.is_some());
        let leader = match tokio::time::timeout(patience, moved).await {
            Ok(Ok(position)) => position.leader.as_ref().map(|peer| peer.id.clone()).unwrap_or_default(),
            Ok(Err(_)) => return Err(Error::NoLeader),
            Err(_) => return Err(fault("leadership transfer timeout".to_owned())),
        };
        match id {
            Some(id) if !leader.eq_ignore_ascii_case(id) => {
                Err(fault(format!("server {leader} leads instead of {id}")))
            }
            _ => Ok(()),
        }
    }
}
