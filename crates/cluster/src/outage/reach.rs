//! Decides whether this agent reaches a leader. It probes the servers only if it has a reason to doubt that.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};

use super::Outage;
use crate::{Cluster, Error, Servers, rpc};

/// An election that is shorter is no outage.
const ELECTION_MAX: Duration = Duration::from_secs(2);
/// Answers are corrected for this long after an outage, while the agents bring the catalog up to date.
const RECOVERY: Duration = Duration::from_secs(15);
/// The same if a node has failed. A restarted leader waits a minute before it removes the nodes that it does not know.
const LONG_RECOVERY: Duration = Duration::from_secs(90);
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);
/// The server in use has this long to name a leader before the others are probed too.
const PROBE_HEAD_START: Duration = Duration::from_millis(150);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(200);
/// Spreads the probes of a pool, and so its return to the servers: about 500 agents in a second.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(2);
/// When a server has failed, the others may name it as their leader for some seconds. So they are probed again.
const RECHECKS: u32 = 5;
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Slow lookups make an agent leave its server at most this often, because all servers may be overloaded.
const MOVE_INTERVAL_MIN: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Reach {
    #[default]
    Normal,
    /// Servers answer, but have no leader. Their data does not change.
    Leaderless {
        since: Instant,
    },
    /// No server answers.
    Lost,
    Recovering {
        until: Instant,
    },
}

/// The best answer of the servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Heard {
    Nothing,
    NoLeader,
    Leader,
}

impl Heard {
    /// `None` if the error does not say that the servers are down.
    pub(super) fn of(error: &Error) -> Option<Heard> {
        match error {
            Error::Unreachable(_) | Error::Interrupted(_) | Error::TimedOut | Error::Stopping => Some(Heard::Nothing),
            Error::NoLeader => Some(Heard::NoLeader),
            _ => None,
        }
    }
}

impl Reach {
    pub(super) fn is_down(&self) -> bool {
        matches!(self, Reach::Leaderless { .. } | Reach::Lost)
    }

    fn after(self, heard: Heard, now: Instant, recovery: Duration) -> Reach {
        match (heard, self) {
            (Heard::Nothing, _) => Reach::Lost,
            (Heard::NoLeader, Reach::Leaderless { .. }) => self,
            (Heard::NoLeader, _) => Reach::Leaderless { since: now },
            (Heard::Leader, Reach::Leaderless { .. } | Reach::Lost) => Reach::Recovering { until: now + recovery },
            (Heard::Leader, Reach::Recovering { until }) if now < until => self,
            (Heard::Leader, _) => Reach::Normal,
        }
    }
}

impl Outage {
    /// Call this when a request has reached the leader.
    pub(crate) fn note_leader(&self) {
        if self.is_on() {
            self.note(Heard::Leader);
        }
    }

    pub(super) fn note(&self, heard: Heard) {
        let recovery = if self.sightings.lock().has_failed_node() { LONG_RECOVERY } else { RECOVERY };
        let mut was_down = false;
        let has_changed = self.reach.send_if_modified(|reach| {
            let before = std::mem::replace(reach, reach.after(heard, Instant::now(), recovery));
            was_down = before.is_down();
            before != *reach
        });
        if !self.corrects() {
            self.observe(super::Sightings::clear);
        }
        if has_changed {
            self.wanted.notify_one();
        }
        let is_down = heard != Heard::Leader;
        if is_down != was_down {
            self.unsaved.notify_one();
            if is_down {
                tracing::warn!(target: "agent.offline", "no leader can be reached; discovery is answered from what this agent last saw");
            } else {
                tracing::info!(target: "agent.offline", "a leader can be reached again");
                self.ended.notify_one();
            }
        }
    }
}

