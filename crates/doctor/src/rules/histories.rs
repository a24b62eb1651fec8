//! Servers of two histories. The other rules take all servers for one cluster, so their advice could destroy one.

use std::collections::BTreeSet;

use super::history_table;
use crate::facts::Facts;
use crate::kinds::{
    AWAITING_HISTORY, AWAITING_REPAIR, HISTORIES_DIFFER, Kind, NO_LEADER, NO_SERVERS, OFFLINE_DISCOVERY,
    PEER_UNREACHABLE, QUORUM_LOST, SERVER_BEHIND, SERVER_DOWN, SERVER_LEFT_OUT, SERVER_NOT_MEMBER, SEVERAL_LEADERS,
    STATE_DIVERGED, TOO_FEW_SERVERS,
};
use crate::{Finding, Report};

const MISLEADING: [&Kind; 11] = [
    &AWAITING_REPAIR,
    &NO_LEADER,
    &PEER_UNREACHABLE,
    &QUORUM_LOST,
    &SERVER_BEHIND,
    &SERVER_DOWN,
    &SERVER_LEFT_OUT,
    &SERVER_NOT_MEMBER,
    &SEVERAL_LEADERS,
    &STATE_DIVERGED,
    &TOO_FEW_SERVERS,
];
const DECIDE_FIRST: &str =
    "Deal with histories_differ first. Until then, remove no server and delete no data directory.";
pub(super) const LEFT_OUT: &str = "peers.json did not list it, and the survivors may have missed its expulsion";

/// Replaces the findings about servers that a recovery has left out, which follow from that.
pub(super) fn check_left_out(facts: &Facts, report: &mut Report) {
    let leaders = facts.servers.iter().filter_map(|server| server.facts()?.leader.as_ref());
    let names: BTreeSet<_> = leaders.flat_map(|leader| &leader.members.left_out_servers).collect();

    report.findings.retain(|finding| finding.code == HISTORIES_DIFFER.code || !names.contains(&finding.node));
    report.unchecked.retain(|unchecked| !names.contains(&unchecked.node));
    for name in names {
        report.add(&SERVER_LEFT_OUT, name, LEFT_OUT);
    }
}

/// A waiting client agent uses no server. Its other findings would say that none runs, or take the servers that
/// run for its cluster.
pub(super) fn check_waiting_client(facts: &Facts, report: &mut Report) {
    let Some(refusal) = facts.server_refusal() else { return };

    let is_misleading = |code: &str| code != SERVER_DOWN.code && MISLEADING.iter().any(|kind| kind.code == code);
    let is_explained = |code: &str| [OFFLINE_DISCOVERY.code, NO_SERVERS.code].contains(&code);
    report.findings.retain(|finding| !is_explained(&finding.code) && !is_misleading(&finding.code));
    report.add(&AWAITING_HISTORY, &facts.node, refusal);
    report.findings.rotate_right(1);
}

/// Call it after the other rules.
pub(super) fn put_first(facts: &Facts, report: &mut Report) {
    // Each server has a trouble for each server of another history. One finding says it all.
    let troubles: Vec<_> = report.findings.extract_if(.., |finding| finding.code == HISTORIES_DIFFER.code).collect();
    let Some(mut first) = troubles.into_iter().next() else { return };
    if let Some((cause, remedy)) = history_table::describe(facts) {
        first = Finding { node: String::new(), cause, remedy, ..first };
    }

    for finding in &mut report.findings {
        if MISLEADING.iter().any(|kind| kind.code == finding.code) {
            DECIDE_FIRST.clone_into(&mut finding.remedy);
            HISTORIES_DIFFER.manual.clone_into(&mut finding.manual);
        }
    }
    report.findings.insert(0, first);
}
