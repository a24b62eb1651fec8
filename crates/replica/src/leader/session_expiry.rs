//! Destroys sessions whose TTL has expired.
//!
//! Invariants: no session expires before its TTL, counted from its creation, its last renewal, or the start of this
//! leadership, whichever is latest. A new leader starts every timer again, which makes expiry late, never early.

use std::collections::{BTreeMap, BTreeSet};

use state::session::{DESTROY, Session, SessionRequest};
use state::{Command, Folded, State};

use super::RETRY_NS;
use crate::Moment;

/// Compat: Consul keeps a session for twice its TTL, and clients compensate by sending half the intended value.
const TTL_FACTOR: i64 = 2;
/// One turn expires at most this many sessions.
const EXPIRIES_PER_TURN: usize = 256;

/// The timers of all sessions that have a TTL.
#[derive(Debug, Default)]
pub(super) struct SessionExpiry {
    expiry_by_session: BTreeMap<Folded, Moment>,
    sessions_by_expiry: BTreeSet<(Moment, Folded)>,
    /// Sessions whose destruction is proposed: it is too late to renew them.
    ending: BTreeSet<Folded>,
}

impl SessionExpiry {
    /// Starts the timers of all sessions from the beginning.
    pub(super) fn restart(&mut self, state: &State, now: Moment) {
        *self = SessionExpiry::default();
        for session in state.sessions() {
            self.renew(session, now);
        }
    }

    /// How many timers are running.
    pub(super) fn len(&self) -> usize {
        self.expiry_by_session.len()
    }

    /// Starts the timer of a session again. Returns false if its destruction is already proposed.
    pub(super) fn renew(&mut self, session: &Session, now: Moment) -> bool {
        let is_in_time = !self.ending.contains(&Folded::from(&*session.id));
        if is_in_time {
            self.start(&session.id, session.ttl_ns(), now);
        }
        is_in_time
    }

    /// Starts the timer of a session.
    pub(super) fn start(&mut self, id: &str, ttl_ns: i64, now: Moment) {
        self.stop(id);
        if ttl_ns > 0 {
            self.set(id, now.after_ns(ttl_ns.saturating_mul(TTL_FACTOR)));
        }
    }

    fn set(&mut self, id: &str, at: Moment) {
        self.expiry_by_session.insert(id.into(), at);
        self.sessions_by_expiry.insert((at, id.into()));
    }

    /// Stops the timer of a session that is gone.
    pub(super) fn stop(&mut self, id: &str) {
        let id = Folded::from(id);
        self.ending.remove(&id);
        if let Some(at) = self.expiry_by_session.remove(&id) {
            self.sessions_by_expiry.remove(&(at, id));
        }
    }

    /// The proposed entries were not stored, so these sessions live on until their timers expire again.
    pub(super) fn not_stored(&mut self) {
        self.ending.clear();
    }

    /// Returns commands that destroy expired sessions. Each is retried after a short delay until it is applied.
    pub(super) fn due(&mut self, state: &State, now: Moment) -> Vec<Command> {
        let expired = self.sessions_by_expiry.iter().take_while(|(at, _)| *at <= now);
        let expired: Vec<Folded> = expired.take(EXPIRIES_PER_TURN).map(|(_, id)| id.clone()).collect();
        let mut commands = Vec::new();
        for id in expired {
            self.stop(&id);
            let Some(session) = state.session_by_id(&id) else { continue };
            self.set(&id, now.after_ns(RETRY_NS));
            self.ending.insert(id);
            let session = Session { id: session.id.clone(), node: session.node.clone(), ..Session::default() };
            commands.push(Command::Session(SessionRequest { op: DESTROY.to_owned(), session, ..Default::default() }));
        }
        commands
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        self.sessions_by_expiry.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use state::catalog::RegisterRequest;
    use state::session::{CREATE, Session, SessionRequest};
    use state::{Command, Index, State};

    use super::SessionExpiry;
    use crate::leader::tests::{SECOND, at};

    fn with_session() -> (State, SessionExpiry) {
        let mut state = State::default();
        let node = RegisterRequest { node: "n".into(), address: "10.0.0.1".into(), ..RegisterRequest::default() };
        state.apply(Index(1), Command::Register(node));
        let session = Session { id: "s".into(), node: "n".into(), ttl: "10s".into(), ..Session::default() };
        let create = SessionRequest { op: CREATE.into(), session, ..SessionRequest::default() };
        state.apply(Index(2), Command::Session(create));
        let mut expiry = SessionExpiry::default();
        expiry.start("s", 10 * SECOND, at(0));
        (state, expiry)
    }

    #[test]
    fn a_session_whose_end_is_proposed_cannot_be_renewed() {
        let (state, mut expiry) = with_session();
        let session = state.session_by_id("s").unwrap().clone();
        assert!(expiry.renew(&session, at(1)));
        assert_eq!(expiry.due(&state, at(20)), []);
        assert_eq!(expiry.due(&state, at(21)).len(), 1);
        assert!(!expiry.renew(&session, at(21)), "it would be told that it lives, and lose the session at once");
        // There was no room for the log entry, so the session lives on.
        expiry.not_stored();
        assert!(expiry.renew(&session, at(21)));
    }

    #[test]
    fn a_new_leader_gives_every_session_its_full_time() {
        let (state, mut expiry) = with_session();
        expiry.restart(&state, at(15));
        assert_eq!(expiry.due(&state, at(34)), []);
        assert_eq!(expiry.due(&state, at(35)).len(), 1);
    }

    #[test]
    fn the_timer_of_a_session_ends_with_it() {
        let (_, mut expiry) = with_session();
        assert_eq!(expiry.deadline(), Some(at(20)));
        expiry.stop("s");
        assert_eq!(expiry.deadline(), None);
    }
}
