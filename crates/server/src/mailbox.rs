//! The channel to the replica's thread.
//!
//! `mpsc` wakes a receiver while it holds a lock. The kernel often runs the woken thread at once, which then waits
//! for that lock: two more thread switches for each request. So the receiver parks by itself.

use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::Request;

#[derive(Clone)]
pub(crate) struct Sender {
    requests: mpsc::Sender<Request>,
    reader: Arc<OnceLock<Thread>>,
}

/// Only one thread may wait on it.
pub(crate) struct Receiver {
    requests: mpsc::Receiver<Request>,
    reader: Arc<OnceLock<Thread>>,
}

/// The receiver is gone.
#[derive(Debug)]
pub(crate) struct Closed;

pub(crate) fn channel() -> (Sender, Receiver) {
    let (sender, receiver) = mpsc::channel();
    let reader = Arc::new(OnceLock::new());

    (Sender { requests: sender, reader: Arc::clone(&reader) }, Receiver { requests: receiver, reader })
}

impl Sender {
    pub(crate) fn send(&self, request: Request) -> Result<(), Closed> {
        self.requests.send(request).map_err(|_| Closed)?;
        if let Some(reader) = self.reader.get() {
            reader.unpark();
        }
        Ok(())
    }
}

impl Receiver {
    pub(crate) fn try_recv(&self) -> Result<Request, TryRecvError> {
        self.requests.try_recv()
    }

    /// The end of the last sender does not shorten the wait.
    pub(crate) fn recv_timeout(&self, patience: Duration) -> Result<Request, RecvTimeoutError> {
        self.reader.get_or_init(thread::current);
        let began = Instant::now();

        loop {
            match self.requests.try_recv() {
                Ok(request) => return Ok(request),
                Err(TryRecvError::Disconnected) => return Err(RecvTimeoutError::Disconnected),
                Err(TryRecvError::Empty) => {}
            }
            thread::park_timeout(patience.checked_sub(began.elapsed()).ok_or(RecvTimeoutError::Timeout)?);
        }
    }
}
