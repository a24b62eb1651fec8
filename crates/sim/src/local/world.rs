//! The events of one run, in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use acl::AllowAll;
use local::change::Change;
use local::check::definition::CheckDefinition;
use local::check::{Status, Verdict};
use local::owner::{Backlog, Effect, Input, Notice, Owner, Request};
use local::store::files::StoredStatus;
use local::store::{Commit, Store};
use local::sync::{Call, Outcome};
use local::{Now, Settings};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use state::catalog::Node;

use super::Planted;
use super::catalog::{Catalog, NODE};
use super::clients::{Clients, Intent, SERVICES, SHARED, configured, ttl_id};
use super::disk::{Condition, SimDisk};
use super::oracle::{Oracle, definitions};
use crate::cluster::figures::{self, Counter, Figures};

/// Requests and faults end at this time. By the next one everything must be in sync, and it must stay so until the last.
const FAULTS_END: Duration = Duration::from_secs(120);
const SETTLED: Duration = Duration::from_secs(330);
const END: Duration = Duration::from_secs(420);
/// After this time the agent has noticed that the servers are well again.
const RECOVERY: Duration = Duration::from_secs(20);
/// A run that takes more steps than this never ends.
const STEPS_MAX: u32 = 20_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Servers {
    Well,
    Away,
    /// Requests and replies get lost.
    Lossy,
    Busy,
}

enum Event {
    Request,
    Fault,
    Heal,
    /// A write reaches the servers. Its outcome goes to this life of the agent, if any.
    Arrival(Box<Call>, Option<u32>),
    Settled,
    /// An event of this life of the agent. A crash drops it.
    Of(u32, AgentEvent),
}

enum AgentEvent {
    Input(Input),
    Commit(Commit),
    /// The thread of the disk writes the statuses, and syncs one file.
    Flush,
    Compare {
        latest: bool,
    },
    Probe {
        check_id: String,
        run: u64,
    },
}

/// One life of the agent.
struct Process {
    owner: Owner,
    store: Store<SimDisk>,
    started: Duration,
    statuses: BTreeMap<String, Option<StoredStatus>>,
    is_committing: bool,
    runs: BTreeMap<String, u64>,
    /// The open requests for maintenance mode. The catalog may get their checks before the disk does.
    entering_maintenance: BTreeSet<u64>,
    /// With [`Planted::RegistrationInSteps`]: the second step, by the ticket of the first.
    second_steps: BTreeMap<u64, Change>,
}

pub(super) struct World {
    rng: StdRng,
    planted: Planted,
    now: Duration,
    events: BTreeMap<(Duration, u64), Event>,
    last_event: u64,
    process: Process,
    life: u32,
    disk: SimDisk,
    catalog: Catalog,
    servers: Servers,
    /// Since when the catalog should have every change at once.
    well_since: Option<Duration>,
    /// Writes may be executed after newer ones, so the catalog can be wrong until the next comparison.
    has_late_writes: bool,
    /// The agent has crashed with a change that was not stored, and its token cannot find the record.
    may_have_strays: bool,
    had_disk_fault: bool,
    clients: Clients,
    /// The version of the service in the configuration file.
    configured: Option<i64>,
    last_ticket: u64,
    oracle: Oracle,
    figures: Figures,
    trace: DefaultHasher,
}

fn settings() -> Settings {
    let node = Node { node: NODE.into(), address: "10.0.0.1".into(), ..Node::default() };
    let (check_update_interval, check_reap_interval) = (Duration::from_secs(30), Duration::from_secs(10));
    let check_deregister_interval_min = Duration::from_secs(15);
    Settings {
        node,
        has_acls: true,
        check_update_interval,
        check_reap_interval,
        check_deregister_interval_min,
        ..Settings::default()
    }
}

impl Process {
    fn start(disk: &SimDisk, planted: Planted, configured_version: Option<i64>, started: Duration) -> Self {
        let (store, mut loaded) = Store::open(disk.clone()).expect("reading never fails here");
        if planted == Planted::RemovalsForgotten {
            loaded.removals.clear();
        }
        let now = Now { uptime: Duration::ZERO, unix_seconds: started.as_secs().cast_signed(), jitter: 0.5 };
        let mut owner = Owner::new(settings(), loaded, now);
        owner.handle(request(0, reload(configured_version)), now);
        owner.handle(Input::StartSync, now);
        let (statuses, runs, entering_maintenance, second_steps) = Default::default();
        Process { owner, store, started, statuses, is_committing: false, runs, entering_maintenance, second_steps }
    }
}

