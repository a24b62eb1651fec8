//! The router's decisions, one situation at a time.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::{Contact, KnownServer, Leader, Loss, Patience, Plan, Router, Step, Target, View};
use crate::Error;
use crate::rpc::limits::Exceeded;

const HOLD: Duration = Duration::from_secs(7);
const WRITE: Plan = Plan {
    needs_leader: true,
    is_repeatable: false,
    has_identity: false,
    hold: HOLD,
    blocks: Duration::ZERO,
    patience: Patience::Full,
};
const READ: Plan = Plan { is_repeatable: true, ..WRITE };
const WATCH: Plan = Plan { blocks: Duration::from_secs(300), ..READ };
const PROMPT: Plan = Plan { patience: Patience::None, ..READ };

fn address(name: char) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, name.to_ascii_lowercase() as u16))
}

/// One server per word. A capital has failed in gossip; `+` has answered a probe, and `-` has not.
fn servers(words: &str) -> Vec<KnownServer> {
    let server = |word: &str| {
        let name = word.chars().next().unwrap();
        let contact = match &word[1..] {
            "+" => Contact::Responds,
            "-" => Contact::Silent,
            _ => Contact::Unknown,
        };
        KnownServer { contact, ..KnownServer::new(name.into(), address(name), name.is_lowercase()) }
    };
    words.split_whitespace().map(server).collect()
}

fn following(leader: Leader) -> View<'static> {
    View::Server { leads: false, leader, detour: None, has_left: false }
}

fn refused() -> Error {
    Error::Unreachable("connection refused".to_owned())
}

/// Runs a call whose attempts all fail at once. Returns its steps (`.` is a pause), its error and its duration.
fn run(plan: Plan, view: View<'_>, errors: &[Error]) -> (String, Error, Duration) {
    let (mut router, mut steps, mut now) = (Router::new(plan), String::new(), Duration::ZERO);
    let mut errors = errors.iter().chain(errors.last().into_iter().cycle());
    for _ in 0..10_000 {
        match router.next(view, now, || 0.0) {
            Step::Try(target) => {
                steps.push(match target {
                    Target::Here => '@',
                    Target::There(address) => char::from(u8::try_from(address.port()).unwrap()),
                });
                router.failed(target, errors.next().unwrap().clone(), now);
            }
            Step::Wait(pause) => {
                steps.push('.');
                now += pause;
            }
            Step::Fail(error) => return (steps, error, now),
        }
    }
    panic!("the call does not end: {steps}")
}

#[test]
fn a_write_that_may_have_been_executed_is_not_sent_again() {
    let known = servers("a b c");
    for view in [View::Client(&known), View::Datacenter(&known), following(Leader::Other(address('a')))] {
        for error in [Error::abandoned(), Error::TimedOut, Error::LeadershipLost, Error::other("unknown")] {
            assert_eq!(run(WRITE, view, std::slice::from_ref(&error)), ("a".to_owned(), error, Duration::ZERO));
        }
    }
}

#[test]
fn a_client_tries_each_server_once_and_without_a_pause() {
    assert_eq!(
        run(WRITE, View::Client(&servers("a- b c")), &[refused()]),
        ("bca".to_owned(), refused(), Duration::ZERO)
    );
    assert_eq!(run(READ, View::Client(&[]), &[]).1.to_string(), "No known Consul servers");
}

#[test]
fn a_call_that_needs_the_leader_goes_there_first() {
    let first = |plan, words| {
        let mut known = servers(words);
        known[2].leads = true;
        run(plan, View::Client(&known), &[refused()]).0
    };
    let stale = Plan { needs_leader: false, ..READ };
    assert_eq!([WRITE, READ, WATCH, stale].map(|plan| first(plan, "a b c")), ["cab", "cab", "abc", "abc"]);
    assert_eq!(first(READ, "a b c-"), "abc");
}

#[test]
fn an_election_is_waited_for_until_the_hold_timeout() {
    let known = servers("a b");
    let overloaded = Error::RateLimited(Exceeded::Server);
    for (view, error) in [
        (View::Client(&known), Error::NoLeader),
        (View::Client(&known), overloaded),
        (following(Leader::Unknown), Error::NoLeader),
        (following(Leader::This), Error::NoLeader),
    ] {
        let (steps, last, took) = run(WRITE, view, std::slice::from_ref(&error));
        assert!(last == error && took < HOLD && took > HOLD - Duration::from_secs(1), "{steps} {last} {took:?}");
    }
    // Every server gets another chance after a pause.
    assert_eq!(run(WRITE, View::Client(&known), &[refused(), Error::NoLeader, refused()]).0, "ab.ab");
}

#[test]
fn a_restart_is_waited_for_and_not_for_long() {
    let (steps, error, took) = run(READ, View::Client(&servers("a")), &[Error::abandoned(), refused()]);
    assert!(error == refused() && took >= HOLD / 16 && took < Duration::from_secs(1), "{steps} {took:?}");
}

