//! Decides where the next attempt of a call goes, when to wait, and when to give up.
//!
//! This module is pure: the known servers, the time and randomness are arguments. `sim` runs it with faults.
//!
//! Invariants:
//! - A call that may have been executed is sent again only if its method is repeatable. For a write with an
//!   identity, its origin starts a new router (`receipt`).
//! - A call tries each server at most once between two pauses, and never pauses past its deadline.
//! - A call waits for an election, but not for servers that cannot be reached.
//!
//! Not here: sending (`sending.rs`), and the order of the servers (`servers`).

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::time::Duration;

use crate::rpc::limits::Exceeded;
use crate::{Backoff, Error};

const BACKOFF: Backoff = Backoff::millis(20, 500);
/// A server that closed its connection may need this fraction of `rpc_hold_timeout` to restart. Compat: the longest
/// first pause of Consul.
const RESTART_PART: u32 = 16;
/// A call does not keep moving between overloaded servers.
const MOVES_MAX: u32 = 8;
/// If a call has reached no server for this long, its packets are probably dropped. The kernel has repeated its request for
/// a connection after 7 s. Compat: the call fails within 10 s.
const DIAL_PATIENCE: Duration = Duration::from_secs(9);

/// What the router knows about a call.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub needs_leader: bool,
    pub is_repeatable: bool,
    pub has_identity: bool,
    /// `rpc_hold_timeout`: how long the call waits for a leader.
    pub hold: Duration,
    /// How long a query may block. An election during that time does not fail it.
    pub blocks: Duration,
    pub patience: Patience,
}

/// How hard a call tries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    Full,
    /// Another agent has sent the call. It gets the call back early, since it can try another server.
    Forwarded,
    /// The caller has a fallback, such as a cached token or the next datacenter. The call never pauses.
    None,
}

/// What this agent knows about the servers that could answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum View<'a> {
    /// This agent is one of them. It `leads` once it has caught up after its election. If it cannot reach the leader, a
    /// peer may be a `detour`. Forwarded calls do not take that, so that none goes in a circle.
    Server { leads: bool, leader: Leader, detour: Option<SocketAddr>, has_left: bool },
    /// This agent was one of them, and is expelled.
    Expelled,
    /// This agent is a client of these servers.
    Client(&'a [KnownServer]),
    /// This agent is a server, and these are in another datacenter.
    Datacenter(&'a [KnownServer]),
}

/// The leader, as a server knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leader {
    Unknown,
    This,
    Other(SocketAddr),
}

/// A server's last contact with a leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Loss {
    pub ago: Duration,
    /// It was that leader itself.
    pub was_leader: bool,
}

/// A server that accepts RPCs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownServer {
    /// Its name in the gossip pool.
    pub name: String,
    /// Its RPC address.
    pub address: SocketAddr,
    /// Gossip has not marked it as failed.
    pub is_alive: bool,
    pub contact: Contact,
    /// It has recently said that it leads. Calls that need the leader and do not block go there first.
    pub leads: bool,
}

impl KnownServer {
    #[must_use]
    pub fn new(name: String, address: SocketAddr, is_alive: bool) -> Self {
        KnownServer { name, address, is_alive, contact: Contact::Unknown, leads: false }
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.is_alive && !self.contact.is_suspect()
    }
}

/// What the probes say about a server, from the best to the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contact {
    Responds,
    #[default]
    Unknown,
    /// It answers, but names no leader or cannot reach it.
    Leaderless,
    /// It may be frozen.
    Silent,
    /// Its port takes no connection.
    Unreachable,
}

impl Contact {
    pub(crate) fn is_suspect(self) -> bool {
        self > Contact::Unknown
    }

    /// A probe that succeeds does not draw calls to its server.
    pub(crate) fn rank(self) -> Contact {
        self.max(Contact::Unknown)
    }
}

/// The server of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The server in this process.
    Here,
    There(SocketAddr),
}

/// What a call does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Try(Target),
    Wait(Duration),
    Fail(Error),
}

/// The attempts of one call. Times count from the start of the call.
#[derive(Debug)]
pub struct Router {
    plan: Plan,
    deadline: Duration,
    /// The servers that have failed since the last pause.
    tried: Vec<Target>,
    last_error: Option<Error>,
    pauses: u32,
    moves: u32,
    /// Until then, a server that closed its connection may still be restarting.
    restart_until: Duration,
    is_late: bool,
    is_extended: bool,
    /// When the last attempt began.
    tried_at: Duration,
    /// When a server was last known to be within reach.
    reached_at: Duration,
}

impl Router {
    #[must_use]
    pub fn new(plan: Plan) -> Self {
        let deadline = plan.hold.saturating_add(plan.blocks);
        Router {
            plan,
            deadline,
            tried: Vec::new(),
            last_error: None,
            pauses: 0,
            moves: 0,
            restart_until: Duration::ZERO,
            is_late: false,
            is_extended: false,
            tried_at: Duration::ZERO,
            reached_at: Duration::ZERO,
        }
    }

