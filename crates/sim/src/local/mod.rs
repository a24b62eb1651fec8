//! One agent with its services and checks, its disk, and a catalog.
//!
//! The owner, the store and the catalog's rules are the production code. Clients register, deregister and report, and
//! their requests overlap. The disk is slow, hung, full or failing. The agent crashes, also in the middle of a commit
//! and with a loss of power. Servers are away, lose replies, execute writes late, and lose records. The agent's token
//! may be unable to read its own services.
//!
//! The invariants are in `oracle.rs`.

mod catalog;
mod clients;
mod disk;
mod oracle;
mod world;

use crate::cluster::figures::Outcome;

/// A rule that is broken on purpose, to show that the invariants notice it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Planted {
    Nothing,
    /// A registration adds its checks, and then its service in a second step.
    RegistrationInSteps,
    /// A heartbeat on a full disk restarts the TTL, but leaves the status.
    StatusNeedsDisk,
    /// A write counts as done when it is sent.
    AnswerBeforeCatalog,
    /// A commit counts as durable without a sync.
    JournalNotSynced,
    /// A restart forgets the removals that the catalog lacks.
    RemovalsForgotten,
}

impl Planted {
    pub const ALL: [Planted; 5] = [
        Planted::RegistrationInSteps,
        Planted::StatusNeedsDisk,
        Planted::AnswerBeforeCatalog,
        Planted::JournalNotSynced,
        Planted::RemovalsForgotten,
    ];

    /// The first seed that notices it, and what it has found.
    #[must_use]
    pub fn find_breach(self) -> Option<(u64, String)> {
        (1..=2000).find_map(|seed| Some((seed, run(seed, self).breaches.into_iter().next()?)))
    }
}

#[must_use]
pub fn run(seed: u64, planted: Planted) -> Outcome {
    world::World::new(seed, planted).run()
}
