//! A server that catches up gets at most 1.3 bytes for each byte of data, whatever clients read. The data fills the
//! link, the leader stays, and reads go on.

use super::Verdict;

const BYTES_PER_BYTE_MAX: f64 = 1.3;
/// The time for finding the server, and the end of its log.
const START_MS: u64 = 2000;
/// The shortest election timeout of the simulated servers.
const PAUSE_MS_MAX: u64 = 750;

/// What was measured while a server caught up.
#[derive(Debug, Clone, Copy, Default)]
pub struct Transfer {
    /// The size of the commands that it lacked.
    pub data: u64,
    pub sent: u64,
    pub bytes_per_ms: u64,
    pub took_ms: u64,
    pub elections: u64,
    /// The longest time that a consistent read has waited.
    pub read_ms_max: u64,
}

impl Transfer {
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.took_ms > START_MS + self.allowed() / self.bytes_per_ms
    }

    fn allowed(&self) -> u64 {
        (self.data as f64 * BYTES_PER_BYTE_MAX) as u64
    }
}

/// Checks a transfer that has ended or is overdue.
pub fn look(transfer: &Transfer) -> Verdict {
    let fault = if !(transfer.data..=transfer.allowed()).contains(&transfer.sent) {
        format!("{:.2} bytes were sent for each byte of data", transfer.sent as f64 / transfer.data as f64)
    } else if transfer.is_overdue() {
        "the server has not caught up in time".to_owned()
    } else if transfer.elections > 0 || transfer.read_ms_max > PAUSE_MS_MAX {
        "the transfer has held up heartbeats".to_owned()
    } else {
        return Ok(());
    };
    Err(format!("{fault}: {transfer:?}"))
}
