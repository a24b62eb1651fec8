//! Runs health checks: one file per kind, and what they share.
//!
//! A definition becomes a [`probe::Probe`], which a `runner::Runner` runs at its interval.
//!
//! Invariants: a run ends within its check's timeout, keeps no more output than its limit, and leaves nothing behind
//! when its future is dropped; output texts are Consul's.
//! Not here: which checks exist, thresholds, TTL checks, and aliases of this node (`local`).

mod alias;
mod attempt;
pub mod docker;
mod external;
pub mod grpc;
mod h2_link;
pub mod h2ping;
pub mod http;
mod lateness;
mod obstacle;
pub mod os_service;
mod pause;
pub mod ping;
mod places;
mod ports;
pub mod probe;
pub(crate) mod runner;
pub(crate) mod running;
pub mod script;
mod sessions;
pub mod tcp;
pub mod udp;

#[cfg(test)]
mod stand_in;

use local::check::{INTERVAL_MIN, Status, Verdict, definition, output};
use local::owner::Input;
use tokio::sync::mpsc;

use crate::registrations::owner::Message;

/// Passes the results of one check to the owner.
pub(crate) struct Reporter {
    pub check_id: String,
    pub run: u64,
    pub inbox: mpsc::Sender<Message>,
}

impl Reporter {
    /// Waits while the owner is busy. Returns `false` if it has ended.
    async fn report(&self, verdict: Verdict) -> bool {
        let result = Input::Result { check_id: self.check_id.clone(), run: self.run, verdict };
        self.inbox.send(Message::Input(result)).await.is_ok()
    }
}

#[cfg(test)]
impl Reporter {
    fn for_test() -> (Reporter, impl futures_util::Stream<Item = Verdict> + Unpin) {
        use futures_util::StreamExt;

        let (inbox, mut messages) = mpsc::channel(8);
        let verdicts = futures_util::stream::poll_fn(move |cx| messages.poll_recv(cx)).map(|message| match message {
            Message::Input(Input::Result { verdict, .. }) => verdict,
            _ => panic!("a check sends only results"),
        });
        (Reporter { check_id: "c".to_owned(), run: 1, inbox }, verdicts)
    }
}
