//! Gauges about this process.
//!
//! Invariants: unknown values are left out, never shown as zero.
//! Not here: Consul's gauges about its garbage collector and heap objects, which have no meaning here.

use metrics::gauge;
use platform::host::Process;

/// Sets `consul.runtime.*`.
pub fn record_runtime() {
    if let Some((allocated, resident)) = Process::memory() {
        gauge!("consul.runtime.alloc_bytes").set(allocated);
        gauge!("consul.runtime.sys_bytes").set(resident);
    }
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        // The closest thing to goroutines: tasks that have not finished.
        gauge!("consul.runtime.num_goroutines").set(runtime.metrics().num_alive_tasks() as f64);
    }
}
