//! What goes into the state machine, and what comes out.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use state::{Index, QueryMeta, ReadMode};

use crate::file::Saved;
use crate::outage::report::Report;
use crate::outage::{Heard, Job, Member, Peers, View};
use crate::{Caching, Call, Digest, Lane, Outcome, Question, ReadId, Response, Serial, TokenState};

#[derive(Debug, Clone, Copy, Default)]
pub struct Now {
    /// Since the start. It never goes back.
    pub time: Duration,
    /// In seconds since 1970.
    pub wall: i64,
    /// A random number from 0 to 1.
    pub dice: f64,
}

pub enum Input {
    Read(ReadId, Read),
    Cancelled(ReadId),
    Gathered(Lane),
    /// It has one outcome for each part. `server` is set if that server can keep answers current.
    Replied {
        call: Serial,
        server: Option<SocketAddr>,
        outcomes: Vec<Outcome>,
    },
    /// The renderings of this response now take this much memory.
    Rendered(Arc<Response>, usize),
    /// A write of this agent has ended, and may have changed an answer or a token.
    Wrote,
    /// Another request of this agent has.
    ReachedLeader,
    /// The result of [`Effect::ReadToken`].
    Token {
        token: Digest,
        serial: Serial,
        state: TokenState,
    },
    /// A server has said so in another request.
    UnknownToken(Digest),
    /// The least interval and the burst of the calls for one cached answer.
    RefreshRate(Option<(Duration, u32)>),
    /// The ID of the cluster that the agent uses.
    Cluster(String),
    /// That cluster has expelled the agent.
    Expelled,
    /// The known servers or their health have changed.
    Servers {
        servers: usize,
        members: usize,
    },
    /// `outrun` is the server in use, if another one has named a leader before it.
    Probed {
        heard: Heard,
        outrun: Option<SocketAddr>,
    },
    /// The observed nodes, with `None` for those that gossip does not know.
    Gossip(Peers, Vec<(String, Option<Member>)>),
    Reports(Vec<(String, Report)>),
    Corrected(Box<View>),
    /// It must come before the first read.
    Loaded(Box<Saved>),
    /// Any lookup with a token of the agent's own. With it, that token's loaded answers are reviewed without a read.
    OwnToken(Arc<Question>),
    /// The size of the file, or `None` if it could not be written.
    Saved(Option<usize>),
    /// The size of the file of changes.
    ChangesSaved(usize),
    Tick,
}

pub enum Effect {
    /// Each read ends once, unless it is cancelled.
    End(ReadId, Result<Answer, Refusal>),
    /// Asks for [`Input::Gathered`]. The reads that arrive until then share a call.
    Gather(Lane),
    Call(Call),
    Cancel(Serial),
    /// Asks a server for the token of this question.
    ReadToken(Serial, Arc<Question>),
    /// Asks the servers for their leader.
    Probe,
    /// The server in use is slow, and another one is not.
    DoubtServer,
    Correct(Box<Job>),
    /// The nodes to observe have changed.
    Observe,
    /// Asks to write a [snapshot](crate::Answers::snapshot).
    Save,
    /// Asks to write the [changes](crate::Answers::changes).
    SaveChanges,
    Note(Note),
}

/// For the log and the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Note {
    OutageBegan,
    OutageEnded,
    HeldQueries(usize),
    CacheEntries(usize),
    CacheFetch { has_failed: bool },
    CacheExpiry,
}

#[derive(Clone)]
pub struct Read {
    pub question: Arc<Question>,
    pub mode: ReadMode,
    /// Unless it is zero, the read waits for a higher index.
    pub min_index: Index,
    pub wait: Duration,
    pub max_stale: Option<Duration>,
    /// Set for `?cached`.
    pub caching: Option<Box<Caching>>,
    /// A default read that takes an answer from memory in an outage.
    pub falls_back: bool,
}

/// A response with its metadata.
#[derive(Debug, Clone)]
pub struct Found {
    pub response: Arc<Response>,
    pub meta: QueryMeta,
}

#[derive(Debug, Clone)]
pub struct Answer {
    pub found: Found,
    pub origin: Origin,
}

/// The durations are for the header `Age`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Server,
    Busy,
    Cache(Duration),
    Memory(Duration),
}

#[derive(Debug, Clone)]
pub enum Refusal {
    Failed(Failure),
    /// No server answers, and the memory has no instance that may still serve.
    CannotKnow,
    TokenExpired,
    DownPolicy,
}

/// A failed call.
#[derive(Debug, Clone)]
pub struct Failure {
    pub cause: Cause,
    /// The error as the caller knows it.
    pub error: Arc<dyn Any + Send + Sync>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Down(Heard),
    Refused,
    UnknownToken,
    Other,
}

impl Cause {
    pub(crate) fn is_refusal(self) -> bool {
        matches!(self, Cause::Refused | Cause::UnknownToken)
    }
}
