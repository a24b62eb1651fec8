//! Answers discovery reads while no server can, from what this client agent last saw.
//!
//! `reach` decides whether there is an outage. `last` keeps the last answer for each query and token, `forms` relates those of one
//! service, and `file` saves them. `exchange` asks other agents for their `report`, and `sightings` corrects the answers with that and with gossip.
//! `indexes` makes blocking queries see these corrections. `read` puts it together.
//! While the servers are there, `busy` and `follow` keep the last answers of busy names current, so that reads can use them.
//!
//! Invariants: an answer goes only to a token that a server gave it to. A correction hides an instance or shows it
//! again, but never adds one. Only reads that allow stale data are corrected, or answered from memory.
//!
//! Not here: gossip and the disk (`agent`).

mod busy;
pub mod exchange;
mod file;
mod follow;
mod forms;
mod indexes;
mod last;
mod queries;
mod reach;
mod read;
pub mod report;
pub mod sightings;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};

pub use self::queries::{Correct, Discovery};
use self::reach::Reach;
pub use self::read::Caching;
use self::sightings::Sightings;
use crate::held::Store;

/// The state of one client agent.
pub struct Outage {
    store: Store,
    datacenter: String,
    /// Numbers the answers in the order of their arrival.
    arrivals: AtomicU64,
    /// Counts the writes of this agent.
    writes: AtomicU64,
    /// Has a permit for each further answer that may be followed.
    followers: Arc<Semaphore>,
    reach: watch::Sender<Reach>,
    /// Asks for a probe of the servers.
    doubt: Notify,
    sightings: Mutex<Sightings>,
    /// Announces changes of the sightings, and of the answers while they are corrected.
    news: watch::Sender<()>,
    /// Notified when an answer has a node that is not among the sightings, and when an outage begins or ends.
    wanted: Notify,
    /// Notified when something has changed that is worth saving.
    unsaved: Notify,
    /// Notified when an outage ends.
    ended: Notify,
}

impl Outage {
    pub(crate) fn new(store: Store, datacenter: &str) -> Self {
        Outage {
            store,
            datacenter: datacenter.to_owned(),
            arrivals: AtomicU64::new(1),
            writes: AtomicU64::new(0),
            followers: Arc::new(Semaphore::new(follow::FOLLOWED_MAX)),
            reach: watch::Sender::default(),
            doubt: Notify::new(),
            sightings: Mutex::default(),
            news: watch::Sender::default(),
            wanted: Notify::new(),
            unsaved: Notify::new(),
            ended: Notify::new(),
        }
    }

    /// Whether this agent has found that it reaches no leader.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.reach.borrow().is_down()
    }

    /// Whether answers are corrected. That goes on for some seconds after an outage.
    #[must_use]
    pub fn corrects(&self) -> bool {
        *self.reach.borrow() != Reach::Normal
    }

    /// Changes the sightings, and wakes the reads that wait for that.
    pub fn observe<T>(&self, change: impl FnOnce(&mut Sightings) -> T) -> T {
        let mut sightings = self.sightings.lock();
        let before = sightings.version();
        let result = change(&mut sightings);
        if sightings.version() != before {
            self.news.send_replace(());
            self.unsaved.notify_one();
        }
        result
    }

    /// Returns when the nodes to observe may have changed.
    pub async fn nodes_changed(&self) {
        self.wanted.notified().await;
    }

    /// Returns when an outage has ended. Only one task may wait for this.
    pub async fn ended(&self) {
        self.ended.notified().await;
    }

    /// Returns when there is something new to [save](Outage::save).
    pub async fn changed(&self) {
        self.unsaved.notified().await;
    }
}
