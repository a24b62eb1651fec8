//! The RPC connection pool: multiplexed sessions for each address, with stream reuse and backoff for unreachable
//! addresses.
//!
//! Invariants: a call has exclusive use of its stream until the response is complete, and only then is the stream
//! reused. A cancelled, timed-out or failed call closes its stream. Errors indicate whether the call may have been
//! received. Unreachable addresses are not redialled on every call.
//!
//! Behind a firewall, the kernel repeats a write that was given up. An outdated result of a check could then arrive just
//! before its correction, and end a lock. So its session is reset. See [`WriteKind`].
//!
//! Compat: servers of Consul 2.0.4 and later close a stream that is idle for `rpc_handshake_timeout` (5 s). A call that
//! crosses that close fails just like one that was executed and lost its answer, so a write could not be repeated safely.
//! The pool avoids the race instead: it reuses a stream only within [`PoolLimits::stream_reuse`], unless the
//! server has said that it keeps idle streams.
//!
//! Not here: choosing a server and retrying.

mod conversation;
mod link;

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use wire::rpc::Fault;

use self::conversation::Conversation;
use self::link::{Lease, Link};
use super::dialer::{Dialer, Reset};
use super::first_byte::FirstByte;
use super::inbox::Budget;
use super::stream::BoxedStream;
use crate::gateways::Gateways;
use crate::grpc::Channel;
use crate::tls::TlsError;

/// The initial backoff after a failed dial, doubled after each further failure.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
/// The maximum backoff. It is short because calls fail during the backoff, even if the server is back.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The number of failures at which the backoff reaches its maximum.
const FAILURES_MAX: u32 = 2;
/// The number of tracked addresses above which unused ones are evicted.
const ADDRESSES: usize = 256;
/// Longer timeouts are clamped to this, to avoid overflowing the clock.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The limits of a pool.
#[derive(Clone, Copy, Debug)]
pub struct PoolLimits {
    pub dial_timeout: Duration,
    /// The maximum number of concurrent calls per session.
    pub calls_per_session: usize,
    /// If all sessions are full, another one is opened, up to this number. A follower forwards the blocking queries of
    /// thousands of agents, and writes must not wait behind them.
    pub sessions_per_address: usize,
    /// The maximum number of idle streams per session.
    pub idle_streams: usize,
    /// A stream is reused only this long after its last call was sent. The server's idle timer starts later than that.
    pub stream_reuse: Duration,
    /// If the server keeps idle streams, one is reused this long after its last response. A new stream costs three more packets.
    pub kept_stream_reuse: Duration,
    /// The idle timeout of a session, checked at each `keep_alive` interval.
    pub idle_session: Duration,
    /// As in [`super::Limits`].
    pub keep_alive: Duration,
    /// As in [`super::Limits`].
    pub keep_alive_timeout: Duration,
}

impl Default for PoolLimits {
    fn default() -> PoolLimits {
        PoolLimits {
            dial_timeout: Duration::from_secs(10),
            calls_per_session: 1024,
            // Servers accept 100 connections from one address by default.
            sessions_per_address: 64,
            idle_streams: 32,
            stream_reuse: Duration::from_millis(100),
            kept_stream_reuse: Duration::from_secs(10),
            idle_session: Duration::from_secs(120),
            keep_alive: Duration::from_secs(30),
            keep_alive_timeout: Duration::from_secs(10),
        }
    }
}

/// A failed call. The messages match Consul's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// An error from the server.
    Remote(Fault),
    /// There is no session with the address; nothing was sent.
    Unreachable(String),
    /// The call was sent, and no response came in time.
    TimedOut,
    /// The session or the stream ended first.
    Closed { never_sent: bool },
}

