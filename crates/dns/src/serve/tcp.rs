//! Accepts TCP connections and answers their requests in order. Only replies that need a recursor may come later
//! (RFC 7766, section 6.2.1.1), so that they delay no other request of their connection.
//!
//! Invariants: the number of connections, the requests of a connection, and the time for each are limited. At most half
//! of the connections wait for recursors.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Incoming, Responder};
use crate::answer::{Handled, Outcome, Subject, Transport};
use crate::limit::Limit;

/// Maximum number of concurrent connections; further ones wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 1024;
/// Connections may use at most this fraction of the process's limit of open files.
const OPEN_FILES_DIVISOR: u64 = 16;
/// Maximum number of requests per connection, as in Consul's DNS library.
const MAX_REQUESTS: usize = 128;
/// How long a connection may be silent between requests.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);
/// The time limit for receiving a request and for sending a reply.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after an accept error, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const BUFFER_BYTES: usize = 1024;

pub(super) async fn run(
    listener: TcpListener,
    responder: Arc<Responder>,
    shutdown: CancellationToken,
    linger: Duration,
) {
    let most = MAX_CONNECTIONS.min(net::listen::share_of_open_files(OPEN_FILES_DIVISOR));
    let room = Arc::new(Semaphore::new(most));
    let recursing = Arc::new(Semaphore::new(most.div_ceil(2)));
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => return super::finish(connections, linger).await,
            Some(_) = connections.join_next() => continue,
            accepted = accept(&listener, &room) => accepted,
        };
        match accepted {
            Ok((stream, from, permit)) => {
                let responder = Arc::clone(&responder);
                let recursing = Arc::clone(&recursing);
                connections.spawn(async move {
                    let _permit = permit;
                    if let Err(error) = serve_connection(stream, from, responder, recursing).await {
                        tracing::debug!(%error, %from, "a DNS connection ended");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "accepting a DNS connection failed");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn accept(
    listener: &TcpListener,
    room: &Arc<Semaphore>,
) -> io::Result<(TcpStream, SocketAddr, tokio::sync::OwnedSemaphorePermit)> {
    let permit = Arc::clone(room).acquire_owned().await.map_err(io::Error::other)?;
    let (stream, from) = listener.accept().await?;
    Ok((stream, net::listen::canonical(from), permit))
}

async fn serve_connection(
    stream: TcpStream,
    client: SocketAddr,
    responder: Arc<Responder>,
    recursing: Arc<Semaphore>,
) -> io::Result<()> {
    let (reader, writer) = stream.into_split();
    let connection = Arc::new(Connection { writer: Mutex::new(writer), client, responder, recursing });
    let mut late = JoinSet::new();

    let ended = connection.answer_all(reader, &mut late).await;
    while late.join_next().await.is_some() {}
    ended
}

struct Connection {
    /// The lock keeps a late reply from mixing with another one.
    writer: Mutex<OwnedWriteHalf>,
    client: SocketAddr,
    responder: Arc<Responder>,
    /// The listener's places for requests that wait for recursors.
    recursing: Arc<Semaphore>,
}

impl Connection {
    /// Adds a task to `late` for each request that waits for recursors.
    async fn answer_all(self: &Arc<Self>, reader: OwnedReadHalf, late: &mut JoinSet<()>) -> io::Result<()> {
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
        for _ in 0..MAX_REQUESTS {
            let Some(request) = receive(&mut reader).await? else { break };
            let since = Instant::now();
            let incoming = self.incoming(&request);

            let mut reply = Vec::new();
            let Handled { outcome, subject, .. } = self.responder.answer_from_catalog(incoming, &mut reply).await;
            if outcome == Outcome::Ignore {
                continue;
            }

            if outcome.needs_recursors() {
                if let Ok(place) = Arc::clone(&self.recursing).try_acquire_owned() {
                    let this = Arc::clone(self);
                    late.spawn(async move {
                        this.responder.recurse_if_needed(outcome, this.incoming(&request), &mut reply).await;
                        drop(place);
                        if let Err(error) = this.send(&request, &reply, subject, since).await {
                            tracing::debug!(%error, to = %this.client, "sending a DNS reply failed");
                        }
                    });
                    continue;
                }
                self.responder.warn(Some(Limit::WaitingForRecursors), incoming);
            }
            self.send(&request, &reply, subject, since).await?;
        }
        Ok(())
    }

    fn incoming<'a>(&self, request: &'a [u8]) -> Incoming<'a> {
        Incoming { request, transport: Transport::Tcp, client: self.client }
    }

    /// After a failure nothing more is sent, because the client may have got a part of the reply.
    async fn send(&self, request: &[u8], reply: &[u8], subject: Subject, since: Instant) -> io::Result<()> {
        // Without a reply, the end of the connection tells the client to ask elsewhere.
        let length = u16::try_from(reply.len()).ok().filter(|length| *length > 0).ok_or(io::ErrorKind::InvalidData)?;
        let framed = [&length.to_be_bytes()[..], reply].concat();

        let mut writer = self.writer.lock().await;
        let written = timeout(TRANSFER_TIMEOUT, writer.write_all(&framed)).await;
        if let Err(error) = written.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            let _ = writer.shutdown().await;
            return Err(error);
        }

        self.responder.served(subject, request, Transport::Tcp, self.client, since);
        Ok(())
    }
}

/// The next request. `None` at the end of the stream.
async fn receive(reader: &mut BufReader<OwnedReadHalf>) -> io::Result<Option<Vec<u8>>> {
    let length = match timeout(IDLE_TIMEOUT, reader.read_u16()).await? {
        Ok(length) => length,
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    };

    // Reserves memory for what has arrived, not for the announced length.
    let mut request = Vec::new();
    let mut arriving = reader.take(length.into());
    let arrived = timeout(TRANSFER_TIMEOUT, arriving.read_to_end(&mut request)).await??;
    Ok((arrived == usize::from(length)).then_some(request))
}