impl Cluster {
    /// `members` returns the size of the gossip pool.
    pub(crate) async fn watch_reach(&self, servers: &Servers, members: impl Fn() -> usize) {
        let Some(outage) = self.outage() else { return };
        let (mut reaches, mut changes) = (outage.reach.subscribe(), servers.changes());
        let spread = || SPREAD_PER_MEMBER.mul_f64(members() as f64 * rand::random::<f64>());
        let (mut rechecks, mut known, mut leaderless_since) = (0, 0, None);
        // The server that was last probed because of a slow lookup, and when.
        let mut doubted: Option<(Option<SocketAddr>, Instant)> = None;
        loop {
            let reach = *reaches.borrow_and_update();
            let due = match reach {
                _ if reach.is_down() || leaderless_since.is_some() => Some(Instant::now() + PROBE_INTERVAL + spread()),
                Reach::Recovering { until } => Some(until),
                _ => (rechecks > 0).then(|| Instant::now() + RECHECK_INTERVAL + spread()),
            };
            let mut is_slow = false;
            tokio::select! {
                _ = reaches.changed() => continue,
                () = outage.doubt.notified(), if !reach.is_down() => is_slow = true,
                _ = changes.changed() => {
                    if std::mem::replace(&mut known, servers.with(<[_]>::len)) > known {
                        rechecks = RECHECKS;
                    }
                    sleep(spread()).await;
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
            rechecks = u32::saturating_sub(rechecks, 1);
            // An agent that has answered nothing has no outage to report.
            if reach == Reach::Normal && !outage.has_answers() {
                leaderless_since = None;
                continue;
            }
            let (heard, is_outrun) = self.probe_servers(servers).await;
            let has_just_moved =
                doubted.is_some_and(|(server, at)| server != servers.pick() && at.elapsed() < MOVE_INTERVAL_MIN);
            if is_slow && is_outrun && !has_just_moved {
                doubted = Some((servers.pick(), Instant::now()));
                servers.doubt_first();
            }
            leaderless_since = (heard == Heard::NoLeader).then(|| leaderless_since.unwrap_or_else(Instant::now));
            if reach.is_down() || leaderless_since.is_none_or(|since| since.elapsed() >= ELECTION_MAX) {
                outage.note(heard);
            }
            sleep(PROBE_PAUSE_MIN).await;
        }
    }

    /// Also returns whether another server has named a leader before the one in use.
    async fn probe_servers(&self, servers: &Servers) -> (Heard, bool) {
        let probe = |(at, address): (usize, SocketAddr)| async move {
            let delay = if at == 0 { Duration::ZERO } else { PROBE_HEAD_START };
            sleep(delay).await;
            let leader = self.client.probe(address, &rpc::LEADER, PROBE_TIMEOUT.saturating_sub(delay)).await?;
            Some((at, wire::msgpack::from_slice::<String>(&leader).is_ok_and(|leader| !leader.is_empty())))
        };
        let mut probes: FuturesUnordered<_> = servers.addresses(|_| true).into_iter().enumerate().map(probe).collect();
        let mut heard = Heard::Nothing;
        while let Some(answer) = probes.next().await {
            match answer {
                Some((at, true)) => return (Heard::Leader, at > 0),
                Some((_, false)) => heard = Heard::NoLeader,
                None => {}
            }
        }
        (heard, false)
    }
}

#[cfg(test)]
mod tests {
    use super::{Heard, Instant, RECOVERY, Reach};

    #[test]
    fn an_outage_ends_with_a_time_of_recovery() {
        let (start, mut reach) = (Instant::now(), Reach::Normal);
        let (soon, until) = (start + RECOVERY / 2, start + RECOVERY);
        for (heard, now, expected) in [
            (Heard::Leader, start, Reach::Normal),
            (Heard::Nothing, start, Reach::Lost),
            (Heard::NoLeader, start, Reach::Leaderless { since: start }),
            (Heard::NoLeader, soon, Reach::Leaderless { since: start }),
            (Heard::Leader, start, Reach::Recovering { until }),
            (Heard::Leader, soon, Reach::Recovering { until }),
            (Heard::Leader, until, Reach::Normal),
        ] {
            reach = reach.after(heard, now, RECOVERY);
            assert_eq!(reach, expected);
        }
    }
}
