//! The events of the console and of the service manager, as signals. `unix.rs` describes the functions.

use std::io;
use std::sync::LazyLock;

use tokio::signal::windows::{
    CtrlBreak, CtrlC, CtrlClose, CtrlShutdown, ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown,
};
use tokio::sync::{Mutex, mpsc};

use super::Signal;
use crate::service::system::is_service;

/// A full queue already has signals with the same effect.
const WAITING_MAX: usize = 16;

/// The service manager's requests. They wait here until the agent listens.
static REQUESTS: LazyLock<(mpsc::Sender<Signal>, Mutex<mpsc::Receiver<Signal>>)> = LazyLock::new(|| {
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    (sender, Mutex::new(receiver))
});

pub(crate) fn raise(signal: Signal) {
    let _ = REQUESTS.0.try_send(signal);
}

pub struct Signals(CtrlC, CtrlBreak, CtrlClose, Option<CtrlShutdown>);

impl Signals {
    pub fn listen() -> io::Result<Self> {
        // A service hears of a shutdown from its manager. A second signal would cut its leaving short.
        let shutdown = (!is_service()).then(ctrl_shutdown).transpose()?;
        Ok(Signals(ctrl_c()?, ctrl_break()?, ctrl_close()?, shutdown))
    }

    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.0.recv() => Signal::Interrupt,
            _ = self.1.recv() => Signal::Interrupt,
            _ = self.2.recv() => Signal::Terminate,
            Some(()) = async { self.3.as_mut()?.recv().await } => Signal::Terminate,
            Some(signal) = async { REQUESTS.1.lock().await.recv().await } => signal,
        }
    }
}

pub async fn interrupted_by() -> Signal {
    ended_by().await.unwrap_or(Signal::Terminate)
}

pub fn ended_by() -> impl Future<Output = Option<Signal>> + Unpin {
    let signals = Signals::listen();
    Box::pin(async move {
        match signals {
            Ok(mut signals) => Some(signals.next().await),
            // Without handlers the events end the process by themselves.
            Err(_) => std::future::pending().await,
        }
    })
}
