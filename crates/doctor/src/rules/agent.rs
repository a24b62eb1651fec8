//! What one agent says about itself: its troubles, process, certificates and tokens.

use wire::time::GoTime;

use super::span;
use crate::facts::{AgentFacts, Certificate, CheckRuns, Facts, Gossip, Process, Server, Token, Trouble};
use crate::kinds::{
    self, ANSWERS_NOT_SAVED, CERTIFICATE_EXPIRED, CERTIFICATE_EXPIRING, CERTIFICATE_NOT_YET_VALID, CHECKS_LATE,
    DUPLICATE_NODE, Kind, LATER_TROUBLE, LOG_BLOCKED, MESH_CERTIFICATE_EXPIRING, MESH_CERTIFICATE_INVALID,
    OFFLINE_DISCOVERY, PACKET_LOSS, PEER_UNREACHABLE, REGISTRATIONS_NOT_STORED, RELOAD_FAILED, RENEWAL_FAILED,
    TOKEN_EXPIRING, TOKEN_LACKS_PERMISSION, TOKEN_REJECTED,
};
use crate::{Report, Unchecked};

/// How many seconds before an expiry the warning begins at most.
const NOTICE_MAX: i64 = 30 * 86_400;
/// Of 32 probes. Fewer may come from one member that has paused.
const LATE_PROBES_MIN: u32 = 5;
/// Fewer late runs, or a smaller part of all runs, may come from one short pause of the process.
const LATE_RUNS_MIN: u64 = 10;
const LATE_RUNS_DIVISOR: u64 = 4;

pub(super) fn check(node: &str, own: &AgentFacts, facts: &Facts, report: &mut Report) {
    for trouble in own.server.iter().flat_map(|server| &server.troubles) {
        check_trouble(node, trouble, facts, report);
    }
    check_process(node, &own.process, report);
    for certificate in &own.certificates {
        check_certificate(node, certificate, own.now, report);
    }
    for token in &own.tokens {
        check_token(node, token, own.now, report);
    }
    report.unchecked.extend(own.unchecked.iter().map(|it| Unchecked { node: node.to_owned(), ..it.clone() }));
}

fn check_trouble(node: &str, Trouble { kind, peer, cause }: &Trouble, facts: &Facts, report: &mut Report) {
    // A server that has taken a dead one's address has two entries with it.
    let other = facts.servers.iter().find(|server| server.address == *peer && server.name != node);
    // That server has a finding of its own.
    if kind == PEER_UNREACHABLE.code && other.is_some_and(|other| other.gossip != Gossip::Alive || is_resting(other)) {
        return;
    }
    let cause = match other {
        Some(other) => format!("{} at {peer}: {cause}", other.name),
        None if peer.is_empty() => cause.clone(),
        None => format!("{peer}: {cause}"),
    };
    report.add(kinds::find(kind).unwrap_or(&LATER_TROUBLE), node, cause);
    if let Some(added) = report.findings.last_mut() {
        kind.clone_into(&mut added.code);
    }
}

/// Whether a server ignores Raft's messages because of its disk.
fn is_resting(server: &Server) -> bool {
    let mut troubles = server.facts().into_iter().flat_map(|facts| &facts.troubles);
    troubles.any(|trouble| matches!(trouble.kind.as_str(), "disk_hung" | "disk_failing" | "disk_full"))
}

fn check_process(node: &str, process: &Process, report: &mut Report) {
    let Process {
        saved_answers_age_seconds: _,
        saved_answers_fault,
        server_refusal: _,
        has_failed_reload,
        blocked_logs,
        storage_fault,
        late_probes,
        doubles,
        renewal_fault,
        answers_offline,
        check_runs,
    } = process;
    check_lateness(node, check_runs, report);
    if *has_failed_reload {
        report.add(&RELOAD_FAILED, node, "its files were refused, or could not be applied");
    }
    if !blocked_logs.is_empty() {
        report.add(&LOG_BLOCKED, node, format!("writes hang or fail for {}", blocked_logs.join(" and ")));
    }
    if !storage_fault.is_empty() {
        report.add(&REGISTRATIONS_NOT_STORED, node, storage_fault);
    }
    if !saved_answers_fault.is_empty() {
        report.add(&ANSWERS_NOT_SAVED, node, saved_answers_fault);
    }
    if *answers_offline {
        report.add(&OFFLINE_DISCOVERY, node, "it reaches no leader");
    }
    if !renewal_fault.is_empty() {
        report.add(&RENEWAL_FAILED, node, renewal_fault);
    }
    if !doubles.is_empty() {
        report.add(&DUPLICATE_NODE, node, doubles.join("; "));
    }
    if *late_probes >= LATE_PROBES_MIN {
        report.add(&PACKET_LOSS, node, format!("{late_probes} of its last 32 pings to live members got no timely ack"));
    }
}

fn check_lateness(node: &str, &CheckRuns { all, late, without_files }: &CheckRuns, report: &mut Report) {
    let reason = if without_files > 0 {
        "it may open too few files"
    } else if late >= LATE_RUNS_MIN.max(all / LATE_RUNS_DIVISOR) {
        "the process is busy or was paused"
    } else {
        return;
    };
    report.add(&CHECKS_LATE, node, format!("{late} of its last {all} runs were late, because {reason}"));
}

/// Automatic renewal happens before the last tenth of a lifetime, so short lifetimes cause no warnings.
fn ends_soon(start: i64, end: i64, now: i64) -> bool {
    end.saturating_sub(now) <= (end.saturating_sub(start) / 10).min(NOTICE_MAX)
}

pub(super) fn check_certificate(node: &str, certificate: &Certificate, now: i64, report: &mut Report) {
    let Certificate { name, not_before, not_after, is_of_mesh } = certificate;
    let (start, end) = (GoTime::from_unix(*not_before, 0), GoTime::from_unix(*not_after, 0));
    let (own, of_mesh, cause): (&Kind, &Kind, _) = if now > *not_after {
        (&CERTIFICATE_EXPIRED, &MESH_CERTIFICATE_INVALID, format!("{name} expired at {end}"))
    } else if now < *not_before {
        (&CERTIFICATE_NOT_YET_VALID, &MESH_CERTIFICATE_INVALID, format!("{name} is not valid before {start}"))
    } else if ends_soon(*not_before, *not_after, now) {
        let cause = format!("{name} expires in {}, at {end}", span(not_after.abs_diff(now)));
        (&CERTIFICATE_EXPIRING, &MESH_CERTIFICATE_EXPIRING, cause)
    } else {
        return;
    };
    report.add(if *is_of_mesh { of_mesh } else { own }, node, cause);
}

fn check_token(node: &str, token: &Token, now: i64, report: &mut Report) {
    let Token { name, lacks, .. } = token;
    if token.is_rejected {
        return report.add(&TOKEN_REJECTED, node, format!("{name} does not exist, or has expired"));
    }
    if !lacks.is_empty() {
        report.add(&TOKEN_LACKS_PERMISSION, node, format!("{name} lacks {lacks}"));
    }
    if let Some(end) = token.expires.filter(|end| ends_soon(token.created, *end, now)) {
        report.add(&TOKEN_EXPIRING, node, format!("{name} expires at {}", GoTime::from_unix(end, 0)));
    }
}
