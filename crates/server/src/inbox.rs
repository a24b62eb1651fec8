//! The requests that the replica's thread takes, and the limit on how many may wait.
//!
//! Not here: their order (`queue`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use replica::founding::BootstrapRequest;
use replica::leader::{Member, Report};
use replica::{Change, Configuration, Peer, RaftMessage};
use state::kv::Key;
use state::session::Session;
use state::{Command, Index, Outcome, State};
use tokio::sync::oneshot;

use crate::{Error, mailbox};

/// The maximum size of the requests queued for the replica thread. Further writes are rejected immediately. Peer
/// messages get the same amount on top, so that a burst of writes cannot crowd them out.
pub(crate) const QUEUE_BYTES_MAX: usize = 64 << 20;
/// The minimum size charged per request, so that the byte limit also caps the number of requests (at 16,384).
const REQUEST_BYTES_MIN: usize = 4 << 10;

/// The sending side of the replica thread's request queue.
#[derive(Clone)]
pub(crate) struct Inbox {
    pub(crate) requests: mailbox::Sender,
    /// The total size of the queued requests.
    pub(crate) queued_bytes: Arc<AtomicUsize>,
}

impl Inbox {
    /// Queues a request, or fails if it cannot be accepted.
    pub(crate) fn send(&self, request: Request) -> Result<(), Error> {
        let weight = request.weight();
        let max = if matches!(request, Request::Write(_)) { QUEUE_BYTES_MAX } else { 2 * QUEUE_BYTES_MAX };
        if self.queued_bytes.fetch_add(weight, Ordering::Relaxed) > max {
            self.queued_bytes.fetch_sub(weight, Ordering::Relaxed);
            return Err(Error::Busy);
        }
        self.requests.send(request).map_err(|_| {
            self.queued_bytes.fetch_sub(weight, Ordering::Relaxed);
            Error::NoLeader
        })
    }

    /// Queues a request even if the queue is full. Use only for requests whose number is bounded.
    pub(crate) fn force_send(&self, request: Request) {
        self.queued_bytes.fetch_add(request.weight(), Ordering::Relaxed);
        // If the thread has stopped, the request no longer matters.
        let _ = self.requests.send(request);
    }

    /// Queues a request on a best-effort basis.
    pub(crate) fn offer(&self, request: Request) {
        if self.send(request).is_err() {
            metrics::counter!("curule.raft.dropped").increment(1);
        }
    }
}

/// A request to the replica thread.
pub(crate) enum Request {
    Write(Write),
    Renew {
        id: String,
        answer: oneshot::Sender<Result<Option<Arc<Session>>, Error>>,
    },
    /// Completes once leadership is confirmed and all earlier entries are applied.
    Confirm {
        answer: oneshot::Sender<Result<(), Error>>,
    },
    /// Replaces the current state. `archive` is the index at which the archive was taken.
    Restore {
        state: Box<State>,
        archive: Index,
        answer: oneshot::Sender<Result<(), Error>>,
    },
    /// A raft message from a peer, with the state if it is a snapshot. `bytes` is the message size.
    Step {
        parcel: Box<RaftMessage>,
        /// The address that the sender has told.
        sender: Arc<str>,
        state: Option<Box<State>>,
        bytes: usize,
    },
    /// Asks whether the snapshot of this message may be stored.
    OfferSnapshot {
        parcel: Box<RaftMessage>,
        sender: Arc<str>,
        answer: oneshot::Sender<bool>,
    },
    /// The operator's order to follow the history of the server at this address.
    DiscardHistory {
        follow: String,
        answer: oneshot::Sender<Result<(), Error>>,
    },
    /// See [`Replica::stored_history`]. An expelled server answers too.
    StoredHistory {
        answer: oneshot::Sender<Option<Configuration>>,
    },
    /// A server that answers no hello is a member of this cluster.
    OlderServer {
        peer: Peer,
        cluster: u64,
    },
    /// A peer cannot be reached.
    Unreachable {
        number: u64,
    },
    /// A peer has closed its connection, and takes no new one.
    Gone {
        number: u64,
    },
    /// A peer has answered on a new connection.
    Runs {
        number: u64,
    },
    /// See [`Replica::announce_stop`].
    AnnounceStop,
    /// See [`Replica::set_gossiped`].
    Gossiped(Vec<Peer>),
    /// See [`Replica::take_search`].
    Searched {
        search: replica::Search,
        occupants: Vec<Option<replica::Occupant>>,
    },
    /// A peer has told where the term of this deposed leader has ended.
    TermEnded(replica::TermEnd),
    /// The result of sending a snapshot.
    SnapshotSent {
        number: u64,
        arrived: bool,
    },
    /// Completes once the configuration change is applied.
    Change {
        change: Change,
        answer: oneshot::Sender<Result<(), Error>>,
    },
    /// Completes once the leadership transfer has started.
    HandOver {
        id: Option<String>,
        answer: oneshot::Sender<Result<(), Error>>,
    },
    /// Makes or releases a promise to join a cluster that is being bootstrapped.
    Promise {
        wish: BootstrapRequest,
        answer: oneshot::Sender<Result<(), Error>>,
    },
    Found {
        configuration: Box<Configuration>,
        answer: oneshot::Sender<Result<(), Error>>,
    },
    /// The current members of the gossip pool.
    Members(Vec<Member>),
    /// Returns `None` unless this server is the leader.
    Report {
        answer: oneshot::Sender<Option<Report>>,
    },
    Stop,
}

impl Request {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Request::Write(write) => write.data.len(),
            Request::Step { bytes, .. } => *bytes,
            _ => 0,
        }
    }

    /// The size charged against the queue limit.
    pub(crate) fn weight(&self) -> usize {
        if matches!(self, Request::Stop) { 0 } else { self.bytes().max(REQUEST_BYTES_MIN) }
    }
}

/// A command waiting to be proposed.
pub(crate) struct Write {
    pub(crate) data: Vec<u8>,
    pub(crate) locks: Locks,
    pub(crate) answer: oneshot::Sender<Result<Outcome, Error>>,
}

/// The keys that a write would lock.
pub(crate) enum Locks {
    None,
    Key(Key),
    /// Each key comes with the index of its operation.
    Txn(Vec<(usize, Key)>),
}

impl Locks {
    pub(crate) fn of(command: &Command) -> Self {
        let op = |op: &state::txn::Op| {
            op.kv.as_ref().filter(|kv| kv.verb == state::kv::Op::Lock).map(|kv| kv.dir_ent.key.clone())
        };
        match command {
            Command::Txn(request) => {
                let ops = request.ops.iter().enumerate();
                Locks::Txn(ops.filter_map(|(at, wanted)| Some((at, op(wanted)?))).collect())
            }
            other => other.locks().first().map_or(Locks::None, |key| Locks::Key((*key).clone())),
        }
    }
}
