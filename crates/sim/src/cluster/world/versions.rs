//! Upgrades and downgrades. A simulated version is the shipped replica with a lower `max_level`; the invariant `levels`
//! checks that it never meets data that the real release could not read.

use rand::RngExt as _;
use replica::leader;
use state::Level;

use super::{SECOND, World};
use crate::cluster::figures::Counter;
use crate::cluster::plan::Planted;

/// A leader may act on what a server offered this long ago: messages wait while it is paused or its disk stalls.
const OFFER_LIFETIME: u64 = 10 * SECOND;

/// The software of a server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Version {
    /// The highest level that the binary can read.
    pub supported: Level,
    /// `max_feature_level`.
    held: Level,
    /// When `held` was last lowered.
    lowered_at: Option<u64>,
}

impl Version {
    pub(super) fn of(level: Level) -> Self {
        Version { supported: level, held: level, lowered_at: None }
    }
}

impl World {
    pub(super) fn task_settings(&self, at: usize) -> leader::Settings {
        let max_level =
            if self.is_planted(Planted::LevelsOverstated) { Level::LATEST } else { self.servers[at].version.held };
        // With this setting, each leader has a command of level 2 to write.
        let feature_gates = (self.plan.rates.version_changes > 0.0).then(|| ("consul-ai".to_owned(), false));
        leader::Settings {
            max_level,
            feature_gates: feature_gates.into_iter().collect(),
            ..leader::Settings::default()
        }
    }

    /// Restarts a server with another binary, or another `max_feature_level`. As the manual demands, a binary is never
    /// older than the level of the cluster, or than a level that the server has just offered.
    pub(super) fn change_version(&mut self, at: usize) {
        let old = self.servers[at].version;
        let is_offered = old.lowered_at.is_some_and(|lowered| self.now < lowered + OFFER_LIFETIME);
        let oldest = if is_offered { old.supported } else { old.held.max(self.chronicle.state.level()) };
        let supported = Level(self.dice.random_range(oldest.0..=Level::LATEST.0));
        let held = if self.dice.random_bool(0.5) { old.held } else { Level(self.dice.random_range(1..=supported.0)) };
        if supported != old.supported {
            let change = if supported > old.supported { Counter::Upgrades } else { Counter::Downgrades };
            self.note(change, [at as u64, supported.0]);
        }
        let lowered_at = if held < old.held { Some(self.now) } else { old.lowered_at };
        self.install(at, Version { supported, held, lowered_at });
    }

    pub(super) fn finish_upgrade(&mut self) {
        for at in 0..self.servers.len() {
            if self.servers[at].version.held < Level::LATEST {
                self.install(at, Version::of(Level::LATEST));
            }
        }
    }

    fn install(&mut self, at: usize, version: Version) {
        self.crash(at);
        self.servers[at].version = version;
    }
}
