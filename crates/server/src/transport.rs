//! Sends raft's messages between servers, over connections to the RPC port.
//!
//! A connection carries messages in one direction. It starts with a handshake, followed by frames. Each frame is
//! prefixed with its length and CRC-32, both 32-bit little-endian. Each [`Channel`] has its own connection.
//!
//! Invariants: if a message cannot be sent at once, it is dropped; the result of sending a snapshot is always
//! reported; connections, queues and message sizes are bounded.
//!
//! Not here: the meaning of messages; where a server is (`replica::addresses`); access control (the listener).

mod introduction;
mod line;
mod links;
mod pulse;
mod snapshot;
mod term_end;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bridge::message::is_from_consul;
use net::rpc::{BoxedStream, Dialer, FirstByte};
use raft::eraftpb::MessageType;
use replica::founding::{BootstrapRequest, BootstrapStatus, Promise};
use replica::{Channel, LeaderNote, Outbox, Outgoing, Peer, RaftMessage, message};
use serde::{Deserialize, Serialize};
use state::{Limits, State};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{Sender, channel};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::introduction::Introduction;
pub(crate) use self::links::Links;
use crate::standing::Heartbeat;
use crate::{ClusterView, Config, Error, Inbox, Request};

/// The queue of one connection; a leader has at most a quarter as many appends with entries under way.
const QUEUE: usize = 1024;
/// A larger buffer is freed after its message.
const BUFFER_KEPT: usize = 1 << 20;
const GREETING_MAX: usize = 4 << 10;
const FRAME_HEAD: usize = 8;
/// The time limit for connecting, including the handshake.
const CONNECT_WAIT: Duration = Duration::from_secs(2);
/// A connection that was not used for this long is closed.
const IDLE: Duration = Duration::from_secs(60);
/// A connection that takes no bytes for this long is broken.
const WRITE_WAIT: Duration = Duration::from_secs(20);
/// The maximum number of connections.
const CONNECTIONS_MAX: usize = 4 * replica::PEERS_MAX;

/// The first frame of a connection: who the sender is, and what follows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Handshake {
    version: u32,
    #[serde(rename = "ID")]
    id: String,
    address: String,
    cluster: u64,
    /// For a promise: the attempt to create `cluster` that it belongs to.
    attempt: u64,
    purpose: Purpose,
    /// For a snapshot: the sender understands a reply that reports an error.
    reads_errors: bool,
}

impl Handshake {
    fn question() -> Self {
        Handshake { version: VERSION, purpose: Purpose::Ask, ..Handshake::default() }
    }

    /// A server without a cluster accepts any.
    fn is_of(&self, cluster: u64) -> bool {
        cluster == 0 || self.cluster == cluster
    }
}

const VERSION: u32 = 1;

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Raft messages follow.
    #[default]
    Messages,
    /// One message and a state follow.
    Snapshot,
    /// Nothing follows. Asks for the server's bootstrap status.
    Ask,
    /// Asks for a promise to join `cluster`, which is about to be created.
    Promise,
    /// Asks the server to release that promise.
    Release,
}

/// Sends a bootstrap request to another server.
pub(crate) async fn ask(own: &Config, address: &str, wish: BootstrapRequest) -> Result<BootstrapStatus, Error> {
    Ok(request(own, address, wish).await?.0)
}

/// The same, but it fails unless that server has this node ID. Gossip may still have the ID of a disk that was wiped.
pub(crate) async fn ask_by_id(
    own: &Config,
    id: &str,
    address: &str,
    wish: BootstrapRequest,
) -> Result<BootstrapStatus, Error> {
    let (status, found) = request(own, address, wish).await?;

    // Compat: older releases do not introduce themselves.
    if found.id.is_empty() || found.id.eq_ignore_ascii_case(id) {
        Ok(status)
    } else {
        Err(Error::Connection(format!("gossip has the node ID {id} for it, but it has {}", found.id)))
    }
}