fn request(ticket: u64, change: Change) -> Input {
    Input::Request(Request { ticket, change, may: Arc::new(AllowAll) })
}

fn reload(version: Option<i64>) -> Change {
    Change::Reload { services: version.map(configured).into_iter().collect(), checks: Vec::new() }
}

impl World {
    pub(super) fn new(seed: u64, planted: Planted) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let disk = SimDisk::new(StdRng::from_rng(&mut rng), planted == Planted::JournalNotSynced);
        let agent_reads_services = rng.random_ratio(2, 3);
        World {
            has_late_writes: agent_reads_services && rng.random_ratio(1, 6),
            rng,
            planted,
            now: Duration::ZERO,
            events: BTreeMap::new(),
            last_event: 0,
            process: Process::start(&disk, planted, None, Duration::ZERO),
            life: 0,
            disk,
            catalog: Catalog::new(agent_reads_services),
            servers: Servers::Well,
            well_since: Some(Duration::ZERO),
            may_have_strays: false,
            had_disk_fault: false,
            clients: Clients { last_version: 0, holder: None, has_twins: seed % 4 == 1, agent_reads_services },
            configured: None,
            last_ticket: 0,
            oracle: Oracle::new(),
            figures: Figures::default(),
            trace: DefaultHasher::new(),
        }
    }

    pub(super) fn run(mut self) -> figures::Outcome {
        for (at, event) in [
            (Duration::ZERO, Event::Request),
            (Duration::ZERO, Event::Fault),
            (FAULTS_END, Event::Heal),
            (SETTLED, Event::Settled),
        ] {
            self.schedule(at, event);
        }
        let mut steps = 0;
        while self.now < END && self.oracle.breaches.is_empty() {
            steps += 1;
            self.oracle.require(steps < STEPS_MAX, self.now, || "the agent never comes to rest".to_owned());
            self.poll();
            let wake =
                self.process.owner.deadline().map_or(END, |deadline| self.process.started + deadline).max(self.now);
            match self.events.first_entry().filter(|entry| entry.key().0 <= wake).map(|entry| entry.remove_entry()) {
                Some(((at, _), event)) => {
                    self.now = at;
                    self.happen(event);
                }
                None => self.now = wake,
            }
        }
        figures::Outcome { breaches: self.oracle.breaches, figures: self.figures, trace: self.trace.finish() }
    }

    fn schedule(&mut self, after: Duration, event: Event) {
        self.last_event += 1;
        self.events.insert((self.now + after, self.last_event), event);
    }

    fn later(&mut self, after: Duration, event: AgentEvent) {
        self.schedule(after, Event::Of(self.life, event));
    }

    fn up_to(&mut self, millis: u64) -> Duration {
        Duration::from_micros(self.rng.random_range(0..=millis * 1000))
    }

    fn agents_now(&mut self) -> Now {
        Now {
            uptime: self.now - self.process.started,
            unix_seconds: self.now.as_secs().cast_signed(),
            jitter: self.rng.random(),
        }
    }

    fn input(&mut self, input: Input) {
        let now = self.agents_now();
        self.process.owner.handle(input, now);
    }

    fn poll(&mut self) {
        let now = self.agents_now();
        for effect in self.process.owner.poll(now) {
            (self.now, std::mem::discriminant(&effect)).hash(&mut self.trace);
            self.perform(effect);
        }
        self.oracle.look_at_agent(self.process.owner.local(), self.now);
    }

    fn perform(&mut self, effect: Effect) {
        let (latency, disk_delay) = (self.up_to(20), self.disk_delay());
        match effect {
            Effect::Answer { ticket, result } => self.answer(ticket, result.is_ok()),
            Effect::Start(run) => {
                self.process.runs.insert(run.check_id.clone(), run.number);
                let delay = self.up_to(if run.is_urgent { 50 } else { 5000 });
                self.later(delay, AgentEvent::Probe { check_id: run.check_id, run: run.number });
            }
            Effect::Stop { check_id } => drop(self.process.runs.remove(&check_id)),
            Effect::Commit(commit) => {
                let was_committing = std::mem::replace(&mut self.process.is_committing, true);
                self.oracle.require(!was_committing, self.now, || "two commits are under way".to_owned());
                self.later(disk_delay, AgentEvent::Commit(commit));
            }
            Effect::StoreStatus { check_id, status } => {
                self.process.statuses.insert(check_id, status);
                self.later(disk_delay, AgentEvent::Flush);
            }
            Effect::Compare { latest } => self.later(latency, AgentEvent::Compare { latest }),
            Effect::Write(call) => self.send(call, latency),
            Effect::Withdraw { .. } => unreachable!("there is no gossip here"),
            Effect::Log(Notice::Reaped { service_id }) => {
                self.figures.count(Counter::ServicesReaped);
                self.oracle.reaped(&service_id, self.last_ticket);
            }
            Effect::Log(Notice::DiskFailed { .. }) => self.had_disk_fault = true,
            Effect::Log(_) => {}
        }
    }

    fn disk_delay(&mut self) -> Duration {
        self.up_to(match self.disk.condition() {
            Condition::Slow => 2000,
            Condition::Hung => 60_000,
            Condition::Well | Condition::Full | Condition::Failing => 10,
        })
    }

    fn answer(&mut self, ticket: u64, is_ok: bool) {
        if let Some(change) = self.process.second_steps.remove(&ticket).filter(|_| is_ok) {
            return self.later(Duration::ZERO, AgentEvent::Input(request(ticket, change)));
        }
        self.process.entering_maintenance.remove(&ticket);
        self.figures.count(if is_ok { Counter::Answered } else { Counter::Refused });
        let well_since = self.well_since.filter(|_| !self.has_late_writes);
        self.oracle.answered(ticket, is_ok, self.process.owner.local(), &self.catalog.listing(), well_since, self.now);
    }

    fn send(&mut self, call: Box<Call>, latency: Duration) {
        let is_quiet = self.now > SETTLED && self.clients.agent_reads_services;
        self.oracle.require(!is_quiet, self.now, || format!("the {} is written though nothing differs", call.action));
        let number = call.number;
        let written = |outcome| AgentEvent::Input(Input::Written { number, outcome });
        match self.servers {
            _ if self.planted == Planted::AnswerBeforeCatalog => {
                self.later(Duration::ZERO, written(Outcome::Done));
                self.schedule(latency, Event::Arrival(call, None));
            }
            Servers::Away => self.later(latency, written(Outcome::Unreachable)),
            Servers::Busy if self.rng.random() => self.later(latency, written(Outcome::Busy)),
            Servers::Lossy if self.rng.random() => {
                self.figures.count(Counter::Lost);
                let (timeout, late) = (latency + self.up_to(10_000), self.up_to(30_000));
                if self.rng.random() {
                    self.schedule(if self.has_late_writes { late } else { latency }, Event::Arrival(call, None));
                }
                self.later(timeout, written(Outcome::NoResponse));
            }
            _ => self.schedule(latency, Event::Arrival(call, Some(self.life))),
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Request if self.now < FAULTS_END => {
                self.request();
                // Most requests come in bursts, so that they overlap.
                let limit = if self.rng.random_ratio(2, 3) { 10 } else { 6000 };
                let pause = self.up_to(limit);
                self.schedule(pause, Event::Request);
            }
            Event::Fault if self.now < FAULTS_END => {
                self.fault();
                let pause = self.up_to(14_000);
                self.schedule(pause, Event::Fault);
            }
            Event::Heal => {
                let mut medium = self.disk.0.borrow_mut();
                (medium.condition, medium.dies_after, self.servers) = (Condition::Well, None, Servers::Well);
            }
            Event::Arrival(call, life) => {
                let outcome = self.catalog.execute(&call);
                self.figures.count(if outcome == Outcome::Done { Counter::Committed } else { Counter::WritesRefused });
                if !self.has_late_writes {
                    self.oracle.look_at_catalog(&self.catalog.listing(), self.now);
                }
                if let Some(life) = life {
                    let latency = self.up_to(20);
                    self.schedule(
                        latency,
                        Event::Of(life, AgentEvent::Input(Input::Written { number: call.number, outcome })),
                    );
                }
            }
            Event::Settled => self.require_settled(),
            Event::Of(life, event) if life == self.life => self.happen_in_agent(event),
            Event::Request | Event::Fault | Event::Of(..) => {}
        }
        if self.disk.is_dead() {
            self.figures.count(Counter::TornAppends);
            self.crash();
        }
    }

    fn happen_in_agent(&mut self, event: AgentEvent) {
        match event {
            AgentEvent::Input(input) => self.input(input),
            AgentEvent::Commit(commit) => {
                self.flush_statuses();
                let result = self.process.store.commit(&commit);
                self.process.is_committing = false;
                self.input(Input::Committed(result));
                self.later(Duration::from_secs(1), AgentEvent::Flush);
            }
            // The thread is busy.
            AgentEvent::Flush if self.process.is_committing => {}
            AgentEvent::Flush => {
                self.flush_statuses();
                if !self.process.store.is_settled() {
                    let pause = if self.process.store.settle_one().is_ok() {
                        self.disk_delay()
                    } else {
                        Duration::from_secs(30)
                    };
                    self.later(pause, AgentEvent::Flush);
                }
            }
            AgentEvent::Compare { latest } => {
                if self.now > FAULTS_END {
                    self.catalog.catch_up();
                }
                let lag = if latest { 0 } else { self.rng.random_range(0..5) };
                let listing = match self.servers {
                    Servers::Away => Err(Outcome::Unreachable),
                    Servers::Lossy if self.rng.random() => Err(Outcome::NoResponse),
                    _ => Ok(self.catalog.listing_for_agent(lag)),
                };
                let latency = self.up_to(20);
                self.later(latency, AgentEvent::Input(Input::Compared(listing)));
            }
            AgentEvent::Probe { check_id, run } => {
                let status = if self.rng.random_ratio(3, 4) { Status::Passing } else { Status::Critical };
                let verdict = Verdict::new(status, self.rng.random_range(0..2).to_string());
                if self.process.runs.get(&check_id) == Some(&run) && self.now < FAULTS_END {
                    self.later(Duration::from_secs(5), AgentEvent::Probe { check_id: check_id.clone(), run });
                }
                self.input(Input::Result { check_id, run, verdict });
            }
        }
    }

    fn flush_statuses(&mut self) {
        for (check_id, status) in std::mem::take(&mut self.process.statuses) {
            // The owner does not learn of a failure.
            let _ = self.process.store.set_status(&check_id, status.as_ref());
        }
    }

    fn request(&mut self) {
        let service = *SERVICES.choose(&mut self.rng).expect("there are services");
        let (change, intent) = self.clients.request(service, &mut self.rng);
        self.last_ticket += 1;
        self.oracle.asked(self.last_ticket, service, intent, self.now);
        if matches!(change, Change::EnterMaintenance { service_id: Some(_), .. }) {
            self.process.entering_maintenance.insert(self.last_ticket);
        }
        let change = self.plant(service, change);
        self.input(request(self.last_ticket, change));
        if let Intent::Status(status) = intent {
            self.oracle.reported(service, status, self.process.owner.local(), self.now);
        }
    }

    fn plant(&mut self, service: &str, change: Change) -> Change {
        let local = self.process.owner.local();
        match (self.planted, change) {
            (Planted::StatusNeedsDisk, Change::Heartbeat { id, status, output, uses_default_token })
                if self.disk.condition() == Condition::Full =>
            {
                let old = local.check(&ttl_id(service)).and_then(|own| Status::parse(&own.check.status));
                Change::Heartbeat { id, status: old.unwrap_or(status), output, uses_default_token }
            }
            // Without an overlap, both steps together have the right result.
            (Planted::RegistrationInSteps, Change::RegisterService { mut definition, token, .. })
                if local.service(service).is_some() && local.check(&definition.checks[0].check_id).is_none() =>
            {
                let (service_id, check) = (service.to_owned(), definition.checks.remove(0));
                let first = Box::new(CheckDefinition { service_id, check, ..CheckDefinition::default() });
                let second = Change::RegisterService { definition, token: token.clone(), replace_checks: false };
                self.process.second_steps.insert(self.last_ticket, second);
                Change::RegisterCheck { definition: first, token }
            }
            (_, change) => change,
        }
    }

    fn fault(&mut self) {
        let service = *SERVICES.choose(&mut self.rng).expect("there are services");
        match self.rng.random_range(0..16) {
            0..4 => {
                let (condition, counter) = *[
                    (Condition::Slow, Counter::SlowDisks),
                    (Condition::Hung, Counter::StalledDisks),
                    (Condition::Full, Counter::FullDisks),
                    (Condition::Failing, Counter::FailingDisks),
                ]
                .choose(&mut self.rng)
                .expect("a choice");
                self.disk.0.borrow_mut().condition = condition;
                self.figures.count(counter);
            }
            4..7 => self.disk.0.borrow_mut().condition = Condition::Well,
            7 => {
                self.servers = *[Servers::Away, Servers::Away, Servers::Lossy, Servers::Lossy, Servers::Busy]
                    .choose(&mut self.rng)
                    .expect("a choice");
                self.well_since = None;
                self.figures.count(Counter::Partitions);
            }
            8 | 9 if self.servers != Servers::Well => {
                (self.servers, self.well_since) = (Servers::Well, Some(self.now + RECOVERY));
                self.input(Input::ServerUp);
            }
            10 | 11 => self.crash(),
            12 => self.disk.0.borrow_mut().dies_after = Some(self.rng.random_range(1..20)),
            13 if self.clients.agent_reads_services => {
                self.clients.last_version += 1;
                self.configured = self.rng.random::<bool>().then_some(self.clients.last_version);
                self.input(request(0, reload(self.configured)));
            }
            14 => self.catalog.retag(SERVICES[0], self.last_ticket.to_string()),
            15 if self.rng.random_ratio(1, 3) => {
                self.catalog.remove(if self.rng.random() { service.to_owned() } else { String::new() });
                self.figures.count(Counter::RecordsLost);
                // Only the next comparison finds that.
                self.well_since = self.well_since.map(|_| END);
                self.oracle.forget_failures();
            }
            _ => {}
        }
    }

    fn crash(&mut self) {
        self.figures.count(Counter::Crashes);
        self.disk.0.borrow_mut().dies_after = None;
        if self.rng.random() {
            self.figures.count(Counter::PowerCuts);
            self.disk.lose_power();
        }
        if !self.clients.agent_reads_services {
            self.may_have_strays |= self.had_disk_fault || !self.process.entering_maintenance.is_empty();
            self.oracle.forget_failures();
        }
        // The writes that are under way arrive before the next start.
        let arrivals =
            self.events.extract_if(.., |_, event| !self.has_late_writes && matches!(event, Event::Arrival(..)));
        for (_, event) in arrivals.collect::<Vec<_>>() {
            self.happen(event);
        }
        self.life += 1;
        self.process = Process::start(&self.disk, self.planted, self.configured, self.now);
        self.later(Duration::ZERO, AgentEvent::Flush);
        let local = self.process.owner.local();
        let holder = local.check(SHARED).map(|own| own.check.service_id.as_str());
        self.clients.holder = SERVICES.into_iter().find(|service| Some(*service) == holder);
        self.oracle.restarted(local, self.now);
    }

    fn require_settled(&mut self) {
        let (local, now) = (self.process.owner.local(), self.now);
        self.oracle.require_equal(local, &self.catalog.listing(), self.may_have_strays, now);
        self.oracle.require(!self.oracle.has_open_requests(), now, || "a request has no answer".to_owned());
        let Backlog { unstored_files, .. } = self.process.owner.backlog();
        self.oracle.require(unstored_files == 0 && self.process.store.is_settled(), now, || {
            "the files are not settled".to_owned()
        });
        self.disk.lose_power();
        let (ours, stored) = (
            definitions(local),
            definitions(Process::start(&self.disk, self.planted, self.configured, now).owner.local()),
        );
        self.oracle.require(ours == stored, now, || format!("the agent has {ours:?}, and its files have {stored:?}"));
    }
}
