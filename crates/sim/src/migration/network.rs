//! Calls between Consul's servers and the bridge. Both a call and its answer may be late or lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bridge::{Answer, Call, Identity, Question};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::ledger::Writes;

const TIMEOUT: Duration = Duration::from_secs(2);
const LATE_MS_MAX: u64 = 4000;

/// What a machine receives.
pub(super) enum Letter {
    /// `snapshot` is empty unless the question is a snapshot.
    Question {
        number: u64,
        from: Identity,
        question: Question,
        snapshot: Writes,
    },
    Answer(Call, Answer),
}

enum Event {
    Arrives { from: String, to: String, letter: Letter },
    Returns { number: u64, answer: Answer },
    TimesOut(u64),
}

/// Machines are named by their addresses.
pub(super) struct Network {
    pub now: Duration,
    pub dice: StdRng,
    /// The share of messages that take seconds.
    pub lateness: f64,
    /// Links that drop messages: the sender and the receiver.
    pub cut: BTreeSet<(String, String)>,
    events: BTreeMap<(Duration, u64), Event>,
    /// The calls without an answer, and their callers.
    open: BTreeMap<u64, (String, Call)>,
    count: u64,
}

impl Network {
    pub(super) fn new(dice: StdRng) -> Self {
        let (cut, events, open) = Default::default();
        Network { now: Duration::ZERO, dice, lateness: 0.0, cut, events, open, count: 0 }
    }

    /// A random time in the future.
    pub(super) fn within(&mut self, milliseconds: std::ops::Range<u64>) -> Duration {
        self.now + Duration::from_millis(self.dice.random_range(milliseconds))
    }

    fn schedule(&mut self, at: Duration, event: Event) {
        self.count += 1;
        self.events.insert((at, self.count), event);
    }

    fn send(&mut self, event: Event) {
        let limit = if self.dice.random_bool(self.lateness) { LATE_MS_MAX } else { 20 };
        let at = self.within(0..limit);
        self.schedule(at, event);
    }

    pub(super) fn call(&mut self, from: &Identity, call: Call, snapshot: Writes) {
        let number = self.count;
        let letter = Letter::Question { number, from: from.clone(), question: call.question.clone(), snapshot };
        self.send(Event::Arrives { from: from.address.clone(), to: call.to.address.clone(), letter });
        self.schedule(self.now + TIMEOUT, Event::TimesOut(number));
        self.open.insert(number, (from.address.clone(), call));
    }

    pub(super) fn reply(&mut self, number: u64, answer: Answer) {
        self.send(Event::Returns { number, answer });
    }

    /// A crashed machine gets no answers. Its calls may still arrive.
    pub(super) fn forget(&mut self, address: &str) {
        self.open.retain(|_, (caller, _)| caller != address);
    }

    /// The next letter that is due, and its receiver.
    pub(super) fn deliver(&mut self) -> Option<(String, Letter)> {
        while let Some(event) = self.events.first_entry().filter(|event| event.key().0 <= self.now) {
            let (number, answer) = match event.remove() {
                Event::Arrives { from, to, .. } if self.cut.contains(&(from.clone(), to.clone())) => continue,
                Event::Arrives { to, letter, .. } => return Some((to, letter)),
                Event::Returns { number, .. } if self.is_cut_off(number) => continue,
                Event::Returns { number, answer } => (number, answer),
                Event::TimesOut(number) => (number, Answer::Failed),
            };
            if let Some((caller, call)) = self.open.remove(&number) {
                return Some((caller, Letter::Answer(call, answer)));
            }
        }
        None
    }

    fn is_cut_off(&self, number: u64) -> bool {
        self.open
            .get(&number)
            .is_some_and(|(caller, call)| self.cut.contains(&(call.to.address.clone(), caller.clone())))
    }
}