async fn request(
    own: &Config,
    address: &str,
    wish: BootstrapRequest,
) -> Result<(BootstrapStatus, Introduction), Error> {
    let failed = |error: &dyn std::fmt::Display| Error::Connection(error.to_string());
    let (purpose, Promise { cluster, attempt }) = match wish {
        BootstrapRequest::BootstrapStatus => (Purpose::Ask, Promise::default()),
        BootstrapRequest::Promise(promise) => (Purpose::Promise, promise),
        BootstrapRequest::Release(promise) => (Purpose::Release, promise),
    };
    let greeting =
        Handshake { version: VERSION, id: own.node_id.clone(), cluster, attempt, purpose, ..Handshake::default() };
    let asking = Introduction::exchange(address, &greeting, &own.dialer);
    let (bytes, introduction) = within(2 * CONNECT_WAIT, asking).await.map_err(|error| failed(&error))?;
    Ok((wire::msgpack::from_slice(&bytes).map_err(|error| failed(&error))?, introduction))
}

/// Sends a handshake on a new connection, and reads the first frame of the answer.
async fn exchange(address: &str, greeting: &Handshake, dialer: &Dialer) -> std::io::Result<(BoxedStream, Vec<u8>)> {
    let mut stream = connect(address, greeting, dialer).await?;
    let mut bytes = Vec::new();
    read_frame(&mut stream, &mut bytes, GREETING_MAX).await?;
    Ok((stream, bytes))
}

/// Sends the replica's messages to its peers.
pub(crate) struct RaftSender {
    handle: Handle,
    id: String,
    address: String,
    dialer: Dialer,
    inbox: Inbox,
    lines: HashMap<(u64, Channel), PeerQueue>,
    term: line::Term,
    links: Links,
    /// The snapshots that are being sent. A new one for the same peer ends the old one.
    transfers: HashMap<u64, AbortOnDropHandle<()>>,
}

struct PeerQueue {
    address: String,
    /// The cluster in the handshake.
    cluster: u64,
    queue: Sender<RaftMessage>,
}

impl RaftSender {
    pub(crate) fn new(handle: Handle, own: &Config, links: Links, inbox: Inbox) -> Self {
        RaftSender {
            handle,
            id: own.node_id.clone(),
            address: own.address.clone(),
            dialer: own.dialer.clone(),
            inbox,
            lines: HashMap::new(),
            term: line::Term::default(),
            links,
            transfers: HashMap::new(),
        }
    }

    fn way(&self, address: String, cluster: u64, purpose: Purpose) -> PeerConnection {
        let (id, own) = (self.id.clone(), self.address.clone());
        let greeting =
            Handshake { version: VERSION, id, address: own, cluster, attempt: 0, purpose, reads_errors: true };
        PeerConnection { address, greeting, dialer: self.dialer.clone(), links: self.links.clone() }
    }

    fn line(&mut self, number: u64, kind: Channel, address: String, cluster: u64) -> &Sender<RaftMessage> {
        let fits = |line: &PeerQueue| line.address == address && line.cluster == cluster && !line.queue.is_closed();
        if !self.lines.get(&(number, kind)).is_some_and(fits) {
            if self.lines.len() >= CONNECTIONS_MAX {
                self.lines.retain(|_, line| !line.queue.is_closed());
            }
            let (queue, parcels) = channel(QUEUE);
            let way = self.way(address.clone(), cluster, Purpose::Messages);
            let line = line::Line { way, number, kind, term: self.term.clone(), inbox: self.inbox.clone() };
            self.handle.spawn(line.carry(parcels));
            self.lines.insert((number, kind), PeerQueue { address, cluster, queue });
        }
        &self.lines[&(number, kind)].queue
    }

    fn send_snapshot(&mut self, number: u64, address: String, parcel: RaftMessage, state: State) {
        let (way, inbox) = (self.way(address, parcel.cluster, Purpose::Snapshot), self.inbox.clone());
        let transfer = self.handle.spawn(async move {
            tracing::info!(target: "agent.server.raft", peer = way.address, "sending a snapshot");
            let error = snapshot::send(&way, &parcel, state).await.err().map(|error| error.to_string());
            let failures = way.links.snapshot_sent(number, &way.address, error);
            if failures > 0 {
                tokio::time::sleep(snapshot::back_off(failures)).await;
            }
            // Raft sends this peer no entries and no snapshot until the result is reported.
            inbox.force_send(Request::SnapshotSent { number, arrived: failures == 0 });
        });
        self.transfers.retain(|_, transfer| !transfer.is_finished());
        self.transfers.insert(number, AbortOnDropHandle::new(transfer));
    }
}

