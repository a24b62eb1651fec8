//! The time, the faults, and the life that goes on during them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use answers::file::Saved;
use answers::outage::Presence;
use answers::{Input, ReadId};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use state::Index;

use super::Planted;
use super::clients::{Request, one_of};
use super::oracle::Oracle;
use super::servers::{Condition, Host, Servers};
use super::shell::Process;
use crate::cluster::figures::{Counter, Outcome};

const STEP: Duration = Duration::from_millis(10);
/// Faults and changes happen for this many steps. After a pause, all answers must be right until the last step.
const FAULT_STEPS: u32 = 6000;
const CALM_STEPS: u32 = 9000;
const STEPS: u32 = 9400;
const WATCHERS: usize = 4;

pub(super) struct World {
    pub rng: StdRng,
    pub planted: Planted,
    pub now: Duration,
    /// How far the agent's wall clock is ahead, in seconds.
    pub clock_error: i64,
    pub hosts: Vec<Host>,
    pub servers: Servers,
    /// When the mortal token expires, in seconds, and whether it was deleted.
    pub expires: i64,
    pub is_deleted: bool,
    /// The store has room for only some of the answers.
    pub is_tight: bool,
    pub process: Process,
    pub file: Vec<u8>,
    pub changes: Vec<u8>,
    /// The reads under way, each with its start.
    pub reads: BTreeMap<ReadId, (Request, Duration)>,
    next_read: ReadId,
    /// The watchers between two reads.
    pub watchers: Vec<Request>,
    pub changed_at: Duration,
    pub is_calm: bool,
    pub oracle: Oracle,
    pub outcome: Outcome,
}

impl World {
    pub(super) fn new(seed: u64, planted: Planted) -> World {
        let mut rng = StdRng::seed_from_u64(seed);
        let is_tight = seed.is_multiple_of(5);
        let watcher = |_| Request { known: Some((Index(0), Vec::new())), ..Request::random(&mut rng) };

        World {
            watchers: (0..WATCHERS).map(watcher).collect(),
            hosts: (0..rng.random_range(2..=3)).map(Host::new).collect(),
            expires: rng.random_range(20..120),
            rng,
            planted,
            now: Duration::ZERO,
            clock_error: 0,
            servers: Servers::new(1),
            is_deleted: false,
            is_tight,
            process: Process::new(Duration::ZERO, is_tight && planted != Planted::NoMemoryLimit),
            file: Vec::new(),
            changes: Vec::new(),
            reads: BTreeMap::new(),
            next_read: 0,
            changed_at: Duration::ZERO,
            is_calm: false,
            oracle: Oracle::default(),
            outcome: Outcome::default(),
        }
    }

    pub(super) fn run(mut self) -> Outcome {
        self.set_condition(Condition::Healthy);

        for step in 1..=STEPS {
            self.now += STEP;
            self.is_calm = step >= CALM_STEPS;
            if step == FAULT_STEPS {
                self.hosts.iter_mut().for_each(|host| host.presence = Presence::Alive);
                self.set_condition(Condition::Healthy);
            } else if step < FAULT_STEPS && step % 50 == 0 {
                self.happen();
            }

            if step < FAULT_STEPS || self.is_calm {
                self.run_clients();
            }
            if step % 10 == 0 {
                self.gossip();
                self.check_limits();
            }
            self.run_process();
        }
        self.outcome
    }

    fn run_clients(&mut self) {
        let requests = match self.rng.random_range(0..100) {
            0..4 => Vec::from_iter((0..self.rng.random_range(1..4)).map(|_| Request::random(&mut self.rng))),
            4..8 => std::mem::take(&mut self.watchers),
            8 => {
                let Some((id, (request, _))) = self.reads.pop_last() else { return };
                self.watchers.extend(request.known.is_some().then_some(request));
                return self.handle(Input::Cancelled(id));
            }
            _ => return,
        };

        for request in requests {
            let read = request.read(self.planted);
            self.next_read += 1;
            self.reads.insert(self.next_read, (request, self.now));
            self.handle(Input::Read(self.next_read, read));
        }
    }