impl CallError {
    /// Whether the server cannot have executed the call, so that even a write is safe to retry.
    pub fn never_sent(&self) -> bool {
        match self {
            CallError::Unreachable(_) => true,
            CallError::Closed { never_sent } => *never_sent,
            CallError::Remote(_) | CallError::TimedOut => false,
        }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::Remote(Fault { text, .. }) => write!(f, "rpc error making call: {text}"),
            CallError::Unreachable(text) => write!(f, "rpc error getting client: failed to get conn: {text}"),
            CallError::TimedOut => f.write_str("rpc error making call: i/o deadline reached"),
            CallError::Closed { .. } => f.write_str("rpc error making call: EOF"),
        }
    }
}

impl std::error::Error for CallError {}

/// A pool of RPC sessions, shared between clones. The sessions close when the last clone is dropped.
#[derive(Clone)]
pub struct Pool {
    shared: Arc<Shared>,
    needs_vetting: bool,
    write: Option<(WriteKind, Sent)>,
}

/// Writes of different kinds do not wait on the same session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// A reset might fail it for good.
    Single,
    /// Its caller sends the newest value again after a failure. The session is reset as soon as one is given up.
    Resent,
}

/// How a port responds to a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// That of a frozen process is open too.
    Open,
    Closed,
    Silent,
}

/// See [`Pool::track_sending`].
#[derive(Clone, Default)]
pub struct Sent(Arc<AtomicUsize>);

impl Sent {
    /// The size of the arguments, if they may have been sent.
    #[must_use]
    pub fn bytes(&self) -> Option<usize> {
        self.0.load(Ordering::Acquire).checked_sub(1)
    }
}

struct Shared {
    limits: PoolLimits,
    dialer: Dialer,
    // Locked only for lookups.
    addresses: Mutex<HashMap<SocketAddr, Arc<Address>>>,
    budget: Budget,
    over: CancellationToken,
    _ends_sessions: DropGuard,
}

impl Pool {
    /// Creates a pool without TLS.
    pub fn new(limits: PoolLimits) -> Pool {
        Pool::dialing(limits, Dialer::default())
    }

    /// Creates a pool that connects with this dialer.
    pub fn dialing(limits: PoolLimits, dialer: Dialer) -> Pool {
        let over = CancellationToken::new();
        Pool {
            needs_vetting: false,
            write: None,
            shared: Arc::new(Shared {
                limits,
                dialer,
                addresses: Mutex::default(),
                // Responses need no memory budget, since the caller requested them.
                budget: Budget::new(usize::MAX),
                _ends_sessions: over.clone().drop_guard(),
                over,
            }),
        }
    }

    /// Creates a pool that shares no connection with this one.
    #[must_use]
    pub fn separate(&self) -> Pool {
        Pool::dialing(self.shared.limits, self.shared.dialer.clone())
    }

    /// Creates a separate pool for the servers of another datacenter.
    #[must_use]
    pub fn of_datacenter(&self, datacenter: &str) -> Pool {
        let own = &self.shared.dialer;
        Pool::dialing(self.shared.limits, Dialer { tls: own.tls.of_datacenter(datacenter), ..own.clone() })
    }

    /// Set if other datacenters are reached through mesh gateways.
    #[must_use]
    pub fn gateways(&self) -> Option<&Arc<Gateways>> {
        self.shared.dialer.gateways.as_ref()
    }

    /// Makes the next call to this address reconnect. Calls in flight continue, and [probes](Pool::probe) start again.
    pub fn forget(&self, address: SocketAddr) {
        if let Some(known) = self.shared.addresses.lock().get(&address) {
            known.sessions.lock().clear();
            known.forgotten.notify_waiters();
        }
    }

    /// Notes that the right process answers at this address. That holds until its current sessions end.
    pub fn set_vetted(&self, address: SocketAddr) {
        for link in self.shared.address(address).sessions.lock().iter() {
            link.state.lock().is_vetted = true;
        }
    }

    /// Calls through this handle are not sent if the vetted sessions have ended.
    pub fn require_vetting(&mut self) {
        self.needs_vetting = true;
    }

