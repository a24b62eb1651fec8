//! The answers that wait until the catalog has their change.
//!
//! Invariants: every change that has taken effect is answered here, so none can skip the wait. The wait has a limit,
//! and is short while the servers do not answer.

use std::collections::VecDeque;
use std::time::Duration;

use super::Effect;
use crate::sync::{Item, Sync};
use crate::{Local, Now};

/// While the servers do not answer, a change waits this long for a call that finds them back.
const CUT_OFF_PATIENCE: Duration = Duration::from_millis(500);
/// The same registration again is written too, in case another client has removed it from the catalog. That is rare, so
/// slow servers may hardly delay its answer.
const REPEAT_PATIENCE: Duration = Duration::from_millis(50);

/// A request whose change has taken effect.
#[derive(Debug)]
pub(super) struct Waiter {
    pub ticket: u64,
    /// The catalog must have these records as of `version`.
    pub items: Vec<Item>,
    pub version: u64,
    /// It also waits for those that it has only repeated.
    pub awaits_repeats: bool,
}

#[derive(Debug, Default)]
pub(super) struct Answers {
    /// With the start of the wait, the oldest first.
    waiting: VecDeque<(Duration, Waiter)>,
}

impl Answers {
    pub(super) fn add(&mut self, waiter: Waiter, now: Now) {
        self.waiting.push_back((now.uptime, waiter));
    }

    pub(super) fn deadline(&self, local: &Local, sync: &Sync) -> Option<Duration> {
        let repeating = self.waiting.iter().find(|(_, waiter)| waiter.awaits_repeats);
        repeating.map(|(since, _)| *since + REPEAT_PATIENCE).into_iter().chain(self.end_of_patience(local, sync)).min()
    }

    fn end_of_patience(&self, local: &Local, sync: &Sync) -> Option<Duration> {
        let patience = local.settings.catalog_patience;
        let patience = if sync.is_cut_off() { patience.min(CUT_OFF_PATIENCE) } else { patience };
        self.waiting.front().map(|(since, _)| *since + patience)
    }

    pub(super) fn poll(&mut self, local: &Local, sync: &mut Sync, now: Now, effects: &mut Vec<Effect>) {
        let mut answer = |waiter: &Waiter| effects.push(Effect::Answer { ticket: waiter.ticket, result: Ok(()) });
        self.waiting.retain_mut(|(since, waiter)| {
            waiter.awaits_repeats &= now.uptime < *since + REPEAT_PATIENCE;
            let is_done = |item: &mut Item| {
                sync.is_settled(local, item, waiter.version) && !(waiter.awaits_repeats && sync.is_repeating(item))
            };

            // A large change has many records. Each is looked at only until it is settled.
            while waiter.items.pop_if(is_done).is_some() {}
            if waiter.items.is_empty() {
                answer(waiter);
            }
            !waiter.items.is_empty()
        });
        while self.end_of_patience(local, sync).is_some_and(|deadline| deadline <= now.uptime) {
            sync.note_silence();
            self.waiting.pop_front().iter().for_each(|(_, waiter)| answer(waiter));
        }
    }
}
