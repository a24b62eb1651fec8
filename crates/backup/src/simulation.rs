//! The scheduler against a target in memory. Any step may fail before or after its effect, and the process may restart.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use wire::duration::GoDuration;
use wire::time::GoTime;

use crate::name::Backup;
use crate::origin::{Contents, Origin};
use crate::scheduler::{Done, Now, Rules, Scheduler, Step, Storage};

const HOUR: Duration = Duration::from_secs(3600);
const YEAR_SECONDS: i64 = 365 * 86_400;
const CLUSTER: u64 = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Whole,
    Cut,
    /// Only a full read notices it.
    Flipped,
}

#[derive(Debug, Clone)]
struct Object {
    backup: Backup,
    /// `None` if an earlier release has encrypted it.
    origin: Option<Origin>,
    health: Health,
    is_own: bool,
    /// By the true clock.
    made: Duration,
}

/// The chances for each step.
#[derive(Debug, Clone, Copy, Default)]
struct Faults {
    failure: f64,
    restart: f64,
    damage: f64,
    jump: f64,
}

struct World {
    dice: StdRng,
    rules: Rules,
    faults: Faults,
    scheduler: Scheduler,
    now: Duration,
    started: Duration,
    offset_seconds: i64,
    index: u64,
    objects: BTreeMap<String, Object>,
    draft: Option<Object>,
    /// The kinds of steps that always fail, and the names that cannot be deleted.
    denied: BTreeSet<String>,
    /// How often each kind of step was run.
    counts: BTreeMap<&'static str, u32>,
}

impl World {
    fn new(seed: u64, retain: usize, storage: Storage) -> World {
        let rules = Rules { interval: HOUR, retain, storage };
        let mut world = World {
            dice: StdRng::seed_from_u64(seed),
            rules,
            faults: Faults::default(),
            scheduler: Scheduler::new(rules),
            now: 100 * HOUR,
            started: Duration::ZERO,
            offset_seconds: 0,
            index: 1000,
            objects: BTreeMap::new(),
            draft: None,
            denied: BTreeSet::new(),
            counts: BTreeMap::new(),
        };
        // Another cluster on the same machines, one without an ID, an earlier life of ours, and an opaque backup.
        let foreign = [Origin::new(8, [1], 5), Origin::new(0, [2], 5), Origin::new(0, [1], 1 << 40)];
        for (minutes, origin) in (1..).zip(foreign.map(Some).into_iter().chain([None])) {
            world.plant(HOUR / 60 * minutes, origin, false);
        }
        world.restart();
        world
    }

    fn plant(&mut self, age: Duration, origin: Option<Origin>, is_own: bool) -> String {
        let backup =
            Backup { bytes: 2, ..Backup::new(self.clock().wall.plus(GoDuration(-GoDuration::from(age).0)), false) };
        let name = backup.name.clone();
        self.objects
            .insert(name.clone(), Object { backup, origin, health: Health::Whole, is_own, made: self.now - age });
        name
    }

    /// Backups of a release that has written no ID.
    fn plant_hourly(&mut self, count: u32) -> Vec<String> {
        let plant = |hours| self.plant(HOUR * hours, Some(Origin::new(0, [1], 100 - u64::from(hours))), true);
        (1..=count).rev().map(plant).collect()
    }

    fn clock(&self) -> Now {
        let wall = GoTime::from_unix(1_800_000_000 + self.offset_seconds, 0).plus(self.now.into());
        Now { uptime: self.now - self.started, wall }
    }

    fn restart(&mut self) {
        (self.scheduler, self.started) = (Scheduler::new(self.rules), self.now);
        self.take_over();
    }

    fn take_over(&mut self) {
        self.draft = None;
        self.scheduler.begin(self.clock().uptime);
    }

    fn own(&self, is_counted: fn(Health) -> bool) -> Vec<&Object> {
        self.objects.values().filter(|object| object.is_own && is_counted(object.health)).collect()
    }

    fn good(&self) -> Vec<&Object> {
        self.own(|health| health == Health::Whole)
    }

