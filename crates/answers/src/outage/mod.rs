//! Answers discovery reads while no server can, from what this agent last saw.
//!
//! `reach` decides whether there is an outage. `recall` finds the answers for a read. `exchange` asks other agents for
//! their `report`, and `sightings` collects those and what gossip says. `view` corrects an answer with them, and
//! `indexes` makes blocking queries see that. `present` puts it together.

pub mod exchange;
mod indexes;
mod present;
mod reach;
mod recall;
pub mod report;
mod sightings;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

pub(crate) use self::indexes::Shown;
pub use self::reach::Heard;
pub(crate) use self::recall::{Basis, Form};
pub(crate) use self::sightings::Sightings;
pub use self::sightings::{Member, Peers, Presence};
pub use self::view::{Job, View};
use crate::file::Urgency;
use crate::reader::{Event, Reader, Step};
use crate::timers::Timer;
use crate::{Answers, Digest, ReadId};

#[derive(Default)]
pub(crate) struct Outage {
    reach: reach::Reach,
    probes: reach::Probes,
    /// Until then, a leader that has just returned may still take running nodes for failed.
    unsettled_until: Duration,
    /// Answers of the servers have needed corrections, so those go on until then.
    needed_until: Duration,
    /// Each running correction has a copy.
    pub sightings: Arc<Sightings>,
    /// The entries that are being corrected, and their readers.
    jobs: BTreeMap<Digest, BTreeSet<ReadId>>,
    /// The entries that servers without a leader are being asked for, and until when their readers wait for that.
    inquiries: BTreeMap<Digest, Duration>,
    /// The readers that wait for news, and the nodes of their answers.
    watchers: BTreeMap<ReadId, Arc<[String]>>,
}

impl Outage {
    pub(crate) fn is_watcher(&self, id: ReadId) -> bool {
        self.watchers.contains_key(&id)
    }

    pub(crate) fn forget(&mut self, reader: &Reader) {
        self.watchers.remove(&reader.id);
        if let Some(readers) = self.jobs.get_mut(&reader.read.question.key) {
            readers.remove(&reader.id);
        }
    }
}

impl Answers {
    /// The names, in lower case, of the nodes that answers have had in this outage.
    pub fn observed_nodes(&self) -> impl ExactSizeIterator<Item = &str> {
        self.outage.sightings.nodes()
    }

    /// Changes the sightings, and wakes the readers that this concerns.
    pub(crate) fn observe(&mut self, change: impl FnOnce(&mut Sightings)) {
        let before = self.outage.sightings.version();
        let sightings = Arc::make_mut(&mut self.outage.sightings);
        change(sightings);

        if sightings.version() != before {
            let concerned = self.outage.watchers.iter().filter(|(_, nodes)| !sightings.is_unchanged(nodes, before));
            self.woken.extend(concerned.map(|(id, _)| (*id, Event::Again)));
            self.mark_unsaved(Urgency::Soon);
        }
    }

    /// The reader begins again at that time, or when there is news for it.
    pub(crate) fn watch(&mut self, reader: &Reader, nodes: Option<Arc<[String]>>, until: Option<Duration>) -> Step {
        self.outage.watchers.insert(reader.id, nodes.unwrap_or_default());
        until.into_iter().for_each(|until| self.timers.set(Timer::Reader(reader.id), until));
        Poll::Pending
    }

    pub(crate) fn wake_watchers(&mut self, is_concerned: impl Fn(&Reader) -> bool) {
        let all = self.outage.watchers.keys().filter_map(|id| self.readers.get(id));
        self.woken.extend(all.filter(|reader| is_concerned(reader)).map(|reader| (reader.id, Event::Again)));
    }

    /// The kept answers of this token have changed. Readers with a call get their news from that.
    pub(crate) fn wake_watchers_of(&mut self, token: Digest) {
        self.wake_watchers(|reader| reader.read.question.token == token && reader.fetch.is_none());
    }
}
