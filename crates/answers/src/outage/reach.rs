//! Decides whether this agent reaches a leader. It probes the servers only if it has a reason to doubt that.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{Outage, Sightings};
use crate::file::Urgency;
use crate::reader::{Event, PATIENCE};
use crate::timers::Timer;
use crate::{Answers, Effect, Note, ReadId};

/// A starting agent has this long to find a server before it uses its saved answers.
const JOIN_WAIT: Duration = Duration::from_millis(1200);
/// An election that is shorter is no outage.
const ELECTION_MAX: Duration = Duration::from_secs(2);
/// The agent corrects answers for this long after an outage, because other agents may still be cut off from the servers.
/// The time starts again whenever it has to correct an answer of the servers.
const RECOVERY: Duration = Duration::from_secs(15);
/// The same if a node has failed. A restarted leader waits a minute before it removes the nodes that it does not know.
const LONG_RECOVERY: Duration = Duration::from_secs(90);
/// The corrections end after this time, unless the catalog still takes running nodes for failed.
const RECOVERY_MAX: Duration = Duration::from_secs(600);
/// The time for gossip to tell a leader which nodes have outlived a partition.
const SETTLING: Duration = Duration::from_secs(5);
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
    /// It has saved answers, and has not joined yet.
    Starting,
    #[default]
    Normal,
    /// Since then, servers answer but have no leader.
    Leaderless(Duration),
    /// No server answers.
    Lost,
    /// Until then.
    Recovering(Duration),
}

/// The best answer of the servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heard {
    Nothing,
    NoLeader,
    Leader,
}

#[derive(Default)]
pub(super) struct Probes {
    servers: usize,
    members: usize,
    is_running: bool,
    not_before: Duration,
    rechecks: u32,
    leaderless_since: Option<Duration>,
    has_slow_read: bool,
    /// The server that was last doubted because of a slow read, and when.
    doubted: Option<(SocketAddr, Duration)>,
}

impl Outage {
    /// The size of the gossip pool when the servers last changed.
    pub(crate) fn members(&self) -> usize {
        self.probes.members
    }

    /// While the servers cannot reach a node, they declare it failed about once a minute. That lasts as long as the partition.
    pub(super) fn note_correction(&mut self, revives: bool, now: Duration) {
        let until =
            if revives { now + LONG_RECOVERY } else { (now + RECOVERY).min(self.unsettled_until + RECOVERY_MAX) };
        self.needed_until = self.needed_until.max(until);
    }
}

impl Answers {
    /// Whether this agent has found that it reaches no leader.
    #[must_use]
    pub fn is_down(&self) -> bool {
        matches!(self.outage.reach, Reach::Leaderless(_) | Reach::Lost)
    }

    /// Whether answers are corrected. That goes on for some seconds after an outage.
    #[must_use]
    pub fn corrects(&self) -> bool {
        !matches!(self.outage.reach, Reach::Starting | Reach::Normal)
    }

    pub(crate) fn begin_start(&mut self) {
        if self.outage.probes.servers == 0 {
            self.outage.reach = Reach::Starting;
            self.timers.set(Timer::Start, self.now.time + JOIN_WAIT);
        }
    }

    pub(crate) fn end_start(&mut self) {
        if self.outage.reach == Reach::Starting {
            self.set_reach(Reach::Normal);
        }
    }

    pub(crate) fn note_servers(&mut self, servers: usize, members: usize) {
        let probes = &mut self.outage.probes;
        probes.members = members;
        let before = std::mem::replace(&mut probes.servers, servers);
        if before > servers {
            probes.rechecks = RECHECKS;
        }

        if before + servers > 0 {
            self.end_start();
            self.probe_after(Duration::ZERO);
        }
    }

    pub(crate) fn reached_leader(&mut self) {
        if self.is_down() {
            self.hear(Heard::Leader);
        }
    }

    /// A server may still name a leader that has just died, so one probe is not enough.
    pub(crate) fn note_slow_read(&mut self, id: ReadId) {
        self.doubt();
        self.timers.set(Timer::SlowRead(id), self.now.time + PROBE_INTERVAL);
    }

    pub(crate) fn doubt(&mut self) {
        if !self.is_down() && self.has_answers() {
            self.outage.probes.has_slow_read = true;
            self.timers.set(Timer::Probe, self.now.time.max(self.outage.probes.not_before));
        }
    }

