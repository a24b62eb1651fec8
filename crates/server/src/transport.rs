//! Sends raft's messages between servers, over connections to the RPC port.
//!
//! A connection carries messages in one direction. It starts with a handshake, followed by frames. Each frame is
//! prefixed with its length and CRC-32, both 32-bit little-endian. A snapshot uses a separate connection: the message,
//! the state in chunks, then an empty frame. The receiver replies with one byte once the state is on disk.
//!
//! Invariants: if a message cannot be sent at once, it is dropped; the result of sending a snapshot is always
//! reported; connections, queues and message sizes are bounded; servers of another cluster are refused.
//!
//! Not here: the meaning of messages; access control (the listener).

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bridge::message::is_from_consul;
use net::rpc::{BoxedStream, Dialer, FirstByte};
use parking_lot::Mutex;
use replica::founding::{BootstrapRequest, BootstrapStatus, Promise};
use replica::{Outbox, Outgoing, RaftMessage, SnapshotMeta, codec, message};
use serde::{Deserialize, Serialize};
use state::{Limits, State};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio_util::io::SyncIoBridge;

use crate::{Config, Error, Inbox, Request};

/// The queue of one connection; raft keeps at most half as many messages in flight.
const QUEUE: usize = 512;
/// Messages are written together up to this size.
const WRITE_TOGETHER: usize = 1 << 20;
/// The chunk size for snapshots.
const PIECE: usize = 256 << 10;
const GREETING_MAX: usize = 4 << 10;
const FRAME_HEAD: usize = 8;
/// The time limit for connecting, including the handshake.
const CONNECT_WAIT: Duration = Duration::from_secs(2);
/// A connection that was not used for this long is closed.
const IDLE: Duration = Duration::from_secs(60);
const BACK_OFF_MAX: Duration = Duration::from_millis(500);
/// The time limit for sending a snapshot and storing it.
const STORE_WAIT: Duration = Duration::from_secs(600);
/// The maximum number of connections, and of remembered server addresses.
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
    let failed = |error: &dyn std::fmt::Display| Error::Connection(error.to_string());
    let (purpose, Promise { cluster, attempt }) = match wish {
        BootstrapRequest::BootstrapStatus => (Purpose::Ask, Promise::default()),
        BootstrapRequest::Promise(promise) => (Purpose::Promise, promise),
        BootstrapRequest::Release(promise) => (Purpose::Release, promise),
    };
    let greeting =
        Handshake { version: VERSION, id: own.node_id.clone(), address: String::new(), cluster, attempt, purpose };
    let asking = async {
        let mut stream = connect(address, &greeting, &own.dialer).await?;
        let mut bytes = Vec::new();
        read_frame(&mut stream, &mut bytes, GREETING_MAX).await?;
        Ok::<_, std::io::Error>(bytes)
    };
    let bytes = tokio::time::timeout(2 * CONNECT_WAIT, asking).await.map_err(|error| failed(&error))?;
    let bytes = bytes.map_err(|error| failed(&error))?;
    wire::msgpack::from_slice(&bytes).map_err(|error| failed(&error))
}

/// Server addresses learned from handshakes or gossip. They let us reach a moved server before the raft configuration
/// is updated, and let a server without a configuration reply to its peers.
#[derive(Debug, Clone, Default)]
pub(crate) struct PeerAddresses(Arc<Mutex<HashMap<u64, String>>>);

impl PeerAddresses {
    pub(crate) fn note(&self, id: &str, address: &str) {
        let mut known = self.0.lock();
        if known.len() < CONNECTIONS_MAX || known.contains_key(&replica::number_of(id)) {
            known.insert(replica::number_of(id), address.to_owned());
        }
    }

    pub(crate) fn address(&self, number: u64) -> Option<String> {
        self.0.lock().get(&number).cloned()
    }
}

/// Sends the replica's messages to its peers.
pub(crate) struct RaftSender {
    handle: Handle,
    id: String,
    address: String,
    dialer: Dialer,
    acquaintances: PeerAddresses,
    inbox: Inbox,
    lines: HashMap<u64, PeerQueue>,
}

struct PeerQueue {
    address: String,
    queue: Sender<RaftMessage>,
}

