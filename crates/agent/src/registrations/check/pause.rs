//! The pause between two runs of a check. It ends early if the check's port closes or opens.

use std::time::Duration;

use local::check::Verdict;
use local::check::extra_runs::ExtraRuns;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::ports::Port;
use super::sessions::Sessions;

pub(super) struct Pause {
    watched: Option<Watched>,
}

struct Watched {
    port: Port,
    sessions: Sessions,
    extra_runs: ExtraRuns,
    origin: Instant,
}

impl Pause {
    /// For a check without a port on this machine.
    pub(super) fn plain() -> Self {
        Pause { watched: None }
    }

    pub(super) fn watching(port: Port, delay: Duration, sessions: Sessions) -> Self {
        Pause { watched: Some(Watched { port, sessions, extra_runs: ExtraRuns::new(delay), origin: Instant::now() }) }
    }

    /// Whether this result would end a session, although the service may only be restarting.
    pub(super) async fn must_spare_sessions(&self, verdict: &Verdict) -> bool {
        let Some(watched) = &self.watched else { return false };

        verdict.is_unconfirmed_failure()
            && watched.extra_runs.may_be_restart(watched.origin.elapsed())
            && Box::pin(watched.sessions.may_exist()).await
    }

    /// `was_early` is whether the port has ended the pause before this run.
    pub(super) fn note_result(&mut self, verdict: &Verdict, was_early: bool) {
        if let Some(watched) = &mut self.watched {
            watched.extra_runs.note_result(verdict.status, was_early, verdict.spares_sessions);
        }
    }

    /// Waits for the next run, and returns when it was due. An extra run is due before the regular one.
    pub(super) async fn until(&mut self, regular: Instant) -> Instant {
        let Some(Watched { port, extra_runs, origin, .. }) = &mut self.watched else {
            sleep_until(regular).await;
            return regular;
        };

        loop {
            let extra = extra_runs.due().map(|due| Instant::now().max(*origin + due));
            let due = extra.map_or(regular, |extra| extra.min(regular));

            if due <= Instant::now() || timeout_at(due, port.changed()).await.is_err() {
                if due < regular {
                    metrics::counter!("curule.checks.extra_runs").increment(1);
                }
                extra_runs.begin_run(due < regular, due - *origin);
                return due;
            }

            // A slow name server must not delay the regular run.
            if let Ok(Some(is_open)) = timeout_at(regular, Box::pin(port.is_open())).await {
                extra_runs.note_port(is_open, origin.elapsed());
            }
        }
    }
}
