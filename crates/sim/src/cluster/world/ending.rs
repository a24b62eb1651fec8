//! The end of a run: after the last fault, the cluster must recover completely.

use super::{QUIET, SECOND, TTL_NS, Ticket, World};
use crate::cluster::disk::DiskFault;
use crate::cluster::invariants::kept_keys::KeptKeys;
use crate::cluster::invariants::linearizable::Action;
use crate::cluster::invariants::{equal_states, levels, recovery};
use crate::cluster::plan::Planted;

impl World {
    /// Ends all faults, and checks that all servers return, one leads, their states are equal, sessions expire, and
    /// every key has its correct value.
    pub(super) fn check_recovery(&mut self) {
        self.quiet = true;
        self.blocked.clear();
        self.finish_upgrade();
        for server in &mut self.servers {
            server.down_until = 0;
            server.paused_until = 0;
            server.append_ns = 0;
            server.disk.trouble(DiskFault::None);
        }
        if !self.is_planted(Planted::Nothing) {
            // The bug may have shown already, so check at once.
            self.forget_pending();
            let verdict = self.linearizable.settled(&mut self.figures);
            self.judge(verdict);
        }
        self.pass(QUIET);
        self.forget_pending();
        self.clients_rest = true;
        // A session ends after twice its TTL by the leader's clock, which may be slow.
        self.pass(TTL_NS * 5 / 2);
        if !self.breaches.is_empty() {
            return;
        }
        let leader = self.leader();
        let replica = leader.and_then(|leader| self.servers[leader].replica.as_ref());
        let configuration = replica.map(|replica| replica.configuration().clone()).unwrap_or_default();
        // Removed servers no longer receive the log.
        let members = self.servers.iter().enumerate().filter(|(_, server)| configuration.peer(&server.id).is_some());
        let members: Vec<_> = members.map(|(at, server)| (at, server.published.clone())).collect();
        self.judge(recovery::settled(leader, &self.chronicle.state, &members));
        self.judge(levels::settled(&self.chronicle.state));
        for (at, state) in members {
            let index = self.servers[at].looked;
            self.judge(equal_states::look(&self.chronicle, at, index, &state));
        }
        if !self.is_planted(Planted::WildClocks) {
            self.judge(self.sessions.settled(&self.chronicle.state));
            self.judge(KeptKeys::settled(&self.chronicle.state, TTL_NS));
        }
        let Some(leader) = leader else { return };
        let keys: Vec<String> = self.linearizable.keys().cloned().collect();
        for key in keys {
            let (value, _) = super::clients::look_up(&self.servers[leader].published, &key);
            self.operation(&key, self.now, Some(self.now + 1), Action::Read(value));
        }
        let verdict = self.linearizable.settled(&mut self.figures);
        self.judge(verdict);
    }

    /// Clients stop waiting for their pending requests.
    fn forget_pending(&mut self) {
        for client in 0..self.clients.len() {
            if let Some(number) = self.clients[client].pending.as_ref().map(|pending| pending.number) {
                self.lost(Ticket { client, number });
            }
        }
    }

    pub(super) fn pass(&mut self, span: u64) {
        let end = self.now + span.max(SECOND);
        while self.now < end && self.breaches.is_empty() {
            self.step();
        }
    }
}
