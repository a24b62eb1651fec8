//! Whether a load balancer should send requests to this agent.
//!
//! Invariants: the reasons are fixed texts, because callers need no token. A server answers without any I/O.

use std::time::Duration;

use cluster::LocalServer;
use gossip::serf::member::MemberStatus;
use server::TroubleKind;
use state::member::Refusal;

use super::own::is_cut_off;
use crate::Agent;

/// How long a client agent waits for its server. Load balancers seldom wait for longer.
const SERVER_WAIT: Duration = Duration::from_secs(2);
const NO_LEADER: &str = "there is no leader";

impl Agent {
    /// Fails with the reason if this agent cannot serve requests. With `is_stale`, only stale reads count.
    pub async fn readiness(&self, is_stale: bool) -> Result<(), &'static str> {
        let members = self.lan_view().unwrap_or_default();
        let own = members.iter().find(|member| member.name == self.settings().node_name);
        if own.is_some_and(|own| matches!(own.status, MemberStatus::Leaving | MemberStatus::Left)) {
            return Err("this agent is leaving");
        }
        match self.exclusion() {
            Some(Refusal::LeftOut(_)) => return Err("a recovery has left this server out"),
            Some(_) => return Err("this host was expelled"),
            None => {}
        }
        if let Some(server) = self.cluster().answering_server() {
            return server_readiness(server, is_stale);
        }
        // This comes first, because a load balancer may not wait as long as the agent waits for a silent server.
        if is_stale && self.cluster().answers_without_servers() {
            return Ok(());
        }

        match tokio::time::timeout(SERVER_WAIT, self.cluster().leader_address()).await {
            Ok(Ok(leader)) if leader.is_empty() && !is_stale => Err(NO_LEADER),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err("no server answers"),
        }
    }
}

fn server_readiness(server: &LocalServer, is_stale: bool) -> Result<(), &'static str> {
    let stops_writes = |kind| matches!(kind, TroubleKind::DiskHung | TroubleKind::DiskFailing | TroubleKind::DiskFull);
    let has_caught_up = server.has_caught_up();
    if has_caught_up && is_stale {
        Ok(())
    } else if server.troubles().iter().any(|trouble| stops_writes(trouble.kind)) {
        Err("this server cannot write to its disk")
    } else if !has_caught_up {
        Err("this server has not caught up")
    } else if server.leader().is_none() || is_cut_off(server) {
        Err(NO_LEADER)
    } else {
        Ok(())
    }
}
