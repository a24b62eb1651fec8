//! Commands that control the agent process, from signals or the API.
//!
//! Not here: executing them (`agent_command.rs`).

use std::fmt;

use api::Ordered;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot};

/// Maximum number of queued commands.
const WAITING_MAX: usize = 16;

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signal {
    Hangup,
    Interrupt,
    Terminate,
    /// `SIGUSR2`: stop without leaving the cluster, because another agent takes over.
    Replace,
}

impl fmt::Display for Signal {
    /// As Go names them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Signal::Hangup => "hangup",
            Signal::Interrupt => "interrupt",
            Signal::Terminate => "terminated",
            Signal::Replace => "user defined signal 2",
        })
    }
}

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
pub(crate) fn listen() -> Result<(mpsc::Sender<ControlCommand>, mpsc::Receiver<ControlCommand>), String> {
    let open = |kind| signal(kind).map_err(|error| format!("cannot install signal handlers: {error}"));
    let (mut hangup, mut interrupt, mut terminate) =
        (open(SignalKind::hangup())?, open(SignalKind::interrupt())?, open(SignalKind::terminate())?);
    let mut replace = open(SignalKind::user_defined2())?;
    let (orders, inbox) = mpsc::channel(WAITING_MAX);
    let signals = orders.clone();
    tokio::spawn(async move {
        loop {
            let signal = tokio::select! {
                _ = hangup.recv() => Signal::Hangup,
                _ = interrupt.recv() => Signal::Interrupt,
                _ = terminate.recv() => Signal::Terminate,
                _ = replace.recv() => Signal::Replace,
            };
            if signals.send(ControlCommand::Signal(signal)).await.is_err() {
                return;
            }
        }
    });
    Ok((orders, inbox))
}

/// Waits for a signal to stop while the agent starts or stops. It cannot reload then; `why_not` is logged as the
/// reason.
pub(crate) async fn stop_signal(inbox: &mut mpsc::Receiver<ControlCommand>, why_not: &str) -> Signal {
    loop {
        match inbox.recv().await {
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
