//! Disks that lose their data: they are replaced, damaged, or restored from an old image.
//!
//! Invariants: a majority always has the data. No server can notice an old image before it meets a leader, so one is put
//! back only while all other servers have everything that it forgets.

use rand::RngExt as _;
use replica::LogStore;

use super::{SECOND, World};
use crate::cluster::disk::Loss;
use crate::cluster::figures::Counter;
use crate::cluster::plan::Planted;

impl World {
    pub(super) fn lose_disks(&mut self, at: usize) {
        for server in &mut self.servers {
            let is_whole = |replica: &replica::Replica| replica.has_caught_up() && server.disk.loss().is_none();
            server.has_lost_data &= !server.replica.as_ref().is_some_and(is_whole);
        }
        if self.happens(self.plan.rates.old_disks) {
            self.roll_back(at);
        }
        // The leader has the most to forget.
        let at = self.leader().filter(|_| self.dice.random_bool(0.3)).unwrap_or(at);
        if self.happens(self.plan.rates.lost_disks) && self.may_lose(at) {
            let (loss, counter) = if self.dice.random_bool(0.5) {
                (Loss::Replaced, Counter::LostDisks)
            } else {
                (Loss::Damaged, Counter::DamagedDisks)
            };
            self.lose(at, if self.is_planted(Planted::VotesAfterLoss) { Loss::Replaced } else { loss }, counter);
        }
    }

    /// Whether the other servers have a majority, in every configuration that one of them may be using.
    fn may_lose(&self, at: usize) -> bool {
        let others = self.servers.iter().enumerate().filter(|(other, _)| *other != at);
        let lost = others.filter(|(_, server)| server.has_lost_data).count();
        let voters = if self.plan.rates.changes > 0.0 { self.voters_min() } else { self.servers.len() };
        2 * (lost + 1) < voters
    }

    /// The fewest voters that the changes of the configuration leave.
    pub(super) fn voters_min(&self) -> usize {
        if self.plan.rates.lost_disks > 0.0 { 3 } else { 2 }
    }

    fn roll_back(&mut self, at: usize) {
        let own = &self.servers[at].disk;
        let Some(image) = self.servers[at].image.clone() else {
            self.servers[at].image = Some(own.image());
            return;
        };
        let (last, hard_state) = (own.last_index(), own.recovered().hard_state);
        let have_all = self.servers.iter().all(|server| {
            !server.has_lost_data
                && server.disk.last_index() >= last
                && server.disk.term(last) == Ok(Some(hard_state.term))
        });
        if have_all {
            self.servers[at].image = None;
            self.lose(at, Loss::RolledBack(image), Counter::OldDisks);
        }
    }

    fn lose(&mut self, at: usize, loss: Loss, counter: Counter) {
        self.crash(at);
        let server = &mut self.servers[at];
        server.is_replaced |= matches!(loss, Loss::Replaced) && self.plan.planted != Planted::VotesAfterLoss;
        server.disk.lose(loss);
        (server.has_lost_data, server.image) = (true, None);
        // Its old messages are still on their way.
        if self.dice.random_bool(0.5) {
            server.down_until = self.now + SECOND / 100;
        }
        self.stale.forget(at);
        self.note(counter, [at as u64, 0]);
    }
}
