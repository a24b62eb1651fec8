//! Cached answers whose token is edited.

use state::Index;

use super::{Rig, cached, failure, read, rules_for};
use crate::{CacheControl, Caching, Cause, Read, Refresh, Rights};

/// A cached read whose token may read these services.
fn lookup(version: u64, services: &[&str], is_followed: bool) -> Read {
    let read = cached("web", version);
    let rights = Some(Rights { version, discovery: Some(rules_for(services)) });
    let refresh = if is_followed { Refresh::Followed } else { Refresh::OnRequest(CacheControl::default()) };
    let key = read.caching.as_ref().unwrap().key;

    Read { caching: Some(Box::new(Caching { key, rights, refresh })), ..read }
}

impl Rig {
    /// It has cached the index 5 for a token that may read "web". The server is now at 6.
    fn edited(size: usize, is_followed: bool) -> Rig {
        let mut rig = Rig::new(1 << 20, size);
        rig.ask(lookup(1, &["web"], is_followed));
        Rig { index: 6, ..rig }
    }

    /// The index that each read has ended with. It is 0 for an error.
    fn indexes(&mut self) -> Vec<u64> {
        self.ended.drain(..).map(|answer| answer.map_or(0, |answer| answer.found.meta.index.0)).collect()
    }
}

#[test]
fn a_cached_answer_outlives_a_failed_call_only_if_its_token_has_lost_nothing() {
    for (services, outcome, expected) in [
        (&["web", "more"][..], None, 6),
        (&["web", "more"], Some(Cause::Other), 5),
        (&["web", "more"], Some(Cause::Refused), 0),
        (&["more"], Some(Cause::Other), 0),
    ] {
        for is_followed in [true, false] {
            let mut rig = Rig::edited(0, is_followed);
            rig.begin(lookup(2, services, is_followed));
            rig.reply(|call| call.min_index.is_zero(), outcome.and_then(failure));

            assert_eq!(rig.indexes(), [expected], "{services:?} {outcome:?} {is_followed}");
        }
    }
}

#[test]
fn a_gain_delays_readers_for_a_second_at_most_and_is_fetched_when_the_server_is_back() {
    for is_followed in [true, false] {
        let mut rig = Rig::edited(0, is_followed);
        let read = || lookup(2, &["web", "more"], is_followed);
        rig.begin(read());
        rig.pass(1000);
        rig.begin(read());
        assert_eq!(rig.indexes(), [5, 5]);

        rig.reply(|_| true, failure(Cause::Other));
        rig.pass(1000);
        rig.reply(|_| true, None);
        rig.begin(read());
        assert_eq!((rig.indexes(), rig.calls.len()), (vec![6], usize::from(is_followed)));
    }
}

#[test]
fn an_answer_on_request_is_fetched_again_only_if_the_edit_may_add_to_it() {
    for (size, services, is_followed, expected) in [
        (10, &["web", "more"][..], false, 5),
        (0, &["web"], false, 5),
        (0, &["web", "more"], false, 6),
        (10, &["web"], true, 6),
    ] {
        let answer = Rig::edited(size, is_followed).ask(lookup(2, services, is_followed));
        assert_eq!(answer.found.meta.index.0, expected, "{size} {services:?}");
    }
}

#[test]
fn a_watcher_from_before_a_gain_keeps_waiting_while_the_calls_fail() {
    let mut rig = Rig::edited(10, true);
    rig.begin(Read { min_index: Index(5), ..lookup(1, &["web"], true) });
    rig.begin(lookup(2, &["web", "more"], true));
    rig.reply(|_| true, failure(Cause::Other));
    assert_eq!(rig.indexes(), [5]);

    rig.pass(1000);
    rig.reply(|_| true, None);
    assert_eq!(rig.indexes(), [6]);
}

#[test]
fn an_edit_that_ends_a_refresh_also_changes_the_answer_for_an_outage() {
    for (old_size, new_size, is_read_between) in [(0, 10, false), (10, 20, false), (10, 20, true), (20, 10, false)] {
        let mut rig = Rig::new(1 << 20, old_size);
        rig.ask(cached("web", 1));
        rig.pass(2000);
        if is_read_between {
            rig.ask(read("web", 0));
        }

        // The index stays the same.
        rig.size = new_size;
        rig.reply(|_| true, None);
        rig.reply(|call| call.min_index.is_zero(), None);

        let saved = rig.answers.recall(&read("web", 0)).map(|basis| basis.answer.found.response.body.bytes.len());
        assert_eq!(saved, Some(new_size), "{old_size} {is_read_between}");
        assert_eq!(Vec::from_iter(rig.calls.iter().map(|call| call.min_index)), [Index(5)]);
    }
}
