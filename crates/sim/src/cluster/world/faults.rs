//! Faults, and the actions of operators, at random times.

use rand::RngExt as _;
use replica::{Change, ProposalId, codec, restore};
use wire::archive;

use super::{MILLISECOND, SECOND, Trap, Waiting, World, Writing, peer};
use crate::cluster::disk::DiskFault;
use crate::cluster::figures::Counter;
use crate::cluster::plan::Planted;

impl World {
    pub(super) fn happens(&mut self, per_second: f64) -> bool {
        self.dice.random_bool((per_second / 1000.0).min(1.0))
    }

    pub(super) fn make_trouble(&mut self) {
        let (rates, now) = (self.plan.rates, self.now);
        let at = self.dice.random_range(0..self.servers.len());
        if self.happens(rates.crashes) {
            self.crash(at);
        }
        if self.happens(rates.torn_appends) {
            self.figures.count(Counter::TornAppends);
            let trouble = if self.dice.random_bool(0.5) { DiskFault::Torn } else { DiskFault::Untold };
            self.servers[at].disk.trouble(trouble);
        }
        if self.happens(rates.power_cuts) {
            self.figures.count(Counter::PowerCuts);
            for at in 0..self.servers.len() {
                self.crash(at);
            }
        }
        if self.blocked.is_empty() && self.happens(rates.partitions) {
            self.part();
        }
        if self.blocked.is_empty() && self.happens(rates.lease_traps) {
            self.set_trap();
        }
        if let Some(Trap { leader, between, .. }) = self.trap.take_if(|trap| trap.closes_at <= now) {
            self.figures.count(Counter::LeaseTraps);
            self.crash(between);
            self.servers[between].down_until = now + 20 * MILLISECOND;
            self.blocked.extend([(leader, between), (between, leader)]);
            self.heals_at = now + SECOND;
        }
        // In half of the runs, a firewall makes the partitions. Servers then take a leader that runs for gone.
        if !self.plan.seed.is_multiple_of(2) && now.is_multiple_of(100 * MILLISECOND) {
            for (from, to) in self.blocked.clone() {
                self.refuse_connection(from, to);
            }
        }
        if !self.blocked.is_empty() && now >= self.heals_at {
            self.blocked.clear();
            self.trap = None;
        }
        if self.happens(rates.pauses) {
            self.figures.count(Counter::Pauses);
            let span = self.dice.random_range(50..3000) * MILLISECOND;
            // Prefer the leader: after a pause, it may wrongly believe that it still leads.
            let at = self.leader().filter(|_| self.dice.random_bool(0.7)).unwrap_or(at);
            let sleeps = self.is_planted(Planted::ClockSleeps) && self.is_up(at);
            let server = &mut self.servers[at];
            server.paused_until = now + span;
            if sleeps {
                server.leapt -= span as f64 * server.rate;
            }
        }
        self.trouble_disks(at);
        self.lose_disks(at);
        if self.happens(rates.snapshots) {
            self.snapshot(at);
        }
        if self.happens(rates.hand_overs) {
            self.hand_over();
        }
        if self.happens(rates.changes) {
            self.change_configuration();
        }
        if self.happens(rates.version_changes) {
            self.change_version(at);
        }
        if self.happens(rates.restores) {
            self.restore();
        }
    }

    fn trouble_disks(&mut self, at: usize) {
        let (rates, now) = (self.plan.rates, self.now);
        let span = self.dice.random_range(100..4000) * MILLISECOND;
        if self.happens(rates.slow_disks) {
            self.figures.count(Counter::SlowDisks);
            self.servers[at].append_ns = self.dice.random_range(1..800) * MILLISECOND;
            self.servers[at].slow_until = now + span;
        }
        if self.happens(rates.stalled_disks) {
            self.figures.count(Counter::StalledDisks);
            self.servers[at].append_ns = self.dice.random_range(2..6) * SECOND;
            self.servers[at].slow_until = now + span;
        }
        if self.happens(rates.full_disks) {
            self.figures.count(Counter::FullDisks);
            self.servers[at].disk.trouble(DiskFault::Full);
            self.servers[at].full_until = now + span;
        }
        if self.happens(rates.failing_disks) {
            self.figures.count(Counter::FailingDisks);
            let trouble = if self.dice.random_bool(0.5) { DiskFault::Failing } else { DiskFault::FailsAfterWriting };
            self.servers[at].disk.trouble(trouble);
            self.servers[at].full_until = now + span;
        }
        for server in &mut self.servers {
            if server.append_ns > 0 && server.slow_until <= now {
                server.append_ns = 0;
            }
            if server.full_until > 0 && server.full_until <= now {
                server.full_until = 0;
                server.disk.trouble(DiskFault::None);
            }
        }
    }

    /// Cuts the servers into two sides, or one of them off in one direction, or a single link.
    fn part(&mut self) {
        let count = self.servers.len();
        self.heals_at = self.now + self.dice.random_range(100..5000) * MILLISECOND;
        if self.dice.random_bool(0.3) {
            self.figures.count(Counter::CutLinks);
            let (one, step) = (self.dice.random_range(0..count), self.dice.random_range(1..count));
            let other = (one + step) % count;
            self.blocked.extend([(one, other), (other, one)]);
            return;
        }
        let alone = self.leader().filter(|_| self.dice.random_bool(0.5));
        let side: Vec<bool> = match alone {
            Some(leader) => (0..count).map(|at| at == leader).collect(),
            None => (0..count).map(|_| self.dice.random_bool(0.5)).collect(),
        };
        let one_way = self.dice.random_bool(0.3);
        self.figures.count(if one_way { Counter::OneWayPartitions } else { Counter::Partitions });
        for from in 0..count {
            for to in 0..count {
                if side[from] != side[to] && (!one_way || side[from]) {
                    self.blocked.insert((from, to));
                }
            }
        }
    }