    /// Tells whether this handle or a later clone has sent anything. A call that is dropped before can be repeated.
    pub fn track_sending(&mut self, kind: WriteKind) -> Sent {
        self.write.insert((kind, Sent::default())).1.clone()
    }

    fn note_sending(&self, bytes: usize) {
        if let Some((_, Sent(sent))) = &self.write {
            sent.store(bytes + 1, Ordering::Release);
        }
    }

    #[must_use]
    pub fn is_vetted(&self, address: SocketAddr) -> bool {
        self.shared.address(address).sessions.lock().iter().any(|link| {
            let state = link.state.lock();
            state.alive && state.is_vetted
        })
    }

    /// Whether a first session with this address is being opened.
    #[must_use]
    pub fn is_connecting(&self, address: SocketAddr) -> bool {
        let known = self.shared.address(address);
        known.dialling.try_lock().is_err() && known.sessions.lock().is_empty()
    }

    /// When the last byte came from this address, on an open session. A frozen process takes connections, but sends nothing.
    #[must_use]
    pub fn heard_at(&self, address: SocketAddr) -> Option<Instant> {
        self.shared.address(address).sessions.lock().iter().filter_map(|link| link.pulse.heard_at()).max()
    }

    /// Tries to connect within this time. A port behind a gateway counts as open.
    pub async fn port_of(&self, address: SocketAddr, timeout: Duration) -> Port {
        if self.gateways().is_some() && self.shared.dialer.tls.datacenter().is_some() {
            return Port::Open;
        }

        match tokio::time::timeout(timeout, self.shared.dialer.connect(address)).await {
            Ok(Ok(_)) => Port::Open,
            Ok(Err(_)) => Port::Closed,
            Err(_) => Port::Silent,
        }
    }

    /// Calls a method with encoded arguments and returns the encoded response. Dropping the future cancels the call.
    pub async fn call(
        &self,
        address: SocketAddr,
        method: &str,
        args: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let deadline = Instant::now() + timeout.min(TIMEOUT_MAX);
        // A blocking call waits for minutes. Meanwhile it keeps neither its arguments nor the room for sending them.
        let mut lease = self.send(address, method, args, deadline).await?;
        let conversation = lease.conversation.as_mut().expect("a call was sent on it");
        let answer = timeout_at(deadline, conversation.answer()).await.map_err(|_| CallError::TimedOut)??;
        lease.link.proven(&self.shared, address);
        answer.map_err(CallError::Remote)
    }

    /// Like `call`, for a question that other calls wait for. It is asked again if its session is forgotten.
    pub async fn probe(
        &self,
        address: SocketAddr,
        method: &str,
        args: &[u8],
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let known = self.shared.address(address);
        let began = Instant::now();

        loop {
            let left = timeout.checked_sub(began.elapsed()).ok_or(CallError::TimedOut)?;
            tokio::select! {
                biased;
                () = known.forgotten.notified() => {}
                answer = self.call(address, method, args.to_vec(), left) => return answer,
            }
        }
    }

    /// For each idle stream to this address, how many calls it has carried.
    #[cfg(test)]
    pub(super) fn calls_of_idle_streams(&self, address: SocketAddr) -> Vec<u64> {
        let known = self.shared.address(address);
        known.sessions.lock().iter().flat_map(|link| link.state.lock().calls_of_idle_streams()).collect()
    }

    /// Tries twice, since the session may have died while idle. A second failure points to the server.
    #[inline(never)]
    fn send<'a>(
        &'a self,
        address: SocketAddr,
        method: &'a str,
        args: Vec<u8>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Lease, CallError>> {
        Box::pin(async move {
            match self.send_once(address, method, &args, deadline).await {
                Err(CallError::Closed { never_sent: true }) => {}
                sent => return sent,
            }
            self.send_once(address, method, &args, deadline).await
        })
    }

