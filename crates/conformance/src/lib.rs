//! The harness of the conformance tests: black-box checks of one running agent, over its sockets only.
//!
//! The agent is chosen at run time. With `CONFORMANCE_HTTP=host:port` (and `CONFORMANCE_DNS`) the tests use an agent
//! that is already running; add `--test-threads=1` then. Run them against HashiCorp's Consul to prove the expectations
//! themselves. Otherwise each file of tests starts one Curule agent with `-dev` (`CURULE_BIN`, or `curule` beside the
//! test executable's directory).
//!
//! Invariants: all tests of a file share one agent and run in parallel, so each uses unique names ([`unique`]); no
//! agent outlives its test process, however that ends; every wait has a bound.
//! This crate uses no other crate of ours, so it tests Consul and Curule in the same way.

mod answer;
mod call;
mod dns;
pub mod leash;
mod port;
mod skip;
mod subject;

pub use answer::Answer;
pub use call::Call;
pub use dns::{Question, Reply};
pub use port::free_port;
pub use serde_json::{Value, json};
pub use skip::{Missing, skipped};
pub use subject::{Agent, agent, start, start_agent};

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// How long a condition may take to become true before the test fails.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A name that no other test has used, and no earlier run against the same agent.
pub fn unique(prefix: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let count = NEXT.fetch_add(1, Ordering::Relaxed);
    format!("{prefix}-{}-{count}", std::process::id())
}

/// Calls `ask` until it returns a value, and fails with `what` after [`WAIT_TIMEOUT`].
pub fn eventually<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = ask() {
            return found;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "did not happen in {WAIT_TIMEOUT:?}: {what}");
        std::thread::sleep(Duration::from_millis(25));
    }
}

/// Runs its closure when dropped: what a test registered goes away even when it fails.
pub struct Cleanup<F: FnMut()>(F);

/// Undoes a test's registrations at the end of the scope.
pub fn cleanup<F: FnMut()>(undo: F) -> Cleanup<F> {
    Cleanup(undo)
}

impl<F: FnMut()> Drop for Cleanup<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Standard base64, as used for values and payloads in JSON.
pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(bytes)
}
