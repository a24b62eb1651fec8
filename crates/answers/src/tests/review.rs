//! The rounds in which the tokens of the lasting answers are read again.

use std::sync::Arc;
use std::time::Duration;

use state::health::HealthFilter;

use super::recovery::question;
use super::{Rig, failure, read, token_reading};
use crate::outage::Heard;
use crate::{Cause, Input, Read, TokenState};

const INTERVAL_MS: u64 = 30_000;

impl Rig {
    /// Each of these tokens has looked up the names 0, 1 and 2.
    fn reviewing(tokens: u8) -> Rig {
        let mut rig = Rig::new(1 << 20, 10);
        rig.answers.settings.review_interval = Some(Duration::from_millis(INTERVAL_MS));
        for token in 0..tokens {
            (0..3).for_each(|name| drop(rig.ask(read(name, token))));
        }

        rig.token_reads = 0;
        rig
    }

    /// The token may now read these services.
    fn restarted(&self, services: &[&str]) -> Rig {
        let mut rig = Rig::reviewing(0);
        rig.handle(Input::Loaded(Box::new(self.answers.snapshot(self.now, true))));
        rig.handle(Input::Servers { servers: 1, members: 2 });
        Rig { token: token_reading(services), ..rig }
    }

    /// Only the name 0 is looked up again.
    fn restarted_and_reviewed(&self, services: &[&str]) -> Rig {
        let mut rig = self.restarted(services);
        rig.ask(read(0, 0));
        rig.pass(INTERVAL_MS);
        rig.reply(|_| true, None);
        rig
    }

    /// The index of each name's answer for an outage. It is 0 without one.
    fn recalled(&self) -> [u64; 3] {
        [0, 1, 2].map(|name| self.answers.recall(&read(name, 0)).map_or(0, |basis| basis.answer.found.meta.index.0))
    }

    fn token_reads_in(&mut self, millis: u64) -> usize {
        (0..millis / 50).for_each(|_| self.pass(50));
        std::mem::take(&mut self.token_reads)
    }
}

#[test]
fn each_token_is_read_once_in_a_round_and_less_often_in_a_large_pool_or_an_outage() {
    let mut rig = Rig::reviewing(10);
    assert_eq!(rig.token_reads_in(INTERVAL_MS - 1000), 0);
    assert_eq!(rig.token_reads_in(2 * INTERVAL_MS), 20);
    assert!(rig.calls.is_empty());

    rig.handle(Input::Servers { servers: 1, members: 3000 });
    assert_eq!(rig.token_reads_in(4 * INTERVAL_MS), 4);

    rig.handle(Input::Probed { heard: Heard::Nothing, outrun: None });
    assert_eq!(rig.token_reads_in(4 * INTERVAL_MS), 0);
}

#[test]
fn after_a_loss_of_permissions_each_answer_is_read_again_or_dropped() {
    let down = Cause::Down(Heard::Nothing);
    for (second, expected) in [(None, [6, 6, 6]), (Some(Cause::Other), [6, 0, 6]), (Some(down), [6, 0, 0])] {
        let mut rig = Rig::reviewing(1);
        rig.token = token_reading(&["other"]);
        rig.index = 6;
        rig.pass(INTERVAL_MS);

        for outcome in [None, second.and_then(failure), None] {
            assert!(rig.calls.len() <= 1);
            rig.reply(|_| true, outcome);
        }
        assert_eq!(rig.recalled(), expected);

        assert_eq!(rig.token_reads_in(INTERVAL_MS + 1000), 2);
        assert!(rig.calls.is_empty(), "the new rules are known");
    }
}

#[test]
fn only_a_token_that_is_known_to_be_gone_loses_its_answers() {
    let anonymous = TokenState::Valid { expires: 1, rules: None };
    for (state, index, reads) in [(TokenState::Unread, 5, 3), (anonymous, 5, 3), (TokenState::Gone, 0, 1)] {
        let mut rig = Rig::reviewing(1);
        rig.token = state;

        assert_eq!(rig.token_reads_in(3 * INTERVAL_MS + 1000), reads);
        assert_eq!((rig.recalled(), rig.calls.len()), ([index; 3], 0));
    }
}

#[test]
fn loaded_answers_go_only_if_their_token_may_have_lost_something() {
    let known = Rig::reviewing(1);
    let mut unknown = Rig::reviewing(1);
    unknown.answers.tokens.set([0; _], 1, None);

    for (saved, edits, expected) in [
        (&known, [&["web"][..], &["web", "more"]], [5, 5, 5]),
        (&known, [&["web", "more"], &["web"]], [5, 0, 0]),
        (&unknown, [&["other"], &["other"]], [5, 0, 0]),
    ] {
        let once = saved.restarted_and_reviewed(edits[0]);
        assert_eq!(once.restarted_and_reviewed(edits[1]).recalled(), expected, "{edits:?}");
    }
}

#[test]
fn loaded_answers_are_reviewed_after_a_lookup_that_finds_nothing() {
    let mut rig = Rig { size: 0, ..Rig::reviewing(1).restarted(&["other"]) };
    rig.ask(read("new", 0));
    assert_eq!(rig.recalled(), [5; 3]);

    rig.pass(INTERVAL_MS);
    assert_eq!(rig.recalled(), [0; 3]);
}

#[test]
fn a_loaded_lookup_of_instances_is_read_again_with_the_token_of_another() {
    let lookup = |filter| Read { question: Arc::new(question(filter)), ..read("", 0) };
    let mut saved = Rig::reviewing(0);
    saved.ask(lookup(HealthFilter::OnlyPassing));

    let mut rig = saved.restarted(&["other"]);
    rig.ask(lookup(HealthFilter::All));
    rig.index = 6;
    rig.pass(INTERVAL_MS);
    (0..2).for_each(|_| rig.reply(|_| true, None));

    let indexes = rig.answers.saved_entries().map(|(_, entry)| entry.kept.as_ref().unwrap().found.meta.index.0);
    assert_eq!(Vec::from_iter(indexes), [6, 6]);
}

#[test]
fn kept_questions_count_against_the_memory() {
    let mut without = Rig::new(1 << 20, 10);
    (0..3).for_each(|name| drop(without.ask(read(name, 0))));

    assert_eq!(Rig::reviewing(1).answers.bytes()[0], without.answers.bytes()[0] + 3 * read(0, 0).question.bytes);
}
