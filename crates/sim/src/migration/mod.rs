//! A live migration from one seed: take-overs and roll-backs under load, with crashes and partitions at every step.
//!
//! The bridge and the replica that applies its journal are the shipped ones. Consul's servers are a model (`consul`).
//! The invariants are in `ledger`. After the faults, both a take-over and a roll-back must succeed.

mod consul;
mod curule;
mod ledger;
mod network;
mod world;

use std::collections::BTreeMap;

use bridge::message::Request;
use bridge::{Change, Effects, Phase, Question};

pub use self::world::run;

/// A rule that is broken on purpose, to check that the invariants notice it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Planted {
    Nothing,
    /// Curule applies Consul's entries before they are committed.
    AppliesEarly,
    /// Curule acknowledges writes as soon as the bridge has won, before Consul's servers are demoted.
    LeadsWithoutDemotion,
    /// The bridge commits a configuration without the majority of the one before.
    CommitsAlone,
    /// As a candidate, the bridge claims to have a newer log.
    ClaimsNewerLog,
    /// The bridge votes without comparing logs.
    VotesForAnyLog,
    /// Curule acknowledges writes after a roll-back has begun.
    WritesWhileRollingBack,
}

impl Planted {
    pub const ALL: [Planted; 6] = [
        Planted::AppliesEarly,
        Planted::LeadsWithoutDemotion,
        Planted::CommitsAlone,
        Planted::ClaimsNewerLog,
        Planted::VotesForAnyLog,
        Planted::WritesWhileRollingBack,
    ];

    fn distort(self, effects: &mut Effects) {
        match (self, effects.changes.last()) {
            (Planted::LeadsWithoutDemotion, _) if effects.changes.contains(&Change::Lead) => {
                effects.changes.push(Change::Phase(Phase::Leading));
            }
            (Planted::CommitsAlone, Some(Change::Configure(_))) | (Planted::AppliesEarly, Some(Change::Append(_))) => {
                effects.changes.push(Change::Commit(u64::MAX))
            }
            (Planted::ClaimsNewerLog, _) => {
                for call in &mut effects.calls {
                    if let Question::Raft(Request::Vote(vote)) = &mut call.question {
                        vote.last.term = vote.term;
                    }
                }
            }
            _ => {}
        }
    }

    /// The first seed that notices it, and the broken invariant.
    #[must_use]
    pub fn find_breach(self) -> Option<(u64, String)> {
        (1..=RULE_SEEDS).find_map(|seed| Some((seed, run(seed, self).0.breaches.into_iter().next()?)))
    }
}

/// Some broken rules need two faults at the same moment.
const RULE_SEEDS: u64 = 2000;

/// How often each step of the protocol has met each fault.
pub type Coverage = BTreeMap<(String, Fault), u64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    BridgeCrashes,
    ConsulCrashes,
    Partition,
}

impl Fault {
    pub const ALL: [Fault; 3] = [Fault::BridgeCrashes, Fault::ConsulCrashes, Fault::Partition];
}