#[test]
fn a_server_answers_itself_if_it_may() {
    let denied = [Error::other("no")];
    let leading = View::Server { leads: true, leader: Leader::This, detour: None, has_left: false };
    assert_eq!(run(WRITE, leading, &denied).0, "@");
    assert_eq!(run(Plan { needs_leader: false, ..READ }, following(Leader::Other(address('a'))), &denied).0, "@");
    assert_eq!(run(READ, following(Leader::Other(address('a'))), &[refused()]).1, Error::NoLeader);
}

#[test]
fn only_the_first_agent_keeps_a_watch_through_a_long_outage() {
    let outage = |plan, has_left| {
        run(plan, View::Server { leads: false, leader: Leader::Unknown, detour: None, has_left }, &[]).2
    };
    let forwarded = Plan { patience: Patience::Forwarded, ..WATCH };
    assert!(outage(WATCH, false) > WATCH.blocks);
    assert!(outage(forwarded, false) < HOLD);
    assert_eq!(outage(forwarded, true), Duration::ZERO);
}

#[test]
fn a_read_moves_to_a_new_leader_even_after_its_deadline() {
    let (mut router, old, new) = (Router::new(READ), address('a'), address('b'));
    let lost = [Leader::Other(old), Leader::Unknown, Leader::Other(new), Leader::This];
    assert_eq!(lost.map(|leader| router.is_lost(following(leader), old)), [false, false, true, true]);
    router.failed(Target::There(old), Error::abandoned(), 2 * HOLD);
    assert_eq!(router.next(following(Leader::Other(new)), 2 * HOLD, || 0.0), Step::Try(Target::There(new)));
}

#[test]
fn failed_servers_of_another_datacenter_are_skipped_until_they_respond() {
    let tried = |plan, known| run(plan, View::Datacenter(&servers(known)), &[refused()]);
    assert_eq!(tried(WRITE, "A B- C"), (String::new(), Error::DatacenterDown, Duration::ZERO));
    assert_eq!(tried(WRITE, "a- B+ C d"), ("dba".to_owned(), Error::DatacenterDown, Duration::ZERO));
    assert_eq!(tried(PROMPT, "a- B+ C d").0, "db");
    assert_eq!(tried(READ, "").1, Error::NoPath);
}

#[test]
fn a_silent_server_is_lost_only_for_a_prompt_call_to_another_datacenter() {
    let is_lost = |plan, known| Router::new(plan).is_lost(View::Datacenter(&servers(known)), address('a'));
    assert_eq!(
        ["a b", "a- b", "a- b-", "A+ b", "A", "b"].map(|known| is_lost(READ, known)),
        [false, false, false, false, true, true]
    );
    assert!(is_lost(PROMPT, "a- b-"));
    assert!(!Router::new(PROMPT).is_lost(View::Client(&servers("a-")), address('a')));
}

#[test]
fn a_second_server_may_not_hold_a_call_again() {
    let known = servers("a b");
    let is_late = |plan, seconds| {
        let now = Duration::from_secs(seconds);
        let mut router = Router::new(plan);
        router.failed(Target::There(address('a')), Error::NoLeader, now);

        let steps = [(); 2].map(|()| router.next(View::Client(&known), now, || 0.0));
        assert!(matches!(steps, [Step::Wait(_), Step::Try(_)]), "{steps:?}");
        router.is_late()
    };

    assert_eq!([1, 2, 6].map(|seconds| is_late(WRITE, seconds)), [false, true, true]);
    assert_eq!([6, 300, 303].map(|seconds| is_late(WATCH, seconds)), [false, false, true]);
}

#[test]
fn the_attempts_of_a_call_share_its_patience_with_new_connections() {
    let known = servers("a b");
    let seconds_left = |plan, error, failed_at| {
        let now = Duration::from_secs(failed_at);
        let mut router = Router::new(plan);
        router.failed(Target::There(address('a')), error, now);

        assert_eq!(router.next(View::Client(&known), now, || 0.0), Step::Try(Target::There(address('b'))));
        router.dial_patience().as_secs()
    };

    assert_eq!([0, 3, 10].map(|second| seconds_left(WRITE, refused(), second)), [9, 6, 0]);
    assert_eq!([READ, WATCH].map(|plan| seconds_left(plan, Error::abandoned(), 33)), [0, 9]);
}

#[test]
fn only_a_call_that_began_just_after_the_loss_of_the_leader_waits_longer() {
    let last_pause = |plan, was_leader, began_after| {
        let mut router = Router::new(plan);
        router.extend(Loss { ago: HOLD + Duration::from_secs(began_after), was_leader }, HOLD);

        let mut waits = |second| router.next(following(Leader::Unknown), Duration::from_secs(second), || 0.0);
        (0..40).take_while(|second| matches!(waits(*second), Step::Wait(_))).last()
    };

    assert_eq!([1, 10, 11].map(|second| last_pause(WRITE, false, second)), [Some(26), Some(17), Some(6)]);
    assert_eq!([1, 7, 9].map(|second| last_pause(WRITE, true, second)), [Some(14), Some(8), Some(6)]);
    assert_eq!(last_pause(Plan { patience: Patience::Forwarded, ..WRITE }, false, 1), Some(6));
}