impl Outbox for RaftSender {
    fn send(&mut self, outgoing: Outgoing) {
        let Outgoing { peer, number, parcel, state } = outgoing;
        let address = peer.address;
        if address.is_empty() {
            if state.is_some() {
                self.inbox.force_send(Request::SnapshotSent { number, arrived: false });
            }
            return;
        }
        if let Some(state) = state {
            return self.send_snapshot(number, address, parcel, state);
        }
        if parcel.message.get_msg_type() == MessageType::MsgHeartbeat {
            self.links.heartbeat_sent(number, &address);
        }
        self.term.note(&parcel.message);
        if self.line(number, Channel::of(&parcel.message), address, parcel.cluster).try_send(parcel).is_err() {
            self.inbox.offer(Request::Unreachable { number });
        }
    }
}

async fn connect(address: &str, greeting: &Handshake, dialer: &Dialer) -> std::io::Result<BoxedStream> {
    let address: SocketAddr = address.parse().map_err(std::io::Error::other)?;
    let connecting = async {
        let mut stream = dialer.dial(address, FirstByte::Raft).await?;
        let mut head = Vec::new();
        frame(&mut head, &wire::msgpack::to_vec(greeting).map_err(std::io::Error::other)?);
        stream.write_all(&head).await?;
        stream.flush().await?;
        Ok(stream)
    };
    within(CONNECT_WAIT, connecting).await
}

async fn within<T>(limit: Duration, io: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
    let timed_out =
        |_| std::io::Error::new(std::io::ErrorKind::TimedOut, format!("no response in {} s", limit.as_secs()));
    tokio::time::timeout(limit, io).await.map_err(timed_out)?
}

/// Writes all bytes, however long that takes. Fails if the peer stops taking them.
async fn write_steadily<S: AsyncWrite + Unpin>(stream: &mut S, mut bytes: &[u8]) -> std::io::Result<()> {
    while !bytes.is_empty() {
        match within(WRITE_WAIT, stream.write(bytes)).await? {
            0 => return Err(std::io::ErrorKind::WriteZero.into()),
            written => bytes = &bytes[written..],
        }
    }
    Ok(())
}

