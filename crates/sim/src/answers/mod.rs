//! Which answers a client agent gives, while its servers lag, freeze, die, lose their leader or are rebuilt.
//!
//! The agent's state machine, its file, the reports and the catalog are the production code. Life goes on during an
//! outage: instances fail and are redeployed, hosts move and are cut off, tokens expire and are deleted, the clock
//! jumps, and the agent restarts. Replies come late or never.
//!
//! The invariants are in `oracle.rs`.

mod clients;
mod oracle;
mod servers;
mod shell;
mod world;

use crate::cluster::figures::Outcome;

/// A rule that is broken on purpose, to show that the invariants notice it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Planted {
    Nothing,
    TokensShareEntries,
    RefusalsIgnored,
    ExpiryIgnored,
    DefaultReadsAreStale,
    WritesUnreported,
    /// A server that lags claims to be current.
    LagHidden,
    /// A correction lists what the hosts run now.
    InstancesAdded,
    IndexNotRaised,
    /// The time between two processes does not count as age.
    DowntimeIgnored,
    TicksLost,
    NoMemoryLimit,
    /// Blocking calls do not return for a change.
    ChangesLost,
    EmptyAnswersKept,
    UnreachableIsDead,
    ClusterUnreported,
}

impl Planted {
    /// Each with a word of the breach that must be reported.
    pub const ALL: [(Planted, &str); 15] = [
        (Planted::TokensShareEntries, "never given"),
        (Planted::RefusalsIgnored, "after its refusal"),
        (Planted::ExpiryIgnored, "after its expiry"),
        (Planted::DefaultReadsAreStale, "older than the read"),
        (Planted::WritesUnreported, "unconfirmed"),
        (Planted::LagHidden, "older one has replaced"),
        (Planted::InstancesAdded, "never given"),
        (Planted::IndexNotRaised, "without a higher index"),
        (Planted::DowntimeIgnored, "older than it says"),
        (Planted::TicksLost, "overdue"),
        (Planted::NoMemoryLimit, "bytes"),
        (Planted::ChangesLost, "long after the faults"),
        (Planted::EmptyAnswersKept, "empty"),
        (Planted::UnreachableIsDead, "still serves"),
        (Planted::ClusterUnreported, "another cluster"),
    ];

    /// The first seed that reports this breach, and its text.
    #[must_use]
    pub fn find_breach(self, word: &str) -> Option<(u64, String)> {
        (1..=300).find_map(|seed| Some((seed, run(seed, self).breaches.into_iter().find(|text| text.contains(word))?)))
    }
}

#[must_use]
pub fn run(seed: u64, planted: Planted) -> Outcome {
    world::World::new(seed, planted).run()
}