    fn pass(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            if self.dice.random_bool(self.faults.jump) {
                self.offset_seconds = [0, 0, 1800, YEAR_SECONDS, -YEAR_SECONDS][self.dice.random_range(0..5)];
            }
            self.step(end);
            self.check_status();
        }
    }

    fn step(&mut self, end: Duration) {
        let step = self.scheduler.next(self.clock());
        self.now += Duration::from_millis(self.dice.random_range(1..2000));
        self.index += self.dice.random_range(0..2);
        let restarts = self.dice.random_bool(self.faults.restart);
        if let Step::Wait { span, holds_archive } = step {
            self.draft.take_if(|_| !holds_archive);
            let span = if restarts { span.min(HOUR / 30) } else { span };
            self.now = end.min(self.now + span).max(self.now);
        } else {
            let fails = self.dice.random_bool(self.faults.failure);
            let has_effect = !(fails || restarts) || self.dice.random_bool(0.5);
            let result = if has_effect { self.run(step) } else { Err("failed".to_owned()) };
            if !restarts {
                self.scheduler.record(if fails { Err("failed".to_owned()) } else { result }, self.clock());
            }
        }
        if restarts {
            if self.dice.random_bool(0.5) { self.restart() } else { self.take_over() }
        }
    }

    fn run(&mut self, step: Step) -> Result<Done, String> {
        let kind = match step {
            Step::Identify | Step::Wait { .. } => "identify",
            Step::List => "list",
            Step::Inspect(_) | Step::Verify(_) => "read",
            Step::Take(_) => "take",
            Step::Publish(_) => "publish",
            Step::Delete(_) => "delete",
        };
        *self.counts.entry(kind).or_default() += 1;
        if self.denied.contains(kind) || matches!(&step, Step::Delete(it) if self.denied.contains(&it.name)) {
            return Err("denied".to_owned());
        }
        let origin = Origin::new(CLUSTER, [1], self.index);
        Ok(match step {
            Step::Identify | Step::Wait { .. } => Done::Identified(origin),
            Step::List => Done::Listed(self.objects.values().map(|object| object.backup.clone()).collect()),
            Step::Inspect(backup) => Done::Read(self.read(&backup, |health| health == Health::Cut)),
            Step::Verify(backup) => Done::Read(self.read(&backup, |health| health != Health::Whole)),
            Step::Take(time) => {
                let (backup, made) = (Backup { bytes: 2, ..Backup::new(time, false) }, self.now);
                let (health, own) = (Health::Whole, Some(origin.clone()));
                self.draft = Some(Object { backup: backup.clone(), origin: own, health, is_own: true, made });
                Done::Taken(backup, origin)
            }
            Step::Publish(backup) => self.publish(&backup),
            Step::Delete(backup) => self.delete(&backup),
        })
    }

    fn read(&self, backup: &Backup, is_noticed: fn(Health) -> bool) -> Contents {
        let damaged = |origin| Contents::Damaged { origin, reason: "damaged".to_owned() };
        match self.objects.get(&backup.name) {
            None => damaged(None),
            Some(object) if is_noticed(object.health) => damaged(object.origin.clone()),
            Some(object) => object.origin.clone().map_or(Contents::Opaque, Contents::Archive),
        }
    }

    fn publish(&mut self, backup: &Backup) -> Done {
        let mut object = self.draft.clone().expect("the archive is still there");
        self.draft.take_if(|_| self.rules.storage == Storage::Directory);
        assert_eq!(object.backup, *backup);
        if self.dice.random_bool(self.faults.damage) {
            let cut = (Health::Cut, 1);
            (object.health, object.backup.bytes) = if self.dice.random_bool(0.5) { cut } else { (Health::Flipped, 2) };
        }
        self.objects.insert(backup.name.clone(), object);
        Done::Changed
    }

    fn delete(&mut self, backup: &Backup) -> Done {
        let oldest = |world: &World| world.good().iter().map(|object| world.now - object.made).max();
        let covered = oldest(self);
        let Some(object) = self.objects.remove(&backup.name) else { return Done::Changed };
        assert!(object.is_own, "a foreign file is deleted");
        if object.health == Health::Whole {
            let retain = self.rules.retain;
            assert!(
                self.good()
                    .iter()
                    .any(|left| left.origin.as_ref().unwrap().index >= object.origin.as_ref().unwrap().index)
            );
            assert!(retain > 0 && self.own(|health| health != Health::Cut).len() >= retain, "too few are left");
            if self.faults.jump == 0.0 && self.faults.damage == 0.0 {
                let promised = (HOUR * 9 / 10 - Duration::from_secs(2)) * (retain as u32 - 1);
                assert!(oldest(self) >= covered.min(Some(promised)), "the backups cover less time");
            }
        }
        Done::Changed
    }

    fn check_status(&self) {
        if let Some(last) = self.scheduler.status(self.clock().uptime).last {
            assert!(self.good().iter().any(|object| object.backup == last), "{last:?} is not a good backup");
        }
    }
}