fn frame(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(&crc32fast::hash(bytes).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// How a peer is reached.
struct PeerConnection {
    address: String,
    greeting: Handshake,
    dialer: Dialer,
    links: Links,
}

fn write_parcel(out: &mut Vec<u8>, parcel: &RaftMessage) {
    let at = out.len();
    out.extend_from_slice(&[0; FRAME_HEAD]);
    if !message::encode(parcel, out) {
        out.truncate(at);
        return;
    }
    let body = at + FRAME_HEAD;
    let (length, sum) = (u32::try_from(out.len() - body).unwrap_or(u32::MAX), crc32fast::hash(&out[body..]));
    out[at..at + 4].copy_from_slice(&length.to_le_bytes());
    out[at + 4..body].copy_from_slice(&sum.to_le_bytes());
}

/// Receives raft's messages.
#[derive(Clone)]
pub(crate) struct RaftReceiver {
    pub inbox: Inbox,
    pub view: watch::Receiver<Arc<ClusterView>>,
    pub data_dir: Option<PathBuf>,
    pub limits: Limits,
    pub links: Links,
    pub snapshots: Arc<snapshot::Reception>,
    pub dialer: Dialer,
}

/// A raft connection of a Consul server.
pub struct FromConsul<S> {
    /// The bytes that were read from it.
    pub first: [u8; 2],
    pub stream: S,
}

impl RaftReceiver {
    /// Handles a connection from another server, after its first byte. `standing` returns the local bootstrap status.
    pub(crate) async fn receive<S>(
        self,
        mut stream: S,
        standing: impl Fn() -> BootstrapStatus,
        own: Introduction,
    ) -> Result<Option<FromConsul<S>>, Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let broken = |error: std::io::Error| Error::Connection(error.to_string());
        let mut bytes = Vec::new();
        let mut first = [0; 2];
        let greeting = tokio::time::timeout(CONNECT_WAIT, async {
            stream.read_exact(&mut first).await?;
            if is_from_consul(first) {
                return Ok(());
            }
            read_frame(&mut AsyncReadExt::chain(&first[..], &mut stream), &mut bytes, GREETING_MAX).await
        });
        greeting.await.map_err(|_| Error::Connection("no greeting".to_owned()))?.map_err(broken)?;
        if is_from_consul(first) {
            return Ok(Some(FromConsul { first, stream }));
        }
        let greeting: Handshake =
            wire::msgpack::from_slice(&bytes).map_err(|error| Error::Connection(format!("bad greeting: {error}")))?;
        if greeting.version != VERSION {
            return Err(Error::Connection(format!("{} speaks version {}", greeting.id, greeting.version)));
        }
        if matches!(greeting.purpose, Purpose::Ask | Purpose::Promise | Purpose::Release) {
            return self.answer(stream, &greeting, standing, &own).await.map(|()| None);
        }
        if greeting.purpose == Purpose::Snapshot {
            if !greeting.is_of(standing().cluster) {
                return Err(Error::Connection(format!("{} belongs to another cluster", greeting.id)));
            }
            let started = Instant::now();
            self.receive_snapshot(stream, &greeting).await.map_err(broken)?;
            net::meter::record_ms("consul.raft.rpc.installSnapshot", started);
            crate::monitoring::record_restore(started);
            return Ok(None);
        }

        let ended = self.receive_messages(stream, &greeting, standing).await;
        self.check_after_close(&greeting).await;
        Err(ended)
    }

    /// Returns why the connection has ended.
    async fn receive_messages<S: AsyncRead + Unpin>(
        &self,
        mut stream: S,
        greeting: &Handshake,
        standing: impl Fn() -> BootstrapStatus,
    ) -> Error {
        let from = replica::number_of(&greeting.id);
        let mut bytes = Vec::new();
        let sender: Arc<str> = greeting.address.as_str().into();
        let mut is_admitted = false;
        loop {
            // The sender closes an idle connection sooner, unless it has vanished.
            if let Err(error) = within(3 * IDLE, read_frame(&mut stream, &mut bytes, message::BYTES_MAX)).await {
                return Error::Connection(error.to_string());
            }
            let Some(parcel) = message::decode(&bytes).filter(|parcel| parcel.message.from == from) else {
                return Error::Connection("invalid raft message".to_owned());
            };

            // The replica also hears other clusters, and may join one.
            is_admitted = is_admitted || greeting.is_of(standing().cluster);
            if is_admitted {
                self.overhear(greeting, &parcel);
            }
            let sender = Arc::clone(&sender);
            self.inbox.offer(Request::Step { parcel: Box::new(parcel), sender, state: None, bytes: bytes.len() });
            if bytes.capacity() > BUFFER_KEPT {
                bytes = Vec::new();
            }
        }
    }

    /// Whether a member with this node ID is at another address.
    fn is_from_copy(&self, greeting: &Handshake) -> bool {
        let view = self.view.borrow();
        view.configuration.peer(&greeting.id).is_some_and(|peer| view.address_of(peer) != greeting.address)
    }

    /// Notes heartbeats and their responses here, because the replica's thread may be blocked.
    fn overhear(&self, greeting: &Handshake, RaftMessage { message, .. }: &RaftMessage) {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse if self.is_from_copy(greeting) => {}
            MessageType::MsgHeartbeatResponse => self.links.heartbeat_answered(message.from),
            MessageType::MsgHeartbeat => {
                let leader = Peer { id: greeting.id.clone(), address: greeting.address.clone(), voter: true };
                let committed = LeaderNote::read(message).map_or(message.commit, |note| note.committed);
                self.links.heartbeat_received(message.term, Heartbeat { leader, committed });
            }
            _ => {}
        }
    }

    /// Handles a bootstrap request and replies with this server's status.
    async fn answer<S>(
        self,
        mut stream: S,
        greeting: &Handshake,
        standing: impl Fn() -> BootstrapStatus,
        own: &Introduction,
    ) -> Result<(), Error>
    where
        S: AsyncWrite + Unpin,
    {
        if greeting.purpose != Purpose::Ask {
            let (answer, done) = tokio::sync::oneshot::channel();
            let promise = Promise { cluster: greeting.cluster, attempt: greeting.attempt };
            let is_asked = greeting.purpose == Purpose::Promise;
            let wish = if is_asked { BootstrapRequest::Promise(promise) } else { BootstrapRequest::Release(promise) };
            self.inbox.send(Request::Promise { wish, answer })?;
            // If the promise was refused, the status shows it.
            let _ = tokio::time::timeout(2 * CONNECT_WAIT, done).await;
        }
        let mut out = Vec::new();
        for told in [wire::msgpack::to_vec(&standing()), wire::msgpack::to_vec(own)] {
            frame(&mut out, &told.map_err(|error| Error::Connection(error.to_string()))?);
        }
        let sent = async {
            stream.write_all(&out).await?;
            stream.flush().await
        };
        within(CONNECT_WAIT, sent).await.map_err(|error| Error::Connection(error.to_string()))
    }
}

