//! The budget and the heartbeats of one flow.

use super::{
    Append, BUDGET_MAX, BUDGET_MIN, Flow, HEARTBEAT_PRICE, LATE_NS, Mode, NOTICE_DELAY_NS, Position, ROUNDS_MAX,
};
use crate::Moment;

fn flow(mode: Mode, votes: bool) -> Flow {
    let mut flow = Flow::default();
    flow.observe(Position { mode, matched: 0, next: 1, votes }, Moment(0), 0);
    flow
}

/// Sends what the budget allows from an endless log, and acknowledges it. Returns the bytes.
fn round_trip(flow: &mut Flow, takes_ns: i64) -> u64 {
    let mut sent = 0;
    while let Some(Append::Entries(bytes)) = flow.take_append(u64::MAX, 0) {
        flow.appended(flow.position.next, bytes, 0);
        sent += bytes;
    }
    flow.observe(Position { matched: flow.position.next - 1, ..flow.position }, flow.now.after_ns(takes_ns), 0);
    sent
}

/// How many of 100 rounds in one tick are sent, if each is answered after `takes_ns`.
fn heartbeats(flow: &mut Flow, takes_ns: Option<i64>) -> usize {
    let mut sent = 0;
    for round in 1..=100 {
        flow.hold_heartbeat(round);
        let is_sent = flow.take_heartbeat().is_some();
        sent += usize::from(is_sent);
        if let Some(takes_ns) = takes_ns.filter(|_| is_sent) {
            flow.heartbeat_answered(round, flow.now.after_ns(takes_ns));
        }
    }
    sent
}

#[test]
fn budget_follows_the_speed_of_the_link() {
    let mut flow = flow(Mode::Replicate, true);
    for doublings in 0..9 {
        assert_eq!(round_trip(&mut flow, 1), BUDGET_MAX.min(BUDGET_MIN << doublings));
    }
    for halvings in 0..9 {
        assert_eq!(round_trip(&mut flow, LATE_NS), BUDGET_MIN.max(BUDGET_MAX >> halvings));
    }
}

#[test]
fn probe_is_repeated_without_entries_and_once_in_a_tick() {
    let mut flow = flow(Mode::Probe, true);
    for (tick, expected) in [(0, Some(Append::Guess)), (0, Some(Append::Empty)), (0, None), (1, Some(Append::Empty))] {
        flow.observe(flow.position, Moment(0), tick);
        flow.heartbeat_answered(0, Moment(0));
        assert_eq!(flow.take_append(9, 9), expected);
    }
}

#[test]
fn rounds_go_to_voters_that_keep_up() {
    assert_eq!(heartbeats(&mut flow(Mode::Replicate, true), Some(1)), 100);
    assert_eq!(heartbeats(&mut flow(Mode::Replicate, true), None), ROUNDS_MAX);
    assert_eq!(heartbeats(&mut flow(Mode::Replicate, false), Some(1)), 1);
    assert_eq!(heartbeats(&mut flow(Mode::Probe, true), Some(1)), 1);
}

#[test]
fn entries_pay_for_heartbeats() {
    let mut flow = flow(Mode::Replicate, true);
    flow.appended(1, 20 * HEARTBEAT_PRICE, 0);
    assert_eq!(heartbeats(&mut flow, Some(1)), 21);
}

#[test]
fn a_transfer_lasts_until_its_last_entry_is_acknowledged() {
    for (matched, expected) in [(1, 21), (2, 100)] {
        let mut flow = flow(Mode::Replicate, true);
        flow.appended(1, 19 * HEARTBEAT_PRICE, 0);
        flow.appended(2, HEARTBEAT_PRICE, 0);

        flow.observe(Position { matched, ..flow.position }, Moment(0), 0);
        assert_eq!(heartbeats(&mut flow, Some(1)), expected);
    }
}

#[test]
fn reads_do_not_wait_for_a_tick_during_a_snapshot_on_a_fast_link() {
    let mut flow = flow(Mode::Snapshot, true);
    assert_eq!(heartbeats(&mut flow, Some(10)), 1);
    assert_eq!(flow.deadline(), Some(Moment(160)));

    flow.observe(flow.position, Moment(160), 0);
    assert_eq!(flow.take_heartbeat(), Some(100));
    assert_eq!(flow.deadline(), None);
}

/// Sends and commits 20 entries, each `pause_ns` after the last commit. Returns how many commit notices were due at once.
fn prompt_notices(flow: &mut Flow, pause_ns: i64) -> usize {
    let mut notices = 0;
    for _ in 0..20 {
        let index = flow.position.next;
        flow.observe(flow.position, flow.now.after_ns(pause_ns), 0);
        flow.appended(index, 100, index - 1);

        flow.observe(Position { matched: index, ..flow.position }, flow.now, 0);
        if flow.take_append(index, index) == Some(Append::CommitNotice) {
            flow.appended(index, 0, index);
            notices += 1;
        }
    }
    notices
}

#[test]
fn only_writes_in_close_succession_carry_the_commit_notice() {
    let mut flow = flow(Mode::Replicate, true);
    assert_eq!(prompt_notices(&mut flow, NOTICE_DELAY_NS), 20);
    assert_eq!(prompt_notices(&mut flow, NOTICE_DELAY_NS / 2), 7);

    let due = flow.now.after_ns(NOTICE_DELAY_NS);
    assert_eq!(flow.deadline(), Some(due));
    flow.observe(flow.position, due, 0);
    assert_eq!(flow.take_append(40, 40), Some(Append::CommitNotice));
    assert_eq!(flow.deadline(), None);
}

#[test]
fn an_urgent_commit_notice_never_waits() {
    let mut flow = flow(Mode::Replicate, true);
    flow.set_urgent_through(20);
    assert_eq!(prompt_notices(&mut flow, 1), 20);
}