    fn probe_after(&mut self, pause: Duration) {
        let spread = SPREAD_PER_MEMBER.mul_f64(self.outage.probes.members as f64 * self.now.dice);
        self.timers.set(Timer::Probe, (self.now.time + pause + spread).max(self.outage.probes.not_before));
    }

    pub(crate) fn probe(&mut self) {
        if self.outage.probes.is_running || self.outage.reach == Reach::Starting {
            self.probe_after(PROBE_PAUSE_MIN);
        } else if self.corrects() || self.has_answers() {
            self.outage.probes.is_running = true;
            self.effects.push(Effect::Probe);
        } else {
            // An agent that has answered nothing has no outage to report.
            self.outage.probes.leaderless_since = None;
        }
    }

    pub(crate) fn take_probe(&mut self, heard: Heard, outrun: Option<SocketAddr>) {
        let now = self.now.time;
        let probes = &mut self.outage.probes;
        probes.is_running = false;
        probes.not_before = now + PROBE_PAUSE_MIN;
        probes.rechecks = probes.rechecks.saturating_sub(1);

        let has_just_moved =
            probes.doubted.is_some_and(|(server, at)| Some(server) != outrun && now < at + MOVE_INTERVAL_MIN);
        let may_move = std::mem::take(&mut probes.has_slow_read) && !has_just_moved;
        if let Some(server) = outrun.filter(|_| may_move) {
            probes.doubted = Some((server, now));
            self.effects.push(Effect::DoubtServer);
        }

        probes.leaderless_since = (heard == Heard::NoLeader).then(|| probes.leaderless_since.unwrap_or(now));
        let may_be_election = probes.leaderless_since.is_some_and(|since| now < since + ELECTION_MAX);
        if probes.rechecks > 0 {
            self.probe_after(RECHECK_INTERVAL);
        }
        if may_be_election && !self.is_down() {
            self.probe_after(PROBE_INTERVAL);
        } else {
            self.hear(heard);
        }
    }

    pub(crate) fn hear(&mut self, heard: Heard) {
        let now = self.now.time;
        let needed_until = self.outage.needed_until;
        let reach = match (heard, self.outage.reach) {
            (Heard::Nothing, _) => Reach::Lost,
            (Heard::NoLeader, same @ Reach::Leaderless(_)) => same,
            (Heard::NoLeader, _) => Reach::Leaderless(now),
            (Heard::Leader, Reach::Leaderless(_) | Reach::Lost) => {
                Reach::Recovering(now + if self.outage.sightings.has_failed_node() { LONG_RECOVERY } else { RECOVERY })
            }
            (Heard::Leader, same @ Reach::Recovering(until)) if now < until => same,
            (Heard::Leader, Reach::Recovering(_)) if now < needed_until => Reach::Recovering(needed_until),
            (Heard::Leader, _) => Reach::Normal,
        };
        self.set_reach(reach);

        match reach {
            Reach::Starting | Reach::Normal => self.observe(Sightings::clear),
            Reach::Recovering(until) => self.timers.set(Timer::Probe, until),
            Reach::Leaderless(_) | Reach::Lost => self.probe_after(PROBE_INTERVAL),
        }
    }

    fn set_reach(&mut self, reach: Reach) {
        let was_down = self.is_down();
        let has_observed = self.corrects();
        if std::mem::replace(&mut self.outage.reach, reach) == reach {
            return;
        }

        if self.corrects() && !has_observed {
            Arc::make_mut(&mut self.outage.sightings).doubt(self.now.time + PATIENCE);
        }

        // If only our packets are lost, a waiting call may still bring a list without an instance that then recovers.
        if reach == Reach::Lost {
            self.stop_all_following();
            self.restart_filtered_refreshes();
        }

        if was_down && !self.is_down() {
            self.outage.unsettled_until = self.now.time + SETTLING;
        }

        let concerned = self.readers.values().filter(|reader| reader.read.takes_memory());
        self.woken.extend(concerned.map(|reader| (reader.id, Event::Reach)));
        self.effects.push(Effect::Observe);

        self.mark_unsaved(if self.is_down() && !was_down { Urgency::Urgent } else { Urgency::Soon });
        if was_down != self.is_down() {
            self.note(if was_down { Note::OutageEnded } else { Note::OutageBegan });
        }
    }
}
