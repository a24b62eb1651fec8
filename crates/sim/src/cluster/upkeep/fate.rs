//! The failure scenarios that a run applies to each server in turn.

use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::cluster::plan::Planted;
use crate::cluster::world::SECOND;

/// The interval between back-to-back failures; longer than an election.
const RELAY: u64 = 8 * SECOND;
/// The interval between back-to-back leaves; longer than both an election and a leave.
const LEAVING_RELAY: u64 = 12 * SECOND;
/// A server that leaves runs on for this long, as agents do, so that the others can remove it.
pub(super) const LEAVING: u64 = 5 * SECOND;
/// How long a failed server remains a voter, in runs that wait for its removal.
pub(super) const SHORT_PATIENCE: u64 = 10 * SECOND;

/// A failure scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// `kill -9`, and started again; the next one follows after the pause.
    Killed { pause: u64 },
    /// Killed, and started again at the moment when the next one is killed: it is needed at once.
    Relayed,
    /// It leaves, and comes back with its disk at the moment when the next one leaves.
    Leaves,
    /// Killed, and while it is down the next one leaves and returns.
    LeavesWhileOneIsDown,
    /// Killed, and comes back at another address.
    Moves,
    /// Killed, and comes back with an empty disk. The next one waits until all are voters.
    Reinstalled,
    /// Killed for good; another machine takes its place. The next one waits until all are voters.
    Replaced,
    /// Killed, and comes back after it has lost its vote. The next one waits until all are voters.
    Expelled,
}

/// How a server ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Killed,
    Left,
    Moved,
    Reinstalled,
    Replaced,
}

/// What happens to one server.
pub(super) struct Turn {
    pub end: End,
    /// How long its process is down.
    pub down: u64,
    /// The delay before the next server fails.
    pub pause: u64,
}

impl Fate {
    pub(super) fn of(seed: u64, planted: Planted) -> Self {
        match planted {
            Planted::FailedLoseVotes => Fate::Relayed,
            Planted::ReturnedWait => Fate::Leaves,
            Planted::ReinstalledAreStrangers => Fate::Reinstalled,
            Planted::MovesGoUnnoticed => Fate::Moves,
            Planted::LivingAreForcedOut => Fate::Killed { pause: 15 * SECOND },
            _ => match seed % 10 {
                0 => Fate::Killed { pause: SECOND },
                1 => Fate::Killed { pause: 5 * SECOND },
                2 => Fate::Killed { pause: 15 * SECOND },
                3 => Fate::Leaves,
                4 => Fate::Moves,
                5 => Fate::Relayed,
                6 => Fate::Reinstalled,
                7 => Fate::Replaced,
                8 => Fate::Expelled,
                _ => Fate::LeavesWhileOneIsDown,
            },
        }
    }

    pub(super) fn turn(self, number: usize, dice: &mut StdRng) -> Turn {
        let (end, pause) = match self {
            Fate::Killed { pause } => (End::Killed, pause),
            Fate::Relayed => (End::Killed, RELAY),
            Fate::Leaves => (End::Left, LEAVING_RELAY),
            Fate::LeavesWhileOneIsDown if number.is_multiple_of(2) => (End::Killed, 4 * SECOND),
            Fate::LeavesWhileOneIsDown => (End::Left, 24 * SECOND),
            Fate::Moves => (End::Moved, 6 * SECOND),
            Fate::Reinstalled => (End::Reinstalled, 6 * SECOND),
            Fate::Replaced => (End::Replaced, 6 * SECOND),
            Fate::Expelled => (End::Killed, SHORT_PATIENCE + 6 * SECOND),
        };
        let down = match self {
            Fate::Relayed => RELAY,
            Fate::Leaves => LEAVING_RELAY - LEAVING,
            // It stays away until the other one has been back for longer than an election.
            Fate::LeavesWhileOneIsDown if end == End::Killed => 20 * SECOND,
            Fate::LeavesWhileOneIsDown => SECOND,
            Fate::Expelled => SHORT_PATIENCE + 4 * SECOND,
            _ => dice.random_range(pause / 10..pause / 2),
        };
        Turn { end, down, pause }
    }

    /// Whether the next failure waits until all servers are voters.
    pub(super) fn waits_for_votes(self) -> bool {
        matches!(self, Fate::Reinstalled | Fate::Replaced | Fate::Expelled)
    }
}
