//! Scheduled backups by the leader (the `backups` block), and their status.
//!
//! Not here: the schedule, storing and verifying (`backup`).

use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Need, Resource};
use backup::{Backup, Event, Job, Origin, Pieces, Source, Status, Target};
use metrics::{counter, gauge};
use serde::{Deserialize, Serialize};
use server::ReadMode;
use state::Level;
use wire::duration::GoDuration;

use crate::route::endpoint::Endpoint;
use crate::rpc::archive_pieces;
use crate::{Error, LocalServer, MethodSpec};

const LOG: &str = "agent.server.backup";

#[derive(Default)]
pub struct BackupSettings {
    pub interval: Duration,
    pub targets: Vec<Target>,
}

/// What the leader knows about one target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupStatus {
    pub target: String,
    /// The server that writes the backups now.
    pub server: String,
    #[serde(with = "wire::duration::as_string")]
    pub interval: GoDuration,
    /// The newest backup that is known to restore.
    pub last: Option<Backup>,
    /// Empty if the last attempt and the last pruning have succeeded.
    pub last_error: String,
    /// Two intervals have passed without a good backup. An attempt that hangs has no error yet.
    pub overdue: bool,
}

pub struct Backups {
    server: LocalServer,
    interval: Duration,
    jobs: Vec<Job>,
}

impl Backups {
    pub(crate) fn new(server: LocalServer, BackupSettings { interval, targets }: BackupSettings) -> Self {
        Backups { server, interval, jobs: targets.into_iter().map(|target| Job::new(target, interval)).collect() }
    }
}

impl Source for Backups {
    async fn origin(&self) -> Result<Origin, String> {
        let view = self.server.position().borrow().clone();
        if view.identity.is_outgrown {
            // Its backups would pass for those of the other history, and displace them.
            return Err("more servers serve another history of this cluster: see `curule doctor`".to_owned());
        }
        let servers = view.configuration.peers.keys().copied();
        Ok(Origin::new(view.configuration.cluster, servers, self.server.state().applied().0))
    }

    async fn archive(&self) -> Result<Pieces, String> {
        self.server
            .save_snapshot(ReadMode::Consistent)
            .await
            .map(archive_pieces::of_archive)
            .map_err(|error| error.to_string())
    }
}

fn report(target: &Target, event: Event) {
    let count = |name: &'static str| counter!(name, "target" => target.to_string()).increment(1);
    match event {
        Event::Saved(saved) => {
            count("curule.backup.saved");
            tracing::info!(target: LOG, destination = %target, name = saved.name, "saved and verified a backup");
        }
        Event::Failed(error) => {
            count("curule.backup.failed");
            tracing::error!(target: LOG, destination = %target, %error, "backup failed");
        }
        Event::FailedToPrune(error) => {
            count("curule.backup.prune_failed");
            tracing::warn!(target: LOG, destination = %target, %error, "failed to delete old backups");
        }
        Event::Resting => {}
    }
}

fn facts(job: &Job, interval: Duration, status: &Status) -> doctor::facts::Backup {
    doctor::facts::Backup {
        target: job.target.to_string(),
        interval_seconds: interval.as_secs(),
        name: status.last.as_ref().map(|last| last.name.clone()).unwrap_or_default(),
        age_seconds: status.age.as_secs(),
        error: status.error.clone(),
        prune_error: status.prune_error.clone(),
    }
}

impl Backups {
    /// Makes backups until it is stopped.
    pub(crate) async fn take_backups(self: Arc<Self>) {
        let jobs = self.jobs.iter().map(|job| job.run(&*self, |event| report(&job.target, event)));
        futures_util::future::join_all(jobs).await;
    }

    /// Makes a backup now, for each target.
    pub(crate) fn hurry(&self) {
        self.jobs.iter().for_each(Job::hurry);
    }

    /// Whether this server makes backups when it leads.
    #[must_use]
    pub fn has_backups(&self) -> bool {
        !self.jobs.is_empty()
    }

    pub(crate) fn backup_facts(&self) -> Vec<doctor::facts::Backup> {
        let Backups { interval, jobs, .. } = self;
        jobs.iter().map(|job| facts(job, *interval, &job.status())).collect()
    }

    /// Sets the gauges on the leader. If it knows no backup, the age is the time since this server started.
    pub fn report_backups(&self) {
        let Backups { interval, jobs, .. } = self;
        for job in jobs.iter().filter(|_| self.server.is_leader()) {
            gauge!("curule.backup.age", "target" => job.target.to_string()).set(job.status().age.as_secs_f64());
            gauge!("curule.backup.interval", "target" => job.target.to_string()).set(interval.as_secs_f64());
        }
    }
}

/// Lists the leader's targets. Curule extension.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BackupList {}

impl Endpoint for BackupList {
    const SPEC: MethodSpec =
        MethodSpec::read("Operator.Backups", Level::HISTORY).only_in_curule("the status of backups").exempt();
    type Part = Arc<Backups>;
    type Answer = Vec<BackupStatus>;

    async fn run(self, backups: &Arc<Backups>, may: &Arc<dyn Authorizer>) -> Result<Vec<BackupStatus>, Error> {
        let server = &backups.server;
        may.require(Need::read(Resource::Operator)).map_err(state::Error::from)?;
        let Backups { interval, jobs, .. } = &**backups;
        let all = jobs.iter().map(|job| (job, job.status())).map(|(job, status)| BackupStatus {
            target: job.target.to_string(),
            server: server.config().node_name.clone(),
            interval: (*interval).into(),
            overdue: facts(job, *interval, &status).is_overdue(),
            last: status.last,
            last_error: match (status.error, status.prune_error) {
                (error, other) if error.is_empty() && !other.is_empty() => {
                    format!("failed to delete old backups: {other}")
                }
                (error, _) => error,
            },
        });
        Ok(all.collect())
    }
}
