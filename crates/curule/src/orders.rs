//! Commands that control the agent process, from signals or the API.
//!
//! Not here: executing them (`agent_command.rs`).

use std::time::Duration;

use api::Ordered;
use platform::signals::{Signal, Signals};
use tokio::sync::{mpsc, oneshot};

/// Maximum number of commands in each queue.
const WAITING_MAX: usize = 16;
/// The time that the main thread has to notice a signal to stop, or to exit after a second one. A file may block it.
const EXIT_WAIT: Duration = Duration::from_secs(8);

/// Sends commands. Those that stop the agent have their own queue, so that they overtake a reload that hangs.
#[derive(Clone)]
pub(crate) struct Orders {
    pub reloads: mpsc::Sender<ControlCommand>,
    pub stops: mpsc::Sender<ControlCommand>,
}

pub(crate) struct Inbox {
    reloads: mpsc::Receiver<ControlCommand>,
    stops: mpsc::Receiver<ControlCommand>,
}

impl Inbox {
    pub(crate) async fn next(&mut self) -> Option<ControlCommand> {
        tokio::select! {
            biased;
            order = self.stops.recv() => order,
            order = self.reloads.recv() => order,
        }
    }

    /// The next command that stops the agent.
    pub(crate) async fn next_stop(&mut self) -> Option<ControlCommand> {
        self.stops.recv().await
    }
}

pub(crate) enum ControlCommand {
    Signal(Signal),
    Reload(ResultSender),
    /// Reload because of `auto_reload_config`.
    FilesChanged,
    /// Leave the cluster and stop. Answered when the agent has left its pools.
    Leave(ResultSender),
}

/// Receives the result of a command.
pub(crate) type ResultSender = oneshot::Sender<Result<(), String>>;

/// Sends a command from the API and waits for its result.
pub(crate) fn order(orders: &mpsc::Sender<ControlCommand>, order: fn(ResultSender) -> ControlCommand) -> Ordered {
    let orders = orders.clone();
    Box::pin(async move {
        let (answer, done) = oneshot::channel();
        let gone = |_| "the agent is stopping".to_owned();
        orders.send(order(answer)).await.map_err(|_| gone(()))?;
        done.await.map_err(|_| gone(()))?
    })
}

/// Installs handlers that turn signals into commands, so that they no longer kill the process.
pub(crate) fn listen() -> Result<(Orders, Inbox), String> {
    let mut caught = Signals::listen().map_err(|error| format!("cannot install signal handlers: {error}"))?;
    let (reloads, stops) = (mpsc::channel(WAITING_MAX), mpsc::channel(WAITING_MAX));
    let (orders, inbox) = (Orders { reloads: reloads.0, stops: stops.0 }, Inbox { reloads: reloads.1, stops: stops.1 });
    let signals = orders.clone();
    tokio::spawn(async move {
        let mut is_stopping = false;
        loop {
            let signal = caught.next().await;
            let queue = if signal == Signal::Hangup { &signals.reloads } else { &signals.stops };
            // A full queue already has commands with the same effect.
            let _ = queue.try_send(ControlCommand::Signal(signal));
            if signal != Signal::Hangup {
                tokio::spawn(exit_if_blocked(queue.clone(), std::mem::replace(&mut is_stopping, true)));
            }
        }
    });
    Ok((orders, inbox))
}

async fn exit_if_blocked(stops: mpsc::Sender<ControlCommand>, is_second_signal: bool) {
    tokio::time::sleep(EXIT_WAIT).await;
    if is_second_signal || stops.capacity() < WAITING_MAX {
        std::process::exit(1);
    }
}

/// Waits for a signal to stop while the agent starts or stops. It cannot reload then; `why_not` is logged as the
/// reason.
pub(crate) async fn stop_signal(inbox: &mut Inbox, why_not: &str) -> Signal {
    loop {
        match inbox.next().await {
            Some(ControlCommand::Signal(signal @ Signal::Hangup)) => {
                tracing::error!(target: "agent", %signal, error = why_not, "Caught");
            }
            Some(ControlCommand::Signal(signal)) => return signal,
            // Dropping the command tells its sender that the agent is stopping.
            Some(ControlCommand::Reload(_) | ControlCommand::FilesChanged | ControlCommand::Leave(_)) => {}
            None => return std::future::pending().await,
        }
    }
}
