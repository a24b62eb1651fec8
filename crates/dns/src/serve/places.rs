//! Limits the requests that wait. Each kind of waiting has its own places, so silent recursors cost no service lookup.

use std::sync::Arc;

use net::listen::share_of_open_files;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::answer::Outcome;
use crate::limit::Limit;

/// The places of each kind.
const MAX_WAITING: usize = 1024;
/// A forwarded request has a socket. Together they may use this fraction of the process's limit of open files.
const OPEN_FILES_DIVISOR: u64 = 4;

/// The right to wait.
pub(super) type Place = OwnedSemaphorePermit;

pub(super) struct Places {
    /// For requests that need data from the servers.
    fetching: Arc<Semaphore>,
    /// For names outside the zone.
    forwarding: Arc<Semaphore>,
    /// For services and nodes whose addresses are such names.
    resolving: Arc<Semaphore>,
}

impl Places {
    pub(super) fn new() -> Places {
        Places {
            fetching: Arc::new(Semaphore::new(MAX_WAITING)),
            forwarding: Arc::new(Semaphore::new(MAX_WAITING.min(share_of_open_files(OPEN_FILES_DIVISOR)))),
            resolving: Arc::new(Semaphore::new(MAX_WAITING)),
        }
    }

    /// A place for the step that an outcome asks for. This never waits.
    pub(super) fn take(&self, outcome: &Outcome) -> Result<Place, Limit> {
        let (places, limit) = match outcome {
            Outcome::Recurse => (&self.forwarding, Limit::WaitingForRecursors),
            Outcome::Resolve(..) => (&self.resolving, Limit::WaitingForRecursors),
            Outcome::Fetch | Outcome::Reply | Outcome::Ignore => (&self.fetching, Limit::WaitingForServers),
        };
        Arc::clone(places).try_acquire_owned().map_err(|_| limit)
    }
}
