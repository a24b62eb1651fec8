//! One session of the pool: the task that drives it, and the slots of its calls.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::debug;
use yamux::Mode;

use super::conversation::{Conversation, StreamState};
use super::{DialFailures, PoolLimits, Shared, WriteKind};
use crate::rpc::dialer::Reset;
use crate::rpc::pulse::Pulse;
use crate::rpc::session::{Session, SessionEvent};
use crate::rpc::stream::{BoxedStream, MuxStream};

/// The maximum number of streams of cancelled calls that are kept until the server closes them.
const LEAVING_MAX: usize = 64;
/// The capacity of a session's queue of requests for new streams.
const STREAM_REQUESTS_MAX: usize = 64;
/// How often streams that are too old for reuse are closed. Consul logs an error if it has to close them itself.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A write that is given up may still be on its way, if it has waited this long on a session that is silent.
const WITHDRAWAL_SILENCE: Duration = Duration::from_millis(600);

/// A session and the task that drives it.
pub(super) struct Link {
    wishes: mpsc::Sender<oneshot::Sender<MuxStream>>,
    /// Free call slots.
    pub(super) room: Arc<Semaphore>,
    /// Notified when a stream becomes idle, or stays idle after a sweep.
    returned: Notify,
    pub(super) pulse: Arc<Pulse>,
    withdrawn: CancellationToken,
    // Held briefly, and never across an await.
    pub(super) state: Mutex<LinkState>,
}

pub(super) struct LinkState {
    pub(super) alive: bool,
    /// Whether the session has delivered a response.
    proven: bool,
    /// See [`Pool::set_vetted`].
    pub(super) is_vetted: bool,
    pub(super) calls: usize,
    /// Those of them that are writes, by [`WriteKind`].
    pub(super) writes: [usize; 2],
    idle: Vec<Conversation>,
    /// Streams of cancelled calls.
    leaving: Vec<MuxStream>,
    used: Instant,
}

impl LinkState {
    #[cfg(test)]
    pub(super) fn calls_of_idle_streams(&self) -> Vec<u64> {
        self.idle.iter().map(|idle| idle.calls).collect()
    }

    pub(super) fn has_room(&self, limits: &PoolLimits, write: Option<WriteKind>) -> bool {
        let has_other_kind = write.is_some_and(|kind| self.writes.iter().sum::<usize>() > self.writes[kind as usize]);
        self.alive && self.calls < limits.calls_per_session && !has_other_kind
    }
}

impl Link {
    pub(super) fn start(stream: BoxedStream, reset: Reset, shared: &Arc<Shared>, address: SocketAddr) -> Arc<Link> {
        let limits = shared.limits;
        // Dropped streams count until the session has cleaned them up.
        let streams_max = limits.calls_per_session.saturating_add(limits.idle_streams).saturating_mul(2);
        let session = Session::new(stream, Mode::Client, streams_max, limits.keep_alive, limits.keep_alive_timeout);

        let (wishes, wished) = mpsc::channel(STREAM_REQUESTS_MAX);
        let link = Arc::new(Link {
            wishes,
            room: Arc::new(Semaphore::new(limits.calls_per_session)),
            returned: Notify::new(),
            pulse: session.pulse(),
            withdrawn: CancellationToken::new(),
            state: Mutex::new(LinkState {
                alive: true,
                proven: false,
                is_vetted: false,
                calls: 0,
                writes: [0; 2],
                idle: Vec::new(),
                leaving: Vec::new(),
                used: Instant::now(),
            }),
        });
        let turning = Arc::clone(&link);
        let over = shared.over.clone();
        let known = shared.address(address);
        tokio::spawn(async move {
            let why = turning.turn(session, reset, wished, &limits, over).await;
            let proven = {
                let mut state = turning.state.lock();
                state.alive = false;
                state.idle.clear();
                state.leaving.clear();
                state.proven
            };
            debug!(%address, why, "RPC session ended");
            known.sessions.lock().retain(|link| !Arc::ptr_eq(link, &turning));
            if !proven {
                // The server accepted the connection and then closed it. Treat it as unreachable.
                known.failed(format!("dial tcp {address}: session ended: {why}"));
            }
        });
        link
    }

    /// Drives the session until it ends, and returns the reason.
    async fn turn(
        &self,
        mut session: Session<BoxedStream>,
        reset: Reset,
        mut wished: mpsc::Receiver<oneshot::Sender<MuxStream>>,
        limits: &PoolLimits,
        over: CancellationToken,
    ) -> String {
        let mut wish: Option<oneshot::Sender<MuxStream>> = None;
        let mut sweep = pin!(self.sweep(limits));
        let mut withdrawn = pin!(self.withdrawn.cancelled());
        let failure = loop {
            tokio::select! {
                () = &mut withdrawn => break "a call was withdrawn".to_owned(),
                () = over.cancelled() => {
                    session.close().await;
                    return "shut down".to_owned();
                }
                () = &mut sweep => sweep.set(self.sweep(limits)),
                next = wished.recv(), if wish.is_none() => wish = next,
                happening = session.next(wish.is_some()) => match happening {
                    SessionEvent::New(stream) => {
                        if let Some(wish) = wish.take() {
                            // If the requester is gone, the stream is dropped.
                            let _ = wish.send(stream);
                        }
                    }
                    // Servers open no streams.
                    SessionEvent::Opened(stream) => drop(stream),
                    SessionEvent::Over(why) => break why,
                    SessionEvent::Tick if self.retire(limits) => {
                        session.close().await;
                        return "idle".to_owned();
                    }
                    SessionEvent::Tick => {}
                },
            }
        };

        reset.discard_unsent();
        failure
    }