    /// Cuts one server off from the leader, so that it soon asks the server between them for its vote.
    fn set_trap(&mut self) {
        let Some(leader) = self.leader() else { return };
        let (deaf, between) = ((leader + 1) % self.servers.len(), (leader + 2) % self.servers.len());
        self.blocked.extend([(leader, deaf), (deaf, leader)]);
        self.heals_at = self.now + 4 * SECOND;
        let closes_at = self.now + self.dice.random_range(1000..2500) * MILLISECOND;
        self.trap = Some(Trap { leader, between, closes_at });
    }

    /// Begins to write a snapshot, while the server goes on.
    fn snapshot(&mut self, at: usize) {
        let server = &self.servers[at];
        if !self.is_up(at) || server.unpublished.is_some() || server.writing.is_some() {
            return;
        }
        let Some(replica) = &server.replica else { return };
        let meta = replica.snapshot_meta();
        if replica.is_restoring() || meta.index == 0 {
            return;
        }
        let mut state = replica.state().clone();
        if self.is_planted(Planted::SnapshotsLie) {
            // The state that was published before, which may lack the last entries.
            let earlier = self.servers[at].earlier.replace(state.clone());
            state = earlier.unwrap_or(state);
        }
        let bytes = self.snapshot_bytes(&state);
        let trailing = self.dice.random_range(0..30);
        let done_at = self.now + self.dice.random_range(0..500) * MILLISECOND;
        self.servers[at].writing = Some(Writing { done_at, meta, bytes, trailing });
    }

    pub(super) fn snapshot_written(&mut self, at: usize) {
        let now = self.now;
        let server = &mut self.servers[at];
        let Some(Writing { meta, bytes, trailing, .. }) = server.writing.take_if(|writing| writing.done_at <= now)
        else {
            return;
        };
        let Some(replica) = &mut server.replica else { return };
        server.disk.write_snapshot(meta, bytes);
        let taken = replica.snapshot_taken(meta, trailing);
        self.figures.count(Counter::SnapshotsTaken);
        self.judge(taken.map_err(|error| format!("server {at} cannot compact: {error}")));
    }

    /// A server that believes that it leads.
    pub(super) fn leader(&self) -> Option<usize> {
        (0..self.servers.len()).find(|at| self.servers[*at].leads && self.is_up(*at))
    }

    fn hand_over(&mut self) {
        let Some(leader) = self.leader() else { return };
        let heir = self.servers[self.dice.random_range(0..self.servers.len())].id.clone();
        if let Some(replica) = &mut self.servers[leader].replica
            && replica.hand_over(&heir).is_ok()
        {
            self.figures.count(Counter::HandOvers);
        }
    }

    /// Removes a server, adds one, or makes it a voter.
    fn change_configuration(&mut self) {
        let Some(leader) = self.leader() else { return };
        let id = self.servers[self.dice.random_range(0..self.servers.len())].id.clone();
        let (takes_out, voters_min) = (self.dice.random_bool(0.3), self.voters_min());
        let server = &mut self.servers[leader];
        let Some(replica) = &mut server.replica else { return };
        let known = replica.configuration().peer(&id).cloned();
        let change = match known {
            Some(known) if known.voter && takes_out && replica.configuration().voters() > voters_min => {
                Change::Remove(id)
            }
            Some(known) if known.voter => return,
            Some(_) => Change::Put(peer(&id, true)),
            None => Change::Put(peer(&id, false)),
        };
        server.next_id += 1;
        let number = server.next_id;
        if replica.change(ProposalId(number), &change).is_ok() {
            self.figures.count(Counter::Changes);
            server.waiting.insert(number, Waiting::Nobody);
        }
    }

    /// Restores a snapshot of the leader's state: entries written since are lost, on all servers at once. Some
    /// restores stop before their last entry.
    fn restore(&mut self) {
        let Some(leader) = self.leader() else { return };
        let server = &mut self.servers[leader];
        let Some(replica) = &mut server.replica else { return };
        let mut body = Vec::new();
        let written = codec::write_state(&server.published, &mut body).map_err(|error| error.to_string());
        let configuration = archive::Configuration::default();
        let meta = archive::SnapshotMeta::new(server.published.applied().0, 1, 1, configuration, 1);
        let mut bytes = Vec::new();
        let packed = archive::write(&mut bytes, &meta.with_size(body.len() as u64), &body[..], 1);
        let (id, mut pieces) = (self.dice.random::<u64>(), Vec::new());
        let mut streamed = Ok(());
        if replica.state().level() < state::Level::REPAIR {
            pieces.extend(restore::entries(id, &bytes));
        } else {
            let last = restore::stream(id, &bytes[..], &mut |piece| {
                pieces.push(piece);
                Ok(())
            });
            // An empty entry abandons it, as after a caller has hung up.
            let is_interrupted = id.is_multiple_of(4);
            streamed =
                last.map(|[end, replace]| pieces.extend([end, if is_interrupted { Vec::new() } else { replace }]));
        }
        for piece in pieces {
            server.next_id += 1;
            // The chronicle shows whether the restore succeeded.
            if replica.propose(ProposalId(server.next_id), piece).is_ok() {
                server.waiting.insert(server.next_id, Waiting::Nobody);
            }
        }
        self.judge(written.and(packed.map_err(|error| error.to_string())).and(streamed));
    }
}