    /// `dice` returns a random number from 0 to 1.
    pub fn next(&mut self, view: View<'_>, now: Duration, dice: impl FnOnce() -> f64) -> Step {
        if self.last_error.as_ref().is_some_and(|error| !self.may_retry(error, view)) {
            return Step::Fail(self.final_error(view));
        }
        if let Some(target) = self.untried(view).filter(|_| !self.must_pause(view)) {
            let was_held = matches!((view, &self.last_error), (View::Client(_), Some(Error::NoLeader)));
            self.is_late = was_held && self.deadline.saturating_sub(now) < self.plan.hold - self.plan.hold / 4;
            self.tried_at = now;
            return Step::Try(target);
        }
        if self.plan.patience == Patience::Forwarded {
            self.deadline = self.deadline.min(now.saturating_add(self.plan.hold));
        }
        self.pauses += 1;
        let pause = BACKOFF.pause(self.pauses, dice());
        if !self.may_wait(view, now) || now + pause >= self.deadline {
            return Step::Fail(self.final_error(view));
        }
        self.tried.clear();
        Step::Wait(pause)
    }

    /// Whether this attempt needs a server that names a leader. Another one would hold it long past the deadline.
    pub(crate) fn is_late(&self) -> bool {
        self.is_late
    }

    /// How long this attempt waits for a new connection to a port that drops packets.
    pub(crate) fn dial_patience(&self) -> Duration {
        (self.reached_at + DIAL_PATIENCE).saturating_sub(self.tried_at)
    }

    /// A blocking query stays on a follower, which moves it as soon as another server leads.
    pub(crate) fn prefers_leader(&self) -> bool {
        self.plan.needs_leader && self.plan.blocks.is_zero()
    }

    pub(crate) fn plan(&self) -> Plan {
        self.plan
    }

    /// Whether [`Router::extend`] can have an effect.
    pub(crate) fn may_extend(&self) -> bool {
        self.plan.patience == Patience::Full && self.plan.blocks.is_zero() && !self.is_extended
    }

    /// Lets a call wait longer if it began just after the last contact with a leader. Returns whether it may
    /// go on. Compat: a follower of Consul notices that loss after about 10 s. What it forwards meanwhile waits for the
    /// keep-alive of its session, which takes 10 to 40 s.
    pub(crate) fn extend(&mut self, loss: Loss, now: Duration) -> bool {
        let hold = self.plan.hold;
        let began_after = loss.ago.saturating_sub(now);
        let is_unnoticed = !loss.was_leader && began_after < hold.saturating_mul(3) / 2;
        let after_loss = if is_unnoticed { hold.saturating_mul(4) } else { hold.saturating_mul(9) / 4 };
        let deadline = after_loss.saturating_sub(began_after);

        let extends = self.may_extend() && deadline > self.deadline;
        if extends {
            self.deadline = deadline;
            self.is_extended = true;
        }
        extends
    }

    /// Records a failed attempt.
    pub fn failed(&mut self, target: Target, error: Error, now: Duration) {
        if matches!(error, Error::Interrupted(_)) {
            self.restart_until = now + self.plan.hold / RESTART_PART;
        }

        match error {
            Error::Unreachable(_) => {}
            // Only a blocking query has a reason to wait long for its answer.
            Error::Interrupted(_) if self.plan.blocks.is_zero() => {}
            _ => self.reached_at = now,
        }

        self.tried.push(target);
        self.last_error = Some(error);
    }

    pub(crate) fn may_move(&self) -> bool {
        self.moves < MOVES_MAX
    }

    /// Records an attempt that was left for a better server. That one may have failed earlier.
    pub fn moved(&mut self) {
        self.moves += 1;
        self.tried.clear();
        self.last_error = None;
    }

    /// Whether this server would get no new attempt. A frozen process or a machine without power does not close its
    /// connections.
    #[must_use]
    pub fn is_lost(&self, view: View<'_>, address: SocketAddr) -> bool {
        match view {
            View::Server { detour: Some(peer), .. } if self.plan.patience != Patience::Forwarded => peer != address,
            View::Server { leader, .. } => leader != Leader::Unknown && leader != Leader::Other(address),
            View::Expelled => false,
            View::Client(servers) | View::Datacenter(servers) => {
                !servers.iter().any(|server| server.address == address && self.is_usable(server, view))
            }
        }
    }

    /// Whether this is a blocking query at a server that has lost its leader. Only a probe tells whether it should stay there.
    pub(crate) fn watches_lost_leader(&self, view: View<'_>) -> bool {
        !self.plan.blocks.is_zero() && matches!(view, View::Server { leader: Leader::Unknown, .. })
    }