    fn happen(&mut self) {
        let earlier = self.now.saturating_sub(Duration::from_secs(self.rng.random_range(0..6)));
        match self.rng.random_range(0..200) {
            0..8 => self.set_condition(Condition::Healthy),
            8..18 => {
                let all =
                    [Condition::Lagging(earlier), Condition::Leaderless(earlier), Condition::Dead, Condition::Frozen];
                let condition = one_of(&mut self.rng, &all);
                self.set_condition(condition);
            }
            18..68 => self.change_host(),
            68..76 => {
                self.oracle.wrote_at = self.now;
                if self.planted != Planted::WritesUnreported {
                    self.handle(Input::Wrote);
                }
            }
            76..79 => self.restart(),
            79 => self.is_deleted |= self.servers.have_leader(),
            80 => {
                self.clock_error = 3600 - self.clock_error;
                self.oracle.has_clock_jumped = true;
            }
            81 => self.rebuild(),
            _ => {}
        }
    }

    fn change_host(&mut self) {
        let at = self.rng.random_range(0..self.hosts.len());
        let host = &mut self.hosts[at];
        match self.rng.random_range(0..10) {
            _ if host.presence != Presence::Alive => host.presence = Presence::Alive,
            0..2 => host.presence = one_of(&mut self.rng, &[Presence::Failed, Presence::Left]),
            2..6 => host.is_passing ^= true,
            6..8 => host.service.id = format!("web-{}", self.now.as_millis()),
            8 => host.service.port += 1,
            _ => host.address = Ipv4Addr::from_bits(host.address.to_bits() + 1),
        }

        if !self.servers.have_leader() {
            self.outcome.figures.count(Counter::Changes);
        }
        self.note_change();
    }

    fn set_condition(&mut self, condition: Condition) {
        self.servers.condition = condition;
        if self.planted != Planted::ClusterUnreported {
            self.handle(Input::Cluster(self.servers.cluster.to_string()));
        }
        self.handle(Input::Servers { servers: if condition == Condition::Dead { 0 } else { 3 }, members: 10 });
        self.note_change();
    }

    fn note_change(&mut self) {
        self.changed_at = self.now;
        if self.servers.have_leader() {
            self.servers.sync(&self.hosts, self.now);
        }
        self.wake_calls();
    }

    fn rebuild(&mut self) {
        self.outcome.figures.count(Counter::Reinstallations);
        self.servers = Servers::new(self.servers.cluster + 1);
        self.oracle.forget_kept();
        self.forget_indexes();
        self.set_condition(Condition::Healthy);
    }

    /// The watchers' indexes no longer promise anything.
    fn forget_indexes(&mut self) {
        let all = self.watchers.iter_mut().chain(self.reads.values_mut().map(|(request, _)| request));
        all.filter_map(|request| request.known.as_mut()).for_each(|(index, _)| *index = Index(0));
    }

    fn restart(&mut self) {
        self.outcome.figures.count(Counter::Crashes);
        if self.rng.random_bool(0.5) {
            self.save(true);
        } else {
            self.oracle.forget_kept();
            // The file needs a moment to learn of an outage, a new name or a refusal.
            if self.now < self.oracle.news_at + Duration::from_secs(2) {
                self.oracle.is_refused = false;
                self.forget_indexes();
            }
        }

        let downtime = one_of(&mut self.rng, &[1, 20]);
        self.now += Duration::from_secs(downtime);
        self.clock_error -= if self.planted == Planted::DowntimeIgnored { downtime.cast_signed() } else { 0 };

        let interrupted = std::mem::take(&mut self.reads).into_values().map(|(request, _)| request);
        self.watchers.extend(interrupted.filter(|request| request.known.is_some()));
        self.process = Process::new(self.now, self.is_tight);
        if let Ok(mut saved) = Saved::decode(&self.file, "dc1") {
            if let Ok(changes) = Saved::decode(&self.changes, "dc1") {
                saved.apply(*changes);
            }
            self.handle(Input::Loaded(saved));
        }
        self.set_condition(self.servers.condition);
    }
}