impl RaftSender {
    pub(crate) fn new(handle: Handle, own: &Config, acquaintances: PeerAddresses, inbox: Inbox) -> Self {
        RaftSender {
            handle,
            id: own.node_id.clone(),
            address: own.address.clone(),
            dialer: own.dialer.clone(),
            acquaintances,
            inbox,
            lines: HashMap::new(),
        }
    }

    fn greeting(&self, parcel: &RaftMessage) -> Handshake {
        Handshake {
            version: VERSION,
            id: self.id.clone(),
            address: self.address.clone(),
            cluster: parcel.cluster,
            attempt: 0,
            purpose: Purpose::Messages,
        }
    }

    fn line(&mut self, number: u64, address: String, parcel: &RaftMessage) -> &Sender<RaftMessage> {
        let is_open = self.lines.get(&number).is_some_and(|line| line.address == address && !line.queue.is_closed());
        if !is_open {
            if self.lines.len() >= CONNECTIONS_MAX {
                self.lines.retain(|_, line| !line.queue.is_closed());
            }
            let (queue, parcels) = channel(QUEUE);
            let way = PeerConnection {
                address: address.clone(),
                greeting: self.greeting(parcel),
                dialer: self.dialer.clone(),
            };
            self.handle.spawn(carry(way, number, parcels, self.inbox.clone()));
            self.lines.insert(number, PeerQueue { address: address.clone(), queue });
        }
        let line = self.lines.entry(number).or_insert_with(|| PeerQueue { address, queue: channel(1).0 });
        &line.queue
    }
}