    /// How long a healthy server may hold the query, with the jitter that it adds.
    pub(crate) fn longest_block(&self) -> Duration {
        self.plan.blocks.saturating_add(self.plan.blocks / 16)
    }

    fn may_retry(&self, error: &Error, view: View<'_>) -> bool {
        match error {
            Error::Unreachable(_) => true,
            Error::NoLeader => self.plan.patience != Patience::None,
            Error::RateLimited(Exceeded::Server) => matches!(view, View::Client(_)),
            Error::Interrupted(_) => self.plan.is_repeatable,
            _ => false,
        }
    }

    /// The best server that has not failed since the last pause.
    fn untried(&self, view: View<'_>) -> Option<Target> {
        let target = match view {
            View::Server { leads: true, .. } => Target::Here,
            // A server that has not caught up passes even a stale read on to the leader.
            View::Server { .. } if !self.plan.needs_leader && !self.tried.contains(&Target::Here) => Target::Here,
            View::Server { detour: Some(peer), .. } if self.plan.patience != Patience::Forwarded => Target::There(peer),
            View::Server { leader: Leader::Other(address), .. } => Target::There(address),
            View::Server { .. } | View::Expelled => return None,
            View::Client(servers) | View::Datacenter(servers) => {
                let usable = servers.iter().filter(|server| self.is_usable(server, view) && self.is_untried(server));
                let is_detour = |server: &KnownServer| self.prefers_leader() && !server.leads;
                let rank = |server: &&KnownServer| (server.contact.rank(), !server.is_alive, is_detour(server));
                Target::There(usable.min_by_key(rank)?.address)
            }
        };
        (!self.tried.contains(&target)).then_some(target)
    }

    fn is_untried(&self, server: &KnownServer) -> bool {
        !self.tried.contains(&Target::There(server.address))
    }

    /// Connecting to a dead server of another datacenter takes seconds, so it is skipped until it answers a probe.
    fn is_usable(&self, server: &KnownServer, view: View<'_>) -> bool {
        match server.contact {
            Contact::Responds | Contact::Leaderless => true,
            Contact::Unknown => server.is_alive,
            _ if matches!(view, View::Datacenter(_)) && self.plan.patience == Patience::None => false,
            Contact::Silent | Contact::Unreachable => server.is_alive,
        }
    }

    /// During an election or an overload, the other servers of a client agent would most likely say the same.
    fn must_pause(&self, view: View<'_>) -> bool {
        matches!(view, View::Client(_))
            && matches!(self.last_error, Some(Error::NoLeader | Error::RateLimited(_)))
            && self.plan.patience != Patience::None
            && !self.tried.is_empty()
    }

    fn may_wait(&self, view: View<'_>, now: Duration) -> bool {
        match (view, self.plan.patience) {
            (_, Patience::None) | (View::Datacenter(_) | View::Client([]) | View::Expelled, _) => false,
            (View::Server { has_left, .. }, patience) => !has_left || patience == Patience::Full,
            (View::Client(_), _) => !matches!(self.last_error, Some(Error::Unreachable(_))) || now < self.restart_until,
        }
    }

    /// The error that Consul returns in this situation.
    fn final_error(&mut self, view: View<'_>) -> Error {
        match (self.last_error.take(), view) {
            (None | Some(Error::Unreachable(_)), View::Server { .. } | View::Expelled) => Error::NoLeader,
            // With this error, a client agent repeats its query for the rest of the wait.
            (Some(Error::Interrupted(_)), View::Server { .. } | View::Expelled) if self.plan.is_repeatable => {
                Error::NoLeader
            }
            (None, View::Client(_)) | (Some(Error::NoLeader), View::Client([])) => {
                Error::Unreachable("No known Consul servers".to_owned())
            }
            (None, View::Datacenter([])) => Error::NoPath,
            (None | Some(Error::Unreachable(_)), View::Datacenter(_)) => Error::DatacenterDown,
            // The other text would blame Raft.
            (Some(Error::TimedOut), _)
                if self.plan.is_repeatable && matches!(self.tried.last(), Some(Target::There(_))) =>
            {
                Error::Interrupted(net::rpc::CallError::TimedOut.to_string())
            }
            (Some(error), _) => error,
        }
    }
}

/// Whether this error says that the server is a bad choice for the next calls, whatever they are.
#[must_use]
pub fn blames_server(error: &Error) -> bool {
    matches!(
        error,
        Error::Unreachable(_)
            | Error::Interrupted(_)
            | Error::TimedOut
            | Error::NoLeader
            | Error::RateLimited(Exceeded::Server)
            | Error::Stopping
            | Error::TooManyStreams
            | Error::AuditFailed
            | Error::UnknownMethod(_)
    )
}
