//! A model of gossip: each machine's view of the others lags behind reality and is occasionally wrong.

use rand::RngExt as _;
use rand::rngs::StdRng;
use replica::leader::Status;

use crate::cluster::figures::Counter;
use crate::cluster::world::{MILLISECOND, SECOND};

/// The probability per step that a live member is marked as failed.
const FALSE_ALARM: f64 = 0.00002;
/// The probability per step that a machine stops receiving gossip for a while.
const DEAFNESS: f64 = 0.00005;

/// The gossiped state of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Belief {
    pub name: String,
    pub id: String,
    pub address: u8,
    pub status: Status,
}

/// The actual state of a machine.
pub(super) struct MachineState {
    /// What it advertises while it is running and not leaving.
    pub alive: Option<Belief>,
    /// It has said that it leaves, or was made to leave.
    pub has_left: bool,
}

/// How wrong gossip may be.
#[derive(Debug, Clone, Copy)]
pub(super) struct Errors {
    /// The maximum duration of an error; zero disables errors.
    pub span_max: u64,
    /// The status wrongly assigned to live members.
    pub taken_for: Status,
}

/// One machine's view of every machine, and when each entry will be updated.
#[derive(Debug, Default)]
pub(super) struct Rumours {
    beliefs: Vec<(Option<Belief>, Option<u64>)>,
    deaf_until: u64,
}

impl Rumours {
    pub(super) fn of(&self, machine: usize) -> Option<&Belief> {
        self.beliefs.get(machine)?.0.as_ref()
    }

    /// Advances the view of machine `own` by one step, and returns the errors injected.
    pub(super) fn follow(
        &mut self,
        own: usize,
        facts: &[MachineState],
        now: u64,
        errors: Errors,
        dice: &mut StdRng,
    ) -> Option<Counter> {
        self.beliefs.resize(facts.len(), (None, None));
        let mut tried = None;
        if errors.span_max == 0 {
            self.deaf_until = 0;
        } else if dice.random_bool(DEAFNESS) {
            self.deaf_until = now + dice.random_range(0..errors.span_max);
            tried = Some(Counter::Deafness);
        }
        for (of, (fact, (belief, due))) in facts.iter().zip(&mut self.beliefs).enumerate() {
            let heard = fact.alive.as_ref().filter(|_| of == own || now >= self.deaf_until);
            let gone = if fact.has_left { Status::Left } else { Status::Failed };
            let is_true = match (heard, &*belief) {
                (heard @ Some(_), known) => heard == known.as_ref(),
                (None, Some(known)) => known.status == gone,
                (None, None) => true,
            };
            if is_true {
                *due = None;
                if of != own && heard.is_some() && errors.span_max > 0 && dice.random_bool(FALSE_ALARM) {
                    *belief = belief.take().map(|belief| Belief { status: errors.taken_for, ..belief });
                    *due = Some(now + dice.random_range(20 * MILLISECOND..errors.span_max));
                    tried = Some(Counter::FalseAlarms);
                }
                continue;
            }
            let delay = match heard {
                _ if of == own => 0,
                None if gone == Status::Failed => dice.random_range(800 * MILLISECOND..4 * SECOND),
                _ => dice.random_range(20..600) * MILLISECOND,
            };
            if *due.get_or_insert(now + delay) <= now {
                *due = None;
                *belief = match heard {
                    Some(alive) => Some(alive.clone()),
                    None => belief.take().map(|belief| Belief { status: gone, ..belief }),
                };
            }
        }
        tried
    }
}
