//! Decides whether and when a client agent retries a failed call.
//!
//! Invariants: while no server can be reached, a call tries each of them once and fails without waiting. It waits only
//! for an election, or for a server that has just closed its connection and is probably restarting.
//! Not here: the time limit for all attempts (`rpc_hold_timeout`), and which failures may be retried at all.

use std::time::Duration;

use tokio::time::Instant;

use crate::Error;

/// A server that closed its connection may need this fraction of `rpc_hold_timeout` to restart. Compat: the longest
/// first pause of Consul.
const RESTART_PART: u32 = 16;

/// What to do after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// Try the next server immediately.
    OtherServer,
    /// Retry after a pause.
    Pause,
    GiveUp,
}

/// The attempts of one call.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    /// Servers in a row that could not be reached.
    unreachable: usize,
    restart_until: Option<Instant>,
}

impl Attempts {
    /// Records a failure and returns what to do next. `servers` is how many are known, `hold` is `rpc_hold_timeout`.
    pub(crate) fn failed(&mut self, error: &Error, servers: usize, hold: Duration, now: Instant) -> Next {
        match error {
            Error::Unreachable(_) => {
                self.unreachable += 1;
                if self.unreachable < servers {
                    return Next::OtherServer;
                }
                self.unreachable = 0;
                if self.restart_until.is_some_and(|until| now < until) { Next::Pause } else { Next::GiveUp }
            }
            Error::Interrupted(_) => {
                self.unreachable = 0;
                self.restart_until = Some(now + hold / RESTART_PART);
                Next::Pause
            }
            _ if servers == 0 => Next::GiveUp,
            _ => {
                self.unreachable = 0;
                Next::Pause
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{Attempts, Next};
    use crate::Error;

    const HOLD: Duration = Duration::from_secs(7);

    fn refused() -> Error {
        Error::Unreachable("connection refused".to_owned())
    }

    #[test]
    fn each_server_is_tried_once_and_without_a_pause() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        let next: Vec<Next> = (0..3).map(|_| attempts.failed(&refused(), 3, HOLD, now)).collect();
        assert_eq!(next, [Next::OtherServer, Next::OtherServer, Next::GiveUp]);
        assert_eq!(Attempts::default().failed(&refused(), 1, HOLD, now), Next::GiveUp);
        assert_eq!(Attempts::default().failed(&Error::NoLeader, 0, HOLD, now), Next::GiveUp);
    }

    #[test]
    fn an_election_is_waited_for() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        assert_eq!(attempts.failed(&refused(), 3, HOLD, now), Next::OtherServer);
        assert_eq!(attempts.failed(&Error::NoLeader, 3, HOLD, now), Next::Pause);
        // Every server gets another chance after the pause.
        assert_eq!(attempts.failed(&refused(), 3, HOLD, now), Next::OtherServer);
    }

    #[test]
    fn a_restart_is_waited_for_and_not_for_long() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        assert_eq!(attempts.failed(&Error::Interrupted("EOF".to_owned()), 1, HOLD, now), Next::Pause);
        assert_eq!(attempts.failed(&refused(), 1, HOLD, now + Duration::from_millis(400)), Next::Pause);
        assert_eq!(attempts.failed(&refused(), 1, HOLD, now + Duration::from_millis(500)), Next::GiveUp);
    }
}
