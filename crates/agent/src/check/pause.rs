//! The pause between two runs of a check. It ends early if the check's port closes or opens.

use local::check::Status;
use local::check::extra_runs::ExtraRuns;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::ports::Port;

pub(super) struct Pause {
    port: Option<Port>,
    extra_runs: ExtraRuns,
    origin: Instant,
}

impl Pause {
    pub(super) fn new(port: Option<Port>) -> Self {
        Pause { port, extra_runs: ExtraRuns::default(), origin: Instant::now() }
    }

    pub(super) fn note_result(&mut self, status: Status) {
        self.extra_runs.note_result(status);
    }

    /// Waits for the next run, and returns when it was due. An extra run is due before the regular one.
    pub(super) async fn until(&mut self, regular: Instant) -> Instant {
        let Some(port) = &mut self.port else {
            sleep_until(regular).await;
            return regular;
        };

        loop {
            let extra = self.extra_runs.due().map(|due| Instant::now().max(self.origin + due));
            let due = extra.map_or(regular, |extra| extra.min(regular));

            if due <= Instant::now() || timeout_at(due, port.changed()).await.is_err() {
                if due < regular {
                    self.extra_runs.pay(due - self.origin);
                    metrics::counter!("curule.checks.extra_runs").increment(1);
                }
                self.extra_runs.begin_run();
                return due;
            }

            // A slow name server must not delay the regular run.
            if let Ok(Some(is_open)) = timeout_at(regular, Box::pin(port.is_open())).await {
                self.extra_runs.note_port(is_open);
            }
        }
    }
}
