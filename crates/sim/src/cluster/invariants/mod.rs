//! The guarantees of `docs/reference/guarantees.md`, one per file. Each is told about events and reports violations.

pub mod acknowledged;
pub mod equal_states;
pub mod kept_keys;
pub mod leases;
pub mod levels;
pub mod linearizable;
pub mod locks;
pub mod majority_leads;
pub mod one_cluster;
pub mod recovery;
pub mod sessions;
pub mod stale;
pub mod tolerance;
pub mod traffic;
pub mod watches;

/// `Err` describes the violated guarantee.
pub type Verdict = Result<(), String>;

/// The shortest duration that a server with a fast clock may measure as this span: clocks may differ by a tenth.
pub(crate) fn at_least(span_ns: u64) -> u64 {
    span_ns / 10 * 9
}