impl Outbox for RaftSender {
    fn send(&mut self, outgoing: Outgoing) {
        let Outgoing { peer, number, parcel, state } = outgoing;
        let known = self.acquaintances.address(number);
        let Some(address) = known.or(Some(peer.address).filter(|address| !address.is_empty())) else {
            if state.is_some() {
                self.inbox.force_send(Request::SnapshotSent { number, arrived: false });
            }
            return;
        };
        if let Some(state) = state {
            let greeting = Handshake { purpose: Purpose::Snapshot, ..self.greeting(&parcel) };
            let (inbox, dialer) = (self.inbox.clone(), self.dialer.clone());
            self.handle.spawn(async move {
                tracing::info!(target: "agent.server.raft", peer = address, "sending a snapshot");
                let sent = send_snapshot(&address, &greeting, &dialer, parcel, state).await;
                if let Err(error) = &sent {
                    tracing::warn!(target: "agent.server.raft", peer = address, %error, "a snapshot could not be sent");
                }
                // Raft sends this peer nothing else until the snapshot's result is reported.
                inbox.force_send(Request::SnapshotSent { number, arrived: sent.is_ok() });
            });
            return;
        }
        if self.line(number, address, &parcel).try_send(parcel).is_err() {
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
    tokio::time::timeout(CONNECT_WAIT, connecting).await.map_err(std::io::Error::other)?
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
}

/// Sends queued messages to a peer. Returns after [`IDLE`] without messages.
async fn carry(way: PeerConnection, number: u64, mut parcels: Receiver<RaftMessage>, inbox: Inbox) {
    let mut back_off = Duration::from_millis(20);
    let mut stream = None;
    let mut out = Vec::new();
    while let Ok(Some(first)) = tokio::time::timeout(IDLE, parcels.recv()).await {
        out.clear();
        write_parcel(&mut out, &first);
        while out.len() < WRITE_TOGETHER
            && let Ok(parcel) = parcels.try_recv()
        {
            write_parcel(&mut out, &parcel);
        }
        let sent = async {
            let mut open = match stream.take() {
                Some(open) => open,
                None => connect(&way.address, &way.greeting, &way.dialer).await?,
            };
            open.write_all(&out).await?;
            open.flush().await?;
            stream = Some(open);
            Ok::<_, std::io::Error>(())
        };
        match sent.await {
            Ok(()) => back_off = Duration::from_millis(20),
            Err(error) => {
                tracing::debug!(target: "agent.server.raft", peer = way.address, %error, "a server cannot be reached");
                inbox.offer(Request::Unreachable { number });
                let pause = back_off.mul_f64(rand::random_range(0.5..1.5));
                tokio::time::sleep(pause).await;
                back_off = (back_off * 2).min(BACK_OFF_MAX);
                // Messages that queued up meanwhile are outdated; raft sends them again.
                while parcels.try_recv().is_ok() {}
            }
        }
        if out.capacity() > 2 * WRITE_TOGETHER {
            out = Vec::new();
        }
    }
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

/// Splits written data into frames.
struct Pieces<W: Write> {
    inner: W,
    piece: Vec<u8>,
}

impl<W: Write> Pieces<W> {
    fn end_piece(&mut self) -> std::io::Result<()> {
        let mut out = Vec::with_capacity(self.piece.len() + FRAME_HEAD);
        frame(&mut out, &self.piece);
        self.piece.clear();
        self.inner.write_all(&out)
    }
}

impl<W: Write> Write for Pieces<W> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let taken = bytes.len().min(PIECE - self.piece.len());
        self.piece.extend_from_slice(&bytes[..taken]);
        if self.piece.len() == PIECE {
            self.end_piece()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        if self.piece.is_empty() { Ok(()) } else { self.end_piece() }
    }
}

async fn send_snapshot(
    address: &str,
    greeting: &Handshake,
    dialer: &Dialer,
    parcel: RaftMessage,
    state: State,
) -> std::io::Result<()> {
    let stream = connect(address, greeting, dialer).await?;
    let sending = tokio::task::spawn_blocking(move || {
        let mut bridge = SyncIoBridge::new(stream);
        let mut begin = Vec::new();
        write_parcel(&mut begin, &parcel);
        bridge.write_all(&begin)?;
        let mut pieces = Pieces { inner: &mut bridge, piece: Vec::with_capacity(PIECE) };
        codec::write_snapshot(&state, &mut pieces).map_err(std::io::Error::other)?;
        pieces.flush()?;
        // An empty chunk marks the end.
        pieces.end_piece()?;
        bridge.flush()?;
        let mut stored = [0];
        bridge.read_exact(&mut stored)
    });
    tokio::time::timeout(STORE_WAIT, sending).await.map_err(std::io::Error::other)?.map_err(std::io::Error::other)?
}

/// Receives raft's messages.
#[derive(Clone)]
pub(crate) struct RaftReceiver {
    pub inbox: Inbox,
    pub acquaintances: PeerAddresses,
    pub data_dir: Option<PathBuf>,
    pub limits: Limits,
    /// One snapshot at a time.
    pub snapshots: Arc<tokio::sync::Semaphore>,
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
            return self.answer(stream, &greeting, standing).await.map(|()| None);
        }
        let own = standing().cluster;
        if own != 0 && greeting.cluster != own {
            return Err(Error::Connection(format!("{} belongs to another cluster", greeting.id)));
        }
        self.acquaintances.note(&greeting.id, &greeting.address);
        if greeting.purpose == Purpose::Snapshot {
            let started = std::time::Instant::now();
            self.receive_snapshot(stream, &greeting).await?;
            net::meter::record_ms("consul.raft.rpc.installSnapshot", started);
            crate::monitoring::record_restore(started);
            return Ok(None);
        }
        loop {
            read_frame(&mut stream, &mut bytes, message::BYTES_MAX).await.map_err(broken)?;
            let parcel = message::decode(&bytes);
            let parcel = parcel.filter(|parcel| parcel.message.from == replica::number_of(&greeting.id));
            let parcel = parcel.ok_or_else(|| Error::Connection("invalid raft message".to_owned()))?;
            self.inbox.offer(Request::Step { parcel: Box::new(parcel), state: None, bytes: bytes.len() });
            if bytes.capacity() > WRITE_TOGETHER {
                bytes = Vec::new();
            }
        }
    }

