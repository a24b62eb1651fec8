//! A session lives at least for its TTL, counted from its creation or last renewal. While the leader stays, it ends
//! after about twice the TTL. It never outlives a critical check that it is bound to.

use std::collections::BTreeMap;

use state::session::DESTROY;
use state::{Command, Effect, State};

use super::{Verdict, at_least};
use crate::cluster::chronicle::Event;

#[derive(Debug, Default)]
pub struct Sessions {
    /// When the client sent its last successful creation or renewal.
    renewed: BTreeMap<String, u64>,
    ttl_ns: u64,
}

impl Sessions {
    #[must_use]
    pub fn new(ttl_ns: u64) -> Self {
        Sessions { ttl_ns, ..Sessions::default() }
    }

    /// Records a successful creation or renewal that the client sent at `began`.
    pub fn confirmed(&mut self, id: &str, began: u64) {
        let known = self.renewed.entry(id.to_owned()).or_default();
        *known = began.max(*known);
    }

    /// Returns how many sessions the leader has ended because they expired.
    pub fn applied(&mut self, event: &Event, after: &State) -> Result<u64, String> {
        if event.is_restored {
            // The archive has other sessions.
            self.renewed.clear();
        }
        let mut expired = 0;
        for effect in &event.effects {
            let Effect::SessionDestroyed { id } = effect else { continue };
            let renewed = self.renewed.remove(id);
            // Clients never destroy sessions, so this is always an expiry.
            let is_expiry = matches!(&event.command, Some(Command::Session(request)) if request.op == DESTROY);
            if !is_expiry {
                continue;
            }
            expired += 1;
            let lived = event.at - renewed.unwrap_or_default();
            if lived < at_least(self.ttl_ns) {
                return Err(format!("session {id} ended {} ms after it was renewed", lived / 1_000_000));
            }
        }
        let may_end_some =
            matches!(event.command, Some(Command::Register(_) | Command::Deregister(_) | Command::Session(_)));
        if may_end_some {
            bound_to_living(after)?;
        }
        Ok(expired)
    }

    /// The faults have been over for longer than twice the TTL, and no session was renewed.
    pub fn settled(&self, state: &State) -> Verdict {
        let left: Vec<_> = state.sessions().map(|session| session.id.clone()).collect();
        if left.is_empty() { Ok(()) } else { Err(format!("sessions {left:?} outlived their TTL")) }
    }
}

fn bound_to_living(state: &State) -> Verdict {
    for session in state.sessions() {
        let lost = session
            .check_ids()
            .find(|check| state.check_on(&session.node, check).is_none_or(|check| check.status == "critical"));
        if let Some(check) = lost {
            return Err(format!("session {} outlives its check {check}", session.id));
        }
    }
    Ok(())
}