    async fn send_once(
        &self,
        address: SocketAddr,
        method: &str,
        args: &[u8],
        deadline: Instant,
    ) -> Result<Lease, CallError> {
        let busy = || CallError::Unreachable("session is busy: i/o timeout".to_owned());
        let mut lease = self.lease(address, deadline).await?;
        if self.needs_vetting && !lease.link.state.lock().is_vetted && !self.is_vetted(address) {
            return Err(CallError::Closed { never_sent: true });
        }

        let room = Arc::clone(&lease.link.room).acquire_owned();
        let Ok(room) = timeout_at(deadline, room).await.map_err(|_| busy())? else {
            return Err(CallError::Closed { never_sent: true });
        };
        lease.room = Some(room);
        let conversation = match lease.link.reusable(&self.shared.limits) {
            Some(conversation) => conversation,
            None => match timeout_at(deadline, lease.link.open()).await.map_err(|_| busy())? {
                Some(stream) => Conversation::new(stream, self.shared.budget.clone()),
                None => return Err(CallError::Closed { never_sent: true }),
            },
        };
        let conversation = lease.conversation.insert(conversation);
        self.note_sending(args.len());
        timeout_at(deadline, conversation.ask(method, args)).await.map_err(|_| busy())??;
        Ok(lease)
    }

    /// Opens a snapshot connection and sends the request. Shutting it down closes only the write half, so the server
    /// sees the end of the archive and can still respond.
    pub async fn snapshot(&self, address: SocketAddr, first_message: Vec<u8>) -> io::Result<BoxedStream> {
        let (mut stream, _) = self.shared.dial(address, FirstByte::Snapshot).await?;
        self.note_sending(0);
        stream.write_all(&first_message).await?;
        stream.flush().await?;
        Ok(stream)
    }

    /// Makes a call as an agent that has no certificate yet.
    pub async fn enroll(&self, address: SocketAddr, method: &str, args: &[u8]) -> Result<Bytes, String> {
        super::enrollment::enroll(address, &self.shared.dialer, method, args).await
    }

    /// Opens a raft connection.
    pub async fn raft(&self, address: SocketAddr) -> io::Result<BoxedStream> {
        Ok(self.shared.dial(address, FirstByte::Raft).await?.0)
    }

    /// Opens a gRPC connection.
    pub async fn grpc(&self, address: SocketAddr) -> io::Result<BoxedStream> {
        self.note_sending(0);
        Ok(self.shared.dial(address, FirstByte::Grpc).await?.0)
    }

    /// The gRPC connection that all calls to this address share.
    pub async fn channel(&self, address: SocketAddr) -> io::Result<Channel> {
        self.note_sending(0);
        let known = self.shared.address(address);
        let mut channel = known.channel.lock().await;
        match channel.as_ref().filter(|channel| !channel.is_closed()) {
            Some(open) => Ok(open.clone()),
            None => {
                Ok(channel.insert(Channel::open(self.grpc(address).await?).await.map_err(io::Error::other)?).clone())
            }
        }
    }

    /// Reserves a call slot in the session for this address, connecting if necessary.
    async fn lease(&self, address: SocketAddr, deadline: Instant) -> Result<Lease, CallError> {
        let limits = self.shared.limits;
        let write = self.write.as_ref().map(|(kind, _)| *kind);
        let known = self.shared.address(address);
        if let Some(lease) = known.current_lease(&limits, write) {
            return Ok(lease);
        }
        let late = || CallError::Unreachable(format!("dial tcp {address}: i/o timeout"));
        // One caller dials while the others wait for the result.
        let _dialling = timeout_at(deadline, known.dialling.lock()).await.map_err(|_| late())?;
        if let Some(lease) = known.current_lease(&limits, write) {
            return Ok(lease);
        }
        if let Some(text) = known.paused() {
            return Err(CallError::Unreachable(text));
        }
        // Boxed, so that a call that waits does not keep room for a TLS handshake.
        let dialled = timeout_at(deadline, Box::pin(self.shared.dial(address, FirstByte::Session))).await;
        let (stream, reset) = match dialled {
            Ok(Ok(dialled)) => dialled,
            Ok(Err(error)) => {
                let text = dial_text(address, &error);
                known.failed(text.clone());
                return Err(CallError::Unreachable(text));
            }
            Err(_) => return Err(late()),
        };
        let link = Link::start(stream, reset, &self.shared, address);
        let lease = link.lease(&limits, write);
        known.sessions.lock().retain(|link| link.state.lock().alive);
        known.sessions.lock().push(link);
        lease.ok_or(CallError::Closed { never_sent: true })
    }
}

