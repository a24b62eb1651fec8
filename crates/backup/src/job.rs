//! Runs the steps of a target's scheduler. The leader and `snapshot agent` have one job for each target.

use std::time::{Duration, Instant, UNIX_EPOCH};

use parking_lot::Mutex;
use tokio::sync::Notify;
use wire::time::GoTime;

use crate::archive::Pieces;
use crate::encryption::fingerprint;
use crate::origin::Origin;
use crate::scheduler::{Done, Event, Now, Scheduler, Status, Step};
use crate::target::{Draft, Target};

/// The servers that are backed up.
pub trait Source: Sync {
    fn origin(&self) -> impl Future<Output = Result<Origin, String>> + Send;
    fn archive(&self) -> impl Future<Output = Result<Pieces, String>> + Send;
}

pub struct Job {
    pub target: Target,
    is_once: bool,
    started: Instant,
    /// Others read the status while the job runs.
    scheduler: Mutex<Scheduler>,
    hurried: Notify,
}

impl Job {
    /// An interval of zero means one backup.
    #[must_use]
    pub fn new(target: Target, interval: Duration) -> Self {
        let scheduler = Mutex::new(Scheduler::new(target.rules(interval)));
        Job { target, is_once: interval.is_zero(), started: Instant::now(), scheduler, hurried: Notify::new() }
    }

    /// Makes the next backup due at once.
    pub fn hurry(&self) {
        self.hurried.notify_one();
    }

    #[must_use]
    pub fn status(&self) -> Status {
        self.scheduler.lock().status(self.started.elapsed())
    }

    fn now(&self) -> Now {
        let wall = UNIX_EPOCH.elapsed().unwrap_or_default();
        let wall = GoTime::from_unix(i64::try_from(wall.as_secs()).unwrap_or(i64::MAX), wall.subsec_nanos());
        Now { uptime: self.started.elapsed(), wall }
    }

    /// Returns only if the interval is zero. It may be stopped at any point, and run again.
    pub async fn run(&self, source: &impl Source, report: impl Fn(Event)) {
        self.scheduler.lock().begin(self.started.elapsed());
        let mut draft = None;
        loop {
            let step = self.scheduler.lock().next(self.now());
            let result = match step {
                Step::Wait { .. } if self.is_once => return,
                Step::Wait { span, holds_archive } => {
                    draft = draft.filter(|_| holds_archive);
                    report(Event::Resting);
                    if tokio::time::timeout(span, self.hurried.notified()).await.is_ok() {
                        self.scheduler.lock().hurry(self.started.elapsed());
                    }
                    continue;
                }
                Step::Identify => {
                    let keys = fingerprint(&self.target.recipients);
                    source.origin().await.map(|origin| Done::Identified(Origin { keys, ..origin }))
                }
                Step::List => self.target.list().await.map(Done::Listed),
                Step::Inspect(backup) => self.target.inspect(&backup).await.map(Done::Read),
                Step::Verify(backup) => self.target.verify(&backup).await.map(Done::Read),
                Step::Take(time) => self.take(source, time, &mut draft).await,
                Step::Publish(backup) => {
                    let draft = draft.as_mut().expect("the scheduler publishes only what it has taken");
                    self.target.publish(draft, &backup).await.map(|()| Done::Changed)
                }
                Step::Delete(backup) => self.target.delete(&backup).await.map(|()| Done::Changed),
            };
            let event = self.scheduler.lock().record(result, self.now());
            event.into_iter().for_each(&report);
        }
    }

    async fn take(&self, source: &impl Source, time: GoTime, draft: &mut Option<Draft>) -> Result<Done, String> {
        *draft = None;
        let (new, backup, origin) = self.target.draft(source.archive().await?, time).await?;
        *draft = Some(new);
        Ok(Done::Taken(backup, origin))
    }
}
