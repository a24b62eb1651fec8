//! Starts the program of `services run`, follows it, and stops it.

use std::io::{self, IsTerminal as _};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use platform::programs::{Event, Supervised};
use platform::signals::{self, StopSignal};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Complain;
use super::calls::CALL_TIMEOUT;
use super::presence::Phase;
use crate::{Environment, child};

/// Signals within this time are one request. `timeout` sends its signal to the command, and then to the whole group.
const REPEAT_WINDOW: Duration = Duration::from_secs(1);

const NO_TERMINAL: &str = "The program is suspended, because it has tried to use the terminal. Give it its input in a \
                           file, a pipe or a variable";

pub(super) struct Program {
    pub words: Vec<String>,
    pub itself: Option<&'static str>,
    pub drain: Duration,
    pub signal: StopSignal,
    pub grace: Duration,
}

impl Program {
    pub(super) fn start(&self, environment: &Environment) -> Result<Supervised, String> {
        let mut command = child::command(&self.words, false, environment)?;
        if let Some(bound) = self.itself.and_then(|itself| child::bound(&command, itself)) {
            command = bound;
        }

        // The program is not in the foreground, so reading the terminal would stop it.
        if io::stdin().is_terminal() {
            command.stdin(Stdio::null());
        }
        let refusal = |error| format!("Error starting the program: {}", child::start_refusal(&self.words, &error));
        Supervised::start(command).map_err(refusal)
    }

    /// Returns when the program has ended, by itself or after a signal.
    pub(super) async fn supervise(
        &self,
        mut running: Supervised,
        ports: &[u16],
        mut signal: impl Future + Unpin,
        phase: &watch::Sender<Phase>,
        complain: Complain<'_>,
    ) -> io::Result<ExitStatus> {
        let drained = async {
            // The listener stays, because a repeated signal would otherwise end this process on Windows.
            (&mut signal).await;
            self.drain(phase).await;
        };
        tokio::select! {
            ended = follow(&mut running, ports, phase, complain) => return ended,
            () = drained => {}
        }

        if let Ok(ended) = timeout(self.grace, running.stop(self.signal, ports)).await {
            return ended;
        }
        complain(format!("The program has not ended within {:?}; killing it", self.grace));
        running.kill().await
    }

    /// A second signal ends the wait.
    async fn drain(&self, phase: &watch::Sender<Phase>) {
        phase.send_replace(Phase::Draining);

        let waiting = async {
            // Each service drops its receiver once it has told the agent, or has tried to.
            let _ = timeout(CALL_TIMEOUT, phase.closed()).await;
            sleep(self.drain).await;
        };
        let second_signal = async {
            sleep(REPEAT_WINDOW).await;
            signals::ended_by().await
        };
        tokio::select! {
            () = waiting => {}
            _ = second_signal => {}
        }
    }
}

/// Waits for the end of the program. If it succeeds and leaves a process that listens on one of the ports, it has
/// become a daemon or has upgraded itself. That process is the program then.
async fn follow(
    running: &mut Supervised,
    ports: &[u16],
    phase: &watch::Sender<Phase>,
    complain: Complain<'_>,
) -> io::Result<ExitStatus> {
    loop {
        match running.next_event().await? {
            Event::WantsTerminal => {
                if change(phase, Phase::Serving, Phase::Suspended) {
                    complain(NO_TERMINAL.to_owned());
                }
            }
            Event::Continued => {
                change(phase, Phase::Suspended, Phase::Serving);
            }
            Event::Ended(status) => {
                let Some(successor) = running.follow_listener(ports) else {
                    if status.success() {
                        warn_of_orphans(running, complain);
                    }
                    return Ok(status);
                };
                complain(format!("The program has left its port to process {successor}; following that one"));
            }
        }
    }
}

/// Returns whether the phase was `from`.
fn change(phase: &watch::Sender<Phase>, from: Phase, to: Phase) -> bool {
    phase.send_if_modified(|current| {
        let applies = *current == from;
        if applies {
            *current = to;
        }
        applies
    })
}

fn warn_of_orphans(running: &Supervised, complain: Complain<'_>) {
    if let Some(orphan) = running.orphans().first() {
        complain(format!(
            "Warning: the program has ended, but its process {orphan} runs on, and is not registered. If it is a \
             daemon, start it in the foreground"
        ));
    }
}
