//! The status of a migration, as the API, the command line and the UI show it. It has no values and no secrets.

use bridge::{Journal, Phase};
use serde::{Deserialize, Serialize};

use super::Migration;
use crate::Error;

const ENDINGS_MAX: usize = 100;
pub(super) const CONSUL_IS_LOST: &str = "None of the Consul servers that Curule has followed is alive, and it does not follow the \
    new ones. If they have started empty, Curule may have the only copy of the data. `export` reads it from a stopped server.";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Status {
    /// The word of a [`Phase`], or `waiting` before the migration, or `none` without one.
    pub phase: String,
    pub consul_version: String,
    /// The name of the Curule server that runs the bridge.
    pub bridge: String,
    /// The index of the last entry that Curule has applied.
    pub index: u64,
    /// How many entries Curule lacks. `None` unless it hears from a Consul leader.
    pub lag: Option<u64>,
    pub consul_servers: Vec<ConsulServerStatus>,
    pub records: Vec<RecordComparison>,
    pub answers: AnswerCounts,
    /// Features in use that Curule lacks.
    pub unsupported: Vec<String>,
    /// What stands against a take-over.
    pub blockers: Vec<String>,
    /// The sessions and services that end with Consul's servers.
    pub endings: Vec<String>,
    /// The running or the last command.
    pub operation: Option<OperationStatus>,
    /// What the operator should do.
    pub next: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConsulServerStatus {
    pub name: String,
    pub address: String,
    pub alive: bool,
    pub leader: bool,
    pub voter: bool,
    /// How many entries it lacks. `None` unless Curule feeds it.
    pub lag: Option<u64>,
}

/// The last comparison with one Consul server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RecordComparison {
    pub server: String,
    pub index: u64,
    pub age_seconds: u64,
    pub compared: u64,
    pub differing: u64,
    /// The first few.
    pub differences: Vec<String>,
}

/// The reads that the bridge has compared since it was started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AnswerCounts {
    pub compared: u64,
    pub differing: u64,
    /// RPC methods with the fields that differed.
    pub differences: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct OperationStatus {
    pub action: String,
    /// The steps that have begun.
    pub steps: Vec<String>,
    pub has_ended: bool,
    /// Empty unless it has failed.
    pub error: String,
}

pub(super) fn word(phase: Phase) -> &'static str {
    match phase {
        Phase::Following => "following",
        Phase::TakingOver => "taking-over",
        Phase::Leading => "leading",
        Phase::RollingBack => "rolling-back",
        Phase::Finishing => "finishing",
        Phase::Abandoned => "abandoned",
    }
}

fn next(phase: Phase, is_blocked: bool) -> &'static str {
    match phase {
        Phase::Following if is_blocked => "Consul leads. Remove the blockers, then run `migrate status -compare`.",
        Phase::Following => "Consul leads. Run `migrate take-over` when you have seen enough.",
        Phase::TakingOver => {
            "Run `migrate take-over` again to complete the take-over, or `migrate roll-back` to end it."
        }
        Phase::Leading => {
            "Curule leads. Keep Consul's servers running, and run `migrate finish` or `migrate roll-back`."
        }
        Phase::RollingBack => {
            "Writes pause until a majority of Consul's servers has the log. Start those that are down."
        }
        Phase::Finishing => {
            "Run `consul leave` on each of Consul's servers, and disable its unit. The migration ends when the last one has stopped."
        }
        Phase::Abandoned => {
            "Consul has elected a leader without Curule, and may lack writes that Curule has acknowledged. Stop Curule's \
             servers. Keep their data directories until you have checked that; `export` reads them."
        }
    }
}

impl Migration {
    pub(super) async fn migration_status(&self) -> Result<Status, Error> {
        let operation = self.operation.lock().as_ref().map(|operation| operation.status.clone());
        let state = self.server.state();
        let Some(migration) = state.migration() else {
            let (phase, next) = match self.server.stage() {
                Some(_) => ("waiting", "Consul leads, and Curule has no data yet. Run `migrate follow`."),
                None => ("none", "No migration is under way."),
            };
            return Ok(Status { phase: phase.to_owned(), operation, next: next.to_owned(), ..Status::default() });
        };
        let (journal, phase) = (&migration.journal, migration.journal.phase());
        let blockers = if phase == Phase::Following { self.blockers(false).await? } else { Vec::new() };
        let answers = &self.answers;
        let mut unsupported: Vec<String> =
            answers.unknown_methods().iter().map(|name| format!("RPC method {name}")).collect();
        let mut records = Vec::new();
        for (server, compared) in self.records.lock().clone() {
            unsupported.extend(compared.unsupported);
            records.push(RecordComparison {
                server,
                index: compared.index,
                age_seconds: compared.at.elapsed().as_secs(),
                compared: compared.comparison.compared,
                differing: compared.comparison.differing,
                differences: compared.comparison.differences,
            });
        }
        unsupported.sort();
        unsupported.dedup();
        let mut next =
            if self.has_lost_consul(journal) { CONSUL_IS_LOST } else { next(phase, !blockers.is_empty()) }.to_owned();
        for stray in self.strays(journal).into_iter().filter(|_| phase.is_curule_in_charge()) {
            let remedy = "start it with an empty data directory, the same version, and without `bootstrap`";
            next += &format!(" Consul's server {} gets no log. If that lasts, {remedy}.", stray.name);
        }
        Ok(Status {
            phase: word(phase).to_owned(),
            consul_version: migration.version.to_string(),
            bridge: self.pool().curule.get(&journal.bridge().id).unwrap_or(&journal.bridge().address).clone(),
            index: state.applied().0,
            lag: self.lag(journal).filter(|_| !journal.leads()),
            consul_servers: self.consul_servers(journal),
            records,
            answers: answers.counts(),
            unsupported,
            endings: self.endings(),
            operation,
            next,
            blockers,
        })
    }

    fn consul_servers(&self, journal: &Journal) -> Vec<ConsulServerStatus> {
        let (configuration, leader, report) =
            (journal.configuration(), self.server.consul_leader(), self.report.lock());
        let status = |server: &super::ConsulServer| ConsulServerStatus {
            name: server.name.clone(),
            address: server.address.to_string(),
            alive: server.is_alive,
            leader: Some(server.address) == leader,
            voter: configuration.votes(&server.id),
            lag: report.progress.get(&server.id).map(|known| journal.commit().index.saturating_sub(known.matched)),
        };
        self.pool().consul.iter().map(status).collect()
    }

    pub(super) fn endings(&self) -> Vec<String> {
        let (state, mut endings) = (self.server.state(), Vec::new());
        for super::ConsulServer { name, .. } in &self.pool().consul {
            let (services, sessions) = state.ending_with(name);
            endings.extend(services.iter().map(|id| format!("service {id:?} on {name}")));
            // The whole ID would let its reader renew or destroy the session.
            endings.extend(
                sessions.iter().map(|session| format!("session {:.8}… ({:?}) on {name}", session.id, session.name)),
            );
        }
        if let others @ 1.. = endings.len().saturating_sub(ENDINGS_MAX) {
            endings.truncate(ENDINGS_MAX);
            endings.push(format!("{others} more"));
        }
        endings
    }
}