    /// Waits until a stream has been idle for a while, then closes those that are too old for reuse.
    async fn sweep(&self, limits: &PoolLimits) {
        self.returned.notified().await;
        sleep(SWEEP_INTERVAL).await;

        let mut state = self.state.lock();
        for mut conversation in state.idle.extract_if(.., |idle| idle.is_expired(limits)) {
            conversation.stream.end();
        }
        if !state.idle.is_empty() {
            self.returned.notify_one();
        }
    }

    /// The idle stream that was used last, unless the server might close it before a call arrives.
    pub(super) fn reusable(&self, limits: &PoolLimits) -> Option<Conversation> {
        let mut state = self.state.lock();
        while let Some(mut conversation) = state.idle.pop() {
            if !conversation.is_expired(limits) && conversation.stream.is_quiet() {
                return Some(conversation);
            }
            conversation.stream.end();
        }
        None
    }

    /// Retires the session if it has been idle for too long. Returns whether it did.
    fn retire(&self, limits: &PoolLimits) -> bool {
        let mut state = self.state.lock();
        state.leaving.retain_mut(|stream| !stream.is_drained());
        if state.calls > 0 || state.used.elapsed() < limits.idle_session {
            return false;
        }
        state.alive = false;
        // An idle timeout does not count as a failure.
        state.proven = true;
        for mut conversation in state.idle.drain(..) {
            conversation.stream.end();
        }
        true
    }

    pub(super) fn lease(self: &Arc<Link>, limits: &PoolLimits, write: Option<WriteKind>) -> Option<Lease> {
        let mut state = self.state.lock();
        if !state.alive {
            return None;
        }
        state.calls += 1;
        write.into_iter().for_each(|kind| state.writes[kind as usize] += 1);
        let idle_streams = limits.idle_streams;
        Some(Lease { link: Arc::clone(self), room: None, conversation: None, idle_streams, write })
    }

    /// A new stream; `None` if the session is over.
    pub(super) async fn open(&self) -> Option<MuxStream> {
        let (wish, stream) = oneshot::channel();
        self.wishes.send(wish).await.ok()?;
        stream.await.ok()
    }

    /// Records that a response arrived.
    pub(super) fn proven(&self, shared: &Shared, address: SocketAddr) {
        let first = !std::mem::replace(&mut self.state.lock().proven, true);
        if first {
            *shared.address(address).trouble.lock() = DialFailures::default();
        }
    }
}

/// A session slot reserved for one call. Dropping it returns its stream to the session.
pub(super) struct Lease {
    pub(super) link: Arc<Link>,
    /// One of the call slots of the link.
    pub(super) room: Option<OwnedSemaphorePermit>,
    pub(super) conversation: Option<Conversation>,
    idle_streams: usize,
    write: Option<WriteKind>,
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = self.link.state.lock();
        state.calls -= 1;
        self.write.into_iter().for_each(|kind| state.writes[kind as usize] -= 1);
        state.used = Instant::now();
        let Some(Conversation { mut stream, inbox, calls, sent, kept_since, at }) = self.conversation.take() else {
            return;
        };

        let is_withdrawn = self.write == Some(WriteKind::Resent)
            && at == StreamState::AwaitingResponse
            && sent.elapsed().min(self.link.pulse.silence()) >= WITHDRAWAL_SILENCE;
        if is_withdrawn && state.writes[WriteKind::Single as usize] == 0 {
            state.alive = false;
            self.link.withdrawn.cancel();
        }

        match at {
            StreamState::Idle if state.alive && state.idle.len() < self.idle_streams && inbox.is_empty() => {
                state.idle.push(Conversation { stream, inbox, calls, sent, kept_since, at });
                self.link.returned.notify_one();
            }
            StreamState::Idle | StreamState::Finished => stream.end(),
            // Compat: Consul logs and counts a reset stream as an error, but not a closed one. A server writing a long
            // response to a closed stream would block forever, so a limited number of such streams are drained.
            StreamState::AwaitingResponse if state.alive && state.leaving.len() < LEAVING_MAX => {
                stream.end();
                state.leaving.push(stream);
            }
            // Dropping the stream resets it.
            StreamState::AwaitingResponse => {}
        }
    }
}
