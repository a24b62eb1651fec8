//! A thread of its own for raft's connections.
//!
//! A runtime runs its tasks in order. On the main one, a heartbeat could wait for seconds behind the requests of
//! thousands of agents, and cause an election.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// Dropping it closes raft's connections.
pub(crate) struct RaftRuntime(Option<Runtime>);

impl RaftRuntime {
    pub(crate) fn start() -> io::Result<Self> {
        Ok(RaftRuntime(Some(
            Builder::new_multi_thread().worker_threads(1).thread_name("raft-io").enable_all().build()?,
        )))
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.0.as_ref().expect("only `drop` takes the runtime").handle()
    }
}

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        // A plain drop would block, which asynchronous callers must not do.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