/// Reads one frame. Memory is allocated only for data that has arrived.
async fn read_frame<S: AsyncRead + Unpin>(stream: &mut S, bytes: &mut Vec<u8>, max: usize) -> std::io::Result<()> {
    let mut head = [0; FRAME_HEAD];
    stream.read_exact(&mut head).await?;
    let (length, sum) = split_head(head);
    if length > max {
        return Err(std::io::Error::other("frame is too long"));
    }
    bytes.clear();
    let read = (&mut *stream).take(length as u64).read_to_end(bytes).await?;
    if read != length || crc32fast::hash(bytes) != sum {
        return Err(std::io::Error::other("corrupt frame"));
    }
    Ok(())
}

fn split_head(head: [u8; FRAME_HEAD]) -> (usize, u32) {
    let [a, b, c, d, e, f, g, h] = head;
    (usize::try_from(u32::from_le_bytes([a, b, c, d])).unwrap_or(usize::MAX), u32::from_le_bytes([e, f, g, h]))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;
    use std::time::Duration;

    use replica::{Outbox, Outgoing, Peer, RaftMessage, number_of};
    use state::State;

    use super::RaftSender;
    use crate::inbox::{Inbox, QUEUE_BYTES_MAX, Request};

    #[tokio::test]
    async fn snapshot_result_is_reported_when_the_queue_is_full() {
        // A port that was just free, so nothing listens on it.
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        for address in [closed, String::new()] {
            let (requests, received) = crate::mailbox::channel();
            let inbox = Inbox { requests, queued_bytes: Arc::new(AtomicUsize::new(2 * QUEUE_BYTES_MAX)) };
            let handle = tokio::runtime::Handle::current();
            let mut post = RaftSender::new(handle, &crate::tests::config(None), Default::default(), inbox);
            let peer = Peer { id: "b".into(), address: address.clone(), voter: true };
            let number = number_of(&peer.id);
            let parcel = RaftMessage { cluster: 1, message: Default::default(), configuration: None, history: None };
            post.send(Outgoing { peer, number, parcel, state: Some(State::default()) });
            let reported = tokio::task::spawn_blocking(move || received.recv_timeout(Duration::from_secs(30)));
            match reported.await.unwrap() {
                Ok(Request::SnapshotSent { number: reported, arrived: false }) => assert_eq!(reported, number),
                Ok(_) => panic!("{address:?}: another request was handed in"),
                Err(error) => panic!("{address:?}: {error}"),
            }
        }
    }
}