impl Shared {
    fn address(&self, address: SocketAddr) -> Arc<Address> {
        let mut addresses = self.addresses.lock();
        if let Some(known) = addresses.get(&address) {
            return Arc::clone(known);
        }
        if addresses.len() >= ADDRESSES {
            addresses.retain(|_, known| known.is_of_use());
        }
        Arc::clone(addresses.entry(address).or_default())
    }

    /// Connects and sends the protocol byte.
    async fn dial(&self, address: SocketAddr, kind: FirstByte) -> io::Result<(BoxedStream, Reset)> {
        tokio::time::timeout(self.limits.dial_timeout, self.dialer.dial_resettable(address, kind)).await?
    }
}

/// Formats a dial error as Consul does. TLS handshake errors get no prefix.
fn dial_text(address: SocketAddr, error: &io::Error) -> String {
    if error.get_ref().is_some_and(|inner| inner.is::<TlsError>() || inner.is::<crate::gateways::NoRoute>()) {
        return error.to_string();
    }
    match error.kind() {
        io::ErrorKind::TimedOut => format!("dial tcp {address}: i/o timeout"),
        _ => format!("dial tcp {address}: connect: {}", go::reason(error)),
    }
}

/// The pool's state for one address.
#[derive(Default)]
struct Address {
    /// Held while connecting.
    dialling: tokio::sync::Mutex<()>,
    // Both mutexes are held only briefly.
    sessions: Mutex<Vec<Arc<Link>>>,
    trouble: Mutex<DialFailures>,
    forgotten: Notify,
    /// Held while it is opened.
    channel: tokio::sync::Mutex<Option<Channel>>,
}

/// Recent dial failures for an address.
#[derive(Default)]
struct DialFailures {
    failures: u32,
    text: String,
    until: Option<Instant>,
}

impl Address {
    /// `None` if a new session is needed.
    fn current_lease(&self, limits: &PoolLimits, write: Option<WriteKind>) -> Option<Lease> {
        let sessions = self.sessions.lock();
        let calls = |link: &&Arc<Link>| Some(link.state.lock()).filter(|state| state.alive).map(|state| state.calls);
        let has_room = sessions.iter().find(|link| link.state.lock().has_room(limits, write));
        let least_busy = || sessions.iter().min_by_key(calls).filter(|_| sessions.len() >= limits.sessions_per_address);

        has_room.or_else(least_busy)?.lease(limits, write)
    }

    /// The last failure, if it is too early to try again.
    fn paused(&self) -> Option<String> {
        let trouble = self.trouble.lock();
        trouble.until.filter(|until| Instant::now() < *until).map(|_| trouble.text.clone())
    }

    fn failed(&self, text: String) {
        let mut trouble = self.trouble.lock();
        let pause = PAUSE_FIRST.saturating_mul(1 << trouble.failures.min(FAILURES_MAX)).min(PAUSE_MAX);
        // Add jitter, so that callers do not all retry at once.
        let pause = pause.mul_f64(rand::random_range(0.5..=1.0));
        *trouble =
            DialFailures { failures: trouble.failures.saturating_add(1), text, until: Some(Instant::now() + pause) };
    }

    fn is_of_use(&self) -> bool {
        let alive = self.sessions.lock().iter().any(|link| link.state.lock().alive);
        alive || self.dialling.try_lock().is_err() || self.paused().is_some()
    }
}