    /// Handles a bootstrap request and replies with this server's status.
    async fn answer<S>(
        self,
        mut stream: S,
        greeting: &Handshake,
        standing: impl Fn() -> BootstrapStatus,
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
            let _ = done.await;
        }
        let mut out = Vec::new();
        let told = wire::msgpack::to_vec(&standing()).map_err(|error| Error::Connection(error.to_string()))?;
        frame(&mut out, &told);
        let sent = async {
            stream.write_all(&out).await?;
            stream.flush().await
        };
        sent.await.map_err(|error| Error::Connection(error.to_string()))
    }

    #[expect(clippy::disallowed_methods, reason = "writes on one blocking thread")]
    async fn receive_snapshot<S>(self, stream: S, greeting: &Handshake) -> Result<(), Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Ok(_one) = self.snapshots.clone().try_acquire_owned() else {
            return Err(Error::Connection("another snapshot is being received".to_owned()));
        };
        tracing::info!(target: "agent.server.raft", from = greeting.address, "receiving a snapshot");
        let (data_dir, limits) = (self.data_dir.clone(), self.limits);
        let receiving = tokio::task::spawn_blocking(move || {
            let mut bridge = SyncIoBridge::new(stream);
            let mut frames = Frames::new(&mut bridge);
            let bytes = frames.next(message::BYTES_MAX)?.ok_or(std::io::ErrorKind::UnexpectedEof)?;
            let parcel = message::decode(&bytes).ok_or(std::io::ErrorKind::InvalidData)?;
            let meta = parcel.message.get_snapshot().get_metadata();
            let meta = SnapshotMeta { index: meta.index, term: meta.term };
            let state = codec::read_state(&mut frames, limits).map_err(std::io::Error::other)?;
            if !frames.has_ended {
                return Err(std::io::ErrorKind::InvalidData.into());
            }
            if let Some(dir) = &data_dir {
                // Written to disk before raft acknowledges it.
                disk::write_snapshot(dir, meta, &mut |out| {
                    codec::write_snapshot(&state, out).map_err(std::io::Error::other)
                })
                .map_err(std::io::Error::other)?;
            }
            Ok::<_, std::io::Error>((parcel, state, bridge))
        });
        let received = receiving.await.map_err(|error| Error::Connection(error.to_string()))?;
        let (parcel, state, mut bridge) = received.map_err(|error| Error::Connection(error.to_string()))?;
        self.inbox.offer(Request::Step { parcel: Box::new(parcel), state: Some(Box::new(state)), bytes: 0 });
        let told = tokio::task::spawn_blocking(move || bridge.write_all(&[1]).and_then(|()| bridge.flush())).await;
        told.map_err(|error| Error::Connection(error.to_string()))?
            .map_err(|error| Error::Connection(error.to_string()))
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

/// Reads the data of several frames as one stream.
struct Frames<R: Read> {
    inner: R,
    piece: std::io::Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<R: Read> Frames<R> {
    fn new(inner: R) -> Self {
        Frames { inner, piece: std::io::Cursor::default(), has_ended: false }
    }

    /// The next frame; `None` for the empty one.
    fn next(&mut self, max: usize) -> std::io::Result<Option<Vec<u8>>> {
        let mut head = [0; FRAME_HEAD];
        self.inner.read_exact(&mut head)?;
        let (length, sum) = split_head(head);
        if length > max {
            return Err(std::io::Error::other("frame is too long"));
        }
        let mut bytes = Vec::new();
        let read = (&mut self.inner).take(length as u64).read_to_end(&mut bytes)?;
        if read != length || crc32fast::hash(&bytes) != sum {
            return Err(std::io::Error::other("corrupt frame"));
        }
        Ok((!bytes.is_empty()).then_some(bytes))
    }
}

impl<R: Read> Read for Frames<R> {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        let read = Read::read(&mut self.piece, out)?;
        if read > 0 || self.has_ended || out.is_empty() {
            return Ok(read);
        }
        match self.next(PIECE)? {
            None => {
                self.has_ended = true;
                Ok(0)
            }
            Some(piece) => {
                self.piece = std::io::Cursor::new(piece);
                Read::read(&mut self.piece, out)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;
    use std::time::Duration;

    use replica::{Outbox, Outgoing, Peer, RaftMessage, number_of};
    use state::State;

    use super::{PeerAddresses, RaftSender};
    use crate::{Inbox, QUEUE_BYTES_MAX, Request};

    #[tokio::test]
    async fn snapshot_result_is_reported_when_the_queue_is_full() {
        // A port that was just free, so nothing listens on it.
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        for address in [closed, String::new()] {
            let (requests, received) = std::sync::mpsc::channel();
            let inbox = Inbox { requests, queued_bytes: Arc::new(AtomicUsize::new(2 * QUEUE_BYTES_MAX)) };
            let handle = tokio::runtime::Handle::current();
            let mut post = RaftSender::new(handle, &crate::tests::config(None), PeerAddresses::default(), inbox);
            let peer = Peer { id: "b".into(), address: address.clone(), voter: true };
            let number = number_of(&peer.id);
            let parcel = RaftMessage { cluster: 1, message: Default::default(), configuration: None };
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