#[test]
fn no_fault_costs_a_good_backup_and_all_is_well_afterwards() {
    let mut deletions = 0;
    for seed in 0..400 {
        let storage = if seed % 2 == 0 { Storage::Bucket } else { Storage::Directory };
        let mut world = World::new(seed, 1 + seed as usize % 7, storage);
        world.plant_hourly(seed as u32 % 9);
        let mut chance = |most| if world.dice.random_bool(0.6) { world.dice.random_range(0.0..most) } else { 0.0 };
        world.faults = Faults { failure: chance(0.5), restart: chance(0.3), damage: chance(0.7), jump: chance(0.1) };
        for _ in 0..6 {
            let kinds = ["identify", "list", "read", "take", "publish", "delete"].map(str::to_owned);
            world.denied = kinds.into_iter().filter(|_| world.dice.random_bool(0.1)).collect();
            world.pass(3 * HOUR);
        }
        (world.faults.failure, world.faults.restart, world.offset_seconds) = (0.0, 0.0, 0);
        // Above zero, so that the checks still allow for what has happened.
        (world.faults.damage, world.faults.jump) = (world.faults.damage.min(1e-300), world.faults.jump.min(1e-300));
        world.denied.clear();
        world.pass(HOUR * (world.rules.retain as u32 + 1) + HOUR / 2);
        let status = (0..100).map(|_| {
            world.pass(Duration::from_secs(2));
            world.scheduler.status(world.clock().uptime)
        });
        let status = status.into_iter().find(|status| status.is_resting).unwrap();
        assert!(status.error.is_empty() && status.prune_error.is_empty() && status.age <= HOUR, "{seed}: {status:?}");
        assert_eq!(
            (world.own(|_| true).len(), world.objects.len()),
            (world.rules.retain, world.rules.retain + 4),
            "{seed}"
        );
        deletions += world.counts["delete"];
    }
    assert!(deletions > 4000, "{deletions}");
}

#[test]
fn restarts_add_no_backup() {
    let mut world = World::new(1, 4, Storage::Bucket);
    let old = world.plant_hourly(4);
    for _ in 0..20 {
        world.pass(HOUR / 30);
        world.restart();
    }
    assert_eq!(world.counts["take"], 1);
    assert!(old[1..].iter().all(|name| world.objects.contains_key(name)));
}

#[test]
fn extra_backups_go_before_the_old_ones() {
    let mut world = World::new(1, 4, Storage::Bucket);
    let old = world.plant_hourly(4);
    for _ in 0..20 {
        // The first listing fails, so the newest backup is not found.
        world.restart();
        world.denied.insert("list".to_owned());
        (0..2).for_each(|_| world.step(world.now));
        world.denied.clear();
        world.pass(HOUR / 60);
    }
    assert_eq!((world.counts["take"], world.good().len()), (20, 5));
    assert!(old[1..].iter().all(|name| world.objects.contains_key(name)));
}

#[test]
fn only_the_step_that_fails_is_repeated() {
    for (denied, repeated) in [("publish", "publish"), ("read", "read")] {
        let mut world = World::new(1, 2, Storage::Bucket);
        world.denied.insert(denied.to_owned());
        world.pass(HOUR * 5 / 2);
        assert!(world.counts["take"] == 3 && world.counts[repeated] > 100, "{:?}", world.counts);
        assert!(!world.counts.contains_key("delete") && world.scheduler.status(HOUR).last.is_none());
    }
}

#[test]
fn a_failed_read_is_repeated_after_the_lock_was_lost() {
    let mut world = World::new(1, 2, Storage::Bucket);
    world.denied.insert("read".to_owned());
    world.pass(HOUR / 20);
    world.take_over();
    world.pass(HOUR / 20);
    world.denied.clear();
    world.pass(HOUR / 30);
    let status = world.scheduler.status(world.clock().uptime);
    assert_eq!((world.counts["take"], status.last.is_some(), &*status.error), (1, true, ""));
}

#[test]
fn a_backup_that_cannot_be_deleted_holds_nothing_up() {
    let mut world = World::new(1, 2, Storage::Bucket);
    let old = world.plant_hourly(4);
    world.denied.insert(old[0].clone());
    world.pass(HOUR / 2);
    let status = world.scheduler.status(HOUR / 2);
    assert_eq!((world.counts["take"], world.good().len(), &*status.error, &*status.prune_error), (1, 3, "", "denied"));
    world.denied.clear();
    world.pass(HOUR / 4);
    assert_eq!((world.counts["take"], world.good().len()), (1, 2));
}

#[test]
fn the_newest_backup_is_read_again_each_day() {
    let mut world = World::new(1, 5, Storage::Directory);
    world.rules.interval = 24 * 7 * HOUR;
    world.restart();
    world.pass(2 * HOUR);
    world.objects.values_mut().filter(|object| object.is_own).for_each(|object| object.health = Health::Flipped);
    while world.now < 125 * HOUR {
        world.step(125 * HOUR);
    }
    assert_eq!((world.counts["take"], world.own(|_| true).len(), world.good().len()), (2, 1, 1));
}
