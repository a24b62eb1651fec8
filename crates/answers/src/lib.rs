//! Which answer a client agent gives to a read, as a state machine without I/O.
//!
//! The `store` has one entry for each query and token, with the newest answer (`kept`). A `reader` uses it by four rules:
//! `calls` asks a server, and gets only what has changed; `busy` and `cache` have a server keep it current; and `outage`
//! corrects it while no server answers. `review` follows changes of the tokens. `file` saves it.
//!
//! Invariants, which `sim/src/answers` checks:
//! - A token gets only what a server gave to it, and nothing after its expiry or refusal.
//! - A default read that names a leader is answered by a call that was sent after the read arrived.
//! - Only a server may say that there is nothing. A correction adds no instance, and raises the index.
//! - An answer belongs to the cluster that gave it, and never claims to be younger than it is.
//!
//! Not here: choosing a server and retrying. Each [`Call`] takes the route of `cluster`.

mod busy;
mod cache;
mod calls;
pub mod chunks;
pub mod file;
mod io;
mod kept;
pub mod outage;
pub mod patch;
mod question;
mod reader;
mod response;
mod review;
mod rights;
mod store;
#[cfg(test)]
mod tests;
mod timers;
mod tokens;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub use crate::cache::{CacheControl, Caching, Refresh};
pub use crate::calls::{Call, Lane, Method, Outcome, Part, READS_MAX};
use crate::file::Urgency;
pub use crate::io::{Answer, Cause, Effect, Failure, Found, Input, Note, Now, Origin, Read, Refusal};
pub use crate::question::{Digest, Question, Shape, Sharing, digest};
use crate::reader::{Event, Reader};
pub use crate::response::{Renderings, Response};
pub use crate::rights::Rights;
use crate::timers::{Timer, Timers};
pub use crate::tokens::TokenState;

/// The machine's own clock starts here, so that a saved answer can be older than the process.
const ORIGIN: Duration = Duration::from_secs(1 << 32);

/// Numbers calls and other events in the order in which they begin.
pub type Serial = u64;
/// The caller chooses it.
pub type ReadId = u64;

#[derive(Debug, Clone)]
pub struct Settings {
    pub datacenter: String,
    /// With `acl.down_policy = "deny"`, no token gets an answer without servers.
    pub denies_while_down: bool,
    /// How often the tokens of the lasting answers are read again. `None` without ACLs.
    pub review_interval: Option<Duration>,
    /// The memory for discovery and `?cached`, and for the answers that only save work.
    pub bytes_max: [usize; 2],
}

impl Settings {
    pub const BYTES_MAX: [usize; 2] = [20 << 20, 8 << 20];
}

pub struct Answers {
    settings: Settings,
    /// The time of the current input, counted from [`ORIGIN`] before the start.
    now: Now,
    serial: Serial,
    effects: Vec<Effect>,
    timers: Timers,
    /// The ID of the cluster that the answers are from.
    cluster: Option<String>,
    store: store::Store,
    tokens: tokens::Tokens,
    review: review::Review,
    readers: BTreeMap<ReadId, Box<Reader>>,
    woken: VecDeque<(ReadId, Event)>,
    calls: calls::Calls,
    busy: busy::Busy,
    cache: cache::Cache,
    outage: outage::Outage,
    saving: file::Schedule,
}

impl Answers {
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Answers {
            now: Now::default(),
            serial: 0,
            effects: Vec::new(),
            timers: Timers::default(),
            cluster: None,
            store: store::Store::new(settings.bytes_max),
            tokens: tokens::Tokens::default(),
            review: review::Review::default(),
            readers: BTreeMap::new(),
            woken: VecDeque::new(),
            calls: calls::Calls::default(),
            busy: busy::Busy::default(),
            cache: cache::Cache::default(),
            outage: outage::Outage::default(),
            saving: file::Schedule::default(),
            settings,
        }
    }

    pub fn handle(&mut self, now: Now, input: Input, effects: &mut impl Extend<Effect>) {
        self.now = Now { time: now.time + ORIGIN, ..now };

        match input {
            Input::Read(id, read) => self.add_reader(id, read),
            Input::Cancelled(id) => self.remove_reader(id),
            Input::Gathered(lane) => self.send_lane(lane),
            Input::Replied { call, server, outcomes } => self.take_reply(call, server, outcomes),
            Input::Rendered(response, bytes) => self.store.set_rendered(&response, bytes),
            Input::Wrote => self.busy.last_write = self.next_serial(),
            Input::ReachedLeader => self.reached_leader(),
            Input::Token { token, serial, state } => self.take_token(token, serial, state),
            Input::UnknownToken(token) => self.forget_token(token, Urgency::Urgent),
            Input::RefreshRate(rate) => self.cache.rate = rate,
            Input::Cluster(id) => self.follow_cluster(id),
            Input::Expelled => self.forget_cluster(),
            Input::Servers { servers, members } => self.note_servers(servers, members),
            Input::Probed { heard, outrun } => self.take_probe(heard, outrun),
            Input::Gossip(peers, nodes) => self.observe(|sightings| sightings.note_gossip(peers, nodes)),
            Input::Reports(reports) => self.observe(|sightings| sightings.note_reports(reports)),
            Input::Corrected(view) => self.take_view(view),
            Input::Loaded(saved) => self.load(*saved),
            Input::OwnToken(question) => self.note_secret(&question),
            Input::Saved(bytes) => self.note_saved(bytes),
            Input::ChangesSaved(bytes) => self.note_changes_saved(bytes),
            Input::Tick => self.run_timers(),
        }

        // Entries go last, so each rule finds what the rule before it has stored.
        self.run_readers();
        while let Some(key) = self.store.excess() {
            self.remove_entry(key);
            self.run_readers();
        }
        effects.extend(self.effects.drain(..));
    }

    /// When it needs an [`Input::Tick`].
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        self.timers.next().map(|due| due.saturating_sub(ORIGIN))
    }

    /// The memory that counts against each of [`Settings::bytes_max`].
    #[must_use]
    pub fn bytes(&self) -> [usize; 2] {
        self.store.bytes()
    }

    fn run_timers(&mut self) {
        while let Some(timer) = self.timers.pop_due(self.now.time) {
            match timer {
                Timer::Reader(id) => self.woken.push_back((id, Event::Again)),
                Timer::SlowRead(id) => self.note_slow_read(id),
                Timer::Lane(lane) => self.drive_lane(lane),
                Timer::Refresh(key) => self.refresh_cached(key),
                Timer::Unread(key) => self.expire_cached(key),
                Timer::Review => self.review_next_token(),
                Timer::Start => self.end_start(),
                Timer::Probe => self.probe(),
                Timer::Save => self.save(),
                Timer::SaveChanges => self.save_changes(),
            }
        }
    }

    fn next_serial(&mut self) -> Serial {
        self.serial += 1;
        self.serial
    }

    fn note(&mut self, note: Note) {
        self.effects.push(Effect::Note(note));
    }
}
