//! The rules. Each file looks at one kind of facts.

mod agent;
mod clients;
mod clocks;
mod histories;
mod history_table;
mod identities;
mod leader;
mod servers;

use std::cmp::Reverse;

use wire::duration::GoDuration;

use crate::facts::{AgentFacts, Answer, Contact, Facts, Server, ServerFacts};
use crate::kinds::{EXPELLED, EXPELLED_WITH_WRITES, Kind, SERVER_LEFT_OUT};
use crate::{Finding, Report, Status, Unchecked};

/// Why the cluster does not serve a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exclusion {
    Expelled,
    ExpelledWithWrites,
    LeftOut,
}

/// The report of a host that knows that the cluster does not serve it.
#[must_use]
pub fn excluded(datacenter: &str, node: &str, exclusion: Exclusion) -> Report {
    let (kind, cause) = match exclusion {
        Exclusion::Expelled => (&EXPELLED, "the leader refuses its key"),
        Exclusion::ExpelledWithWrites => (&EXPELLED_WITH_WRITES, "it was not among the survivors of a recovery"),
        Exclusion::LeftOut => (&SERVER_LEFT_OUT, histories::LEFT_OUT),
    };

    let mut report = Report { datacenter: datacenter.to_owned(), node: node.to_owned(), ..Report::default() };
    report.add(kind, node, cause);
    Report { status: kind.severity, ..report }
}

/// Applies all rules.
#[must_use]
pub fn examine(facts: &Facts) -> Report {
    let mut report = Report { datacenter: facts.datacenter.clone(), node: facts.node.clone(), ..Report::default() };
    let facts = &identities::resolve(facts, &mut report);

    servers::check_quorum(facts, &mut report);
    servers::check_contacts(facts, &mut report);
    servers::check_tolerance(facts, &mut report);
    if let Some(own) = &facts.client {
        agent::check(&facts.node, own, facts, &mut report);
        report.saved_answers_age_seconds = own.process.saved_answers_age_seconds;
    }
    for server in &facts.servers {
        if let Some(own) = server.agent_facts() {
            agent::check(&server.name, own, facts, &mut report);
        }
    }
    // These two leave out servers for which the rules above have found a cause.
    servers::check_followers(facts, &mut report);
    leader::check(facts, &mut report);
    servers::check_versions(facts, &mut report);
    clocks::check(facts, &mut report);
    clients::check(facts, &mut report);
    histories::check_left_out(facts, &mut report);
    histories::check_waiting_client(facts, &mut report);
    histories::put_first(facts, &mut report);

    report.findings.sort_by_key(|finding| Reverse(finding.severity));
    let without_findings = if report.unchecked.is_empty() { Status::Ok } else { Status::Unknown };
    report.status = report.findings.first().map_or(without_findings, |worst| worst.severity);
    report
}

impl Report {
    fn add(&mut self, kind: &Kind, node: &str, cause: impl Into<String>) {
        self.findings.push(Finding {
            code: kind.code.to_owned(),
            severity: kind.severity,
            node: node.to_owned(),
            summary: kind.summary.to_owned(),
            cause: cause.into(),
            remedy: kind.remedy.to_owned(),
            manual: kind.manual.to_owned(),
        });
    }

    fn skip(&mut self, node: &str, subject: &str, reason: impl Into<String>) {
        self.unchecked.push(Unchecked { node: node.to_owned(), subject: subject.to_owned(), reason: reason.into() });
    }

    /// Whether a finding says why this server may be behind.
    fn explains_lag_of(&self, node: &str) -> bool {
        const CAUSES: [&str; 11] = [
            "server_down",
            "server_unreachable",
            "gossip_blocked",
            "server_not_member",
            "server_behind",
            "disk_hung",
            "disk_failing",
            "disk_full",
            "awaiting_repair",
            "repairing",
            "histories_differ",
        ];
        self.findings.iter().any(|finding| finding.node == node && CAUSES.contains(&finding.code.as_str()))
    }
}

impl Server {
    fn answer(&self) -> Option<&Answer> {
        match &self.contact {
            Contact::Answered(answer) => Some(answer),
            Contact::NotCalled | Contact::Failed(_) | Contact::Taken(_) => None,
        }
    }

    fn agent_facts(&self) -> Option<&AgentFacts> {
        self.answer()?.facts.as_ref().ok()
    }

    /// What it has told about Raft.
    #[must_use]
    pub fn facts(&self) -> Option<&ServerFacts> {
        self.agent_facts()?.server.as_ref()
    }
}

impl Facts {
    fn server(&self, id: &str) -> Option<&Server> {
        self.servers.iter().find(|server| server.id.eq_ignore_ascii_case(id))
    }

    /// Why the collecting client agent does not use the servers that run.
    fn server_refusal(&self) -> Option<&str> {
        self.client.as_ref().map(|own| own.process.server_refusal.as_str()).filter(|refusal| !refusal.is_empty())
    }

    fn is_migrating(&self) -> bool {
        self.servers.iter().filter_map(Server::facts).any(|facts| facts.is_migrating)
    }
}

/// A span of time for a sentence: `1m30s`, or whole days if it is long.
fn span(seconds: u64) -> String {
    const DAY: u64 = 86_400;
    if seconds < 2 * DAY {
        GoDuration::from_secs(seconds.cast_signed()).to_string()
    } else {
        format!("{} days", seconds / DAY)
    }
}
