//! The members of a managed cluster over many years, with real certificates. Hosts are off for up to years, clocks jump,
//! keys rotate, and hosts are expelled and replaced.
//!
//! Invariants: a running member with a right clock has the current keys. Two members that were in gossip stay in it
//! during a rotation. An expelled host is refused, also with a certificate that it has forged from its disk.
//!
//! Not here: Raft, gossip and sockets. A server that can connect to the leader has its state.

mod host;
mod world;

use rand::RngExt as _;

use self::world::World;

const DAY: i64 = 86_400;
const YEAR: i64 = 365 * DAY;
const TICK: i64 = 5 * DAY;
const YEARS: i64 = 11;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Planted {
    Nothing,
    /// A listed key needs a valid certificate too.
    StrictDates,
    /// Expelling a server leaves the root alone.
    RootIsKept,
    /// A rotation does not wait for the members.
    HastyRotation,
}

/// What a run has gone through.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Figures {
    pub renewals: usize,
    /// Renewals of a certificate that had ended.
    pub late_renewals: usize,
    pub roots: usize,
    pub expulsions: usize,
    pub clock_jumps: usize,
    pub blackouts: usize,
}

pub fn run(seed: u64, members: usize, planted: Planted) -> Result<Figures, String> {
    let mut world = World::new(seed, members, planted);
    // Without an operator, the leader replaces the root by itself.
    let has_operator = seed % 2 == 1;

    for _ in 0..YEARS * YEAR / TICK {
        world.pass(TICK);
        world.disturb();
        if world.dice.random_ratio(1, 300) {
            world.black_out(YEAR);
        }

        let day = world.day();
        world.settle(has_operator).map_err(|breach| format!("day {day}: {breach}"))?;
    }
    Ok(world.figures)
}
