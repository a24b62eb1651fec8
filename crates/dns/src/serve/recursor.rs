//! Forwards requests to upstream resolvers, and resolves aliases outside the zone.
//!
//! Invariants: port and id of a question are unpredictable; only a message that repeats both id and question is
//! accepted as the answer; each resolver has its own timeout.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use bytes::Bytes;
use domain::base::iana::{Rcode, Rtype};
use domain::base::{Message, MessageBuilder, Name};
use futures_util::StreamExt as _;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::answer::{Aliases, Transport};
use crate::settings::{RecursorStrategy, Settings};

const MAX_MESSAGE_BYTES: usize = 65535;
/// How many unrelated packets are ignored before giving up on a resolver.
const MAX_STRAYS: usize = 32;
/// How many aliases of one request are resolved at the same time.
const MAX_PARALLEL: usize = 64;
/// The sockets for the aliases of all requests, and the fraction of the limit of open files that they may use.
const MAX_ALIAS_SOCKETS: usize = 1024;
const OPEN_FILES_DIVISOR: u64 = 8;

/// The source address, the source port and the id of a question.
type Origin = (IpAddr, u16, [u8; 2]);

/// The questions that are under way.
pub(super) struct Recursors {
    /// The tasks of all requests share it.
    sent: Mutex<HashSet<Origin>>,
    alias_sockets: Semaphore,
}

/// Keeps a question in [`Recursors::sent`].
struct Sent<'a> {
    recursors: &'a Recursors,
    origin: Origin,
}

impl Drop for Sent<'_> {
    fn drop(&mut self) {
        self.recursors.sent.lock().remove(&self.origin);
    }
}

impl Recursors {
    pub(super) fn new() -> Recursors {
        let sockets = MAX_ALIAS_SOCKETS.min(net::listen::share_of_open_files(OPEN_FILES_DIVISOR));
        Recursors { sent: Mutex::default(), alias_sockets: Semaphore::new(sockets) }
    }

    /// Whether a request is one of our own questions. Forwarding it again would never end.
    pub(super) fn has_sent(&self, request: &[u8], from: SocketAddr) -> bool {
        self.sent.lock().contains(&origin(request, from))
    }

    /// Forwards a request. Returns the first answer of a resolver that knows the name, under the id of the request, or
    /// `None`.
    pub(super) async fn forward(&self, request: &[u8], transport: Transport, settings: &Settings) -> Option<Vec<u8>> {
        let id = request.get(..2)?;
        for recursor in in_order(settings) {
            let Some(mut answer) = self.ask(request, recursor, transport, settings).await else { continue };
            let rcode = Message::from_slice(&answer).ok()?.header().rcode();
            if rcode == Rcode::NOERROR || rcode == Rcode::NXDOMAIN {
                answer.get_mut(..2)?.copy_from_slice(id);
                return Some(answer);
            }
            tracing::debug!(%recursor, %rcode, "recursor returned an error");
        }
        tracing::error!("all recursors failed");
        None
    }

    /// Resolves names to addresses. It ends after one timeout for each recursor and one more, and leaves out the names
    /// that it has not reached by then.
    pub(super) async fn resolve(&self, names: Vec<Name<Bytes>>, rtype: Rtype, settings: &Settings) -> Aliases {
        let timeouts = u32::try_from(settings.recursors.len() + 1).unwrap_or(u32::MAX);
        let lookups: Vec<_> = names.into_iter().map(|name| self.resolve_one(name, rtype, settings)).collect();
        let mut answers = futures_util::stream::iter(lookups).buffer_unordered(MAX_PARALLEL);

        let mut aliases = Aliases::default();
        let learn_all = async {
            while let Some((name, answer)) = answers.next().await {
                aliases.learn(name, answer.as_deref());
            }
        };
        let _ = timeout(settings.recursor_timeout.saturating_mul(timeouts), learn_all).await;
        aliases
    }

    /// Compat: the first answer is used, whatever it says. Unlike Consul, we repeat a truncated one over TCP.
    async fn resolve_one(
        &self,
        name: Name<Bytes>,
        rtype: Rtype,
        settings: &Settings,
    ) -> (Name<Bytes>, Option<Vec<u8>>) {
        let Some(request) = question(&name, rtype) else { return (name, None) };
        let _socket = self.alias_sockets.acquire().await;

        for recursor in in_order(settings) {
            let Some(answer) = self.ask(&request, recursor, Transport::Udp, settings).await else { continue };
            let is_truncated = Message::from_slice(&answer).is_ok_and(|answer| answer.header().tc());
            let whole = if is_truncated { self.ask(&request, recursor, Transport::Tcp, settings).await } else { None };
            return (name, whole.or(Some(answer)));
        }
        tracing::error!(%name, "all recursors failed");
        (name, None)
    }

    async fn ask(
        &self,
        request: &[u8],
        recursor: SocketAddr,
        transport: Transport,
        settings: &Settings,
    ) -> Option<Vec<u8>> {
        let mut request = request.to_vec();
        request.get_mut(..2)?.copy_from_slice(&rand::random::<u16>().to_be_bytes());
        let exchange = async {
            match transport {
                Transport::Udp => self.over_udp(&request, recursor).await,
                Transport::Tcp => self.over_tcp(&request, recursor).await,
            }
        };
        match timeout(settings.recursor_timeout, exchange).await {
            Ok(Ok(answer)) => Some(answer),
            Ok(Err(error)) => {
                tracing::error!(%recursor, %error, "recurse failed");
                None
            }
            Err(_) => {
                tracing::error!(%recursor, "recurse timed out");
                None
            }
        }
    }

    async fn over_udp(&self, request: &[u8], recursor: SocketAddr) -> io::Result<Vec<u8>> {
        let any = match recursor {
            SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
        };
        let socket = UdpSocket::bind(any).await?;
        socket.connect(recursor).await?;
        let _sent = self.note(request, socket.local_addr()?);
        socket.send(request).await?;

        // Its pages take no memory while the resolver is silent.
        let mut packet = Vec::with_capacity(MAX_MESSAGE_BYTES);
        for _ in 0..MAX_STRAYS {
            packet.clear();
            socket.recv_buf(&mut packet).await?;
            if answers(&packet, request) {
                packet.shrink_to_fit();
                return Ok(packet);
            }
        }
        Err(io::Error::other("too many unrelated packets"))
    }

    #[expect(clippy::disallowed_methods, reason = "the address is numeric")]
    async fn over_tcp(&self, request: &[u8], recursor: SocketAddr) -> io::Result<Vec<u8>> {
        let length = u16::try_from(request.len()).map_err(io::Error::other)?;
        let mut stream = TcpStream::connect(recursor).await?;
        let _sent = self.note(request, stream.local_addr()?);

        let mut framed = length.to_be_bytes().to_vec();
        framed.extend_from_slice(request);
        stream.write_all(&framed).await?;
        let length = stream.read_u16().await?;
        let mut answer = Vec::new();
        stream.take(u64::from(length)).read_to_end(&mut answer).await?;
        if answer.len() == usize::from(length) && answers(&answer, request) {
            Ok(answer)
        } else {
            Err(io::Error::other("response does not match the query"))
        }
    }

    fn note(&self, request: &[u8], from: SocketAddr) -> Sent<'_> {
        let origin = origin(request, from);
        self.sent.lock().insert(origin);
        Sent { recursors: self, origin }
    }
}

fn origin(request: &[u8], from: SocketAddr) -> Origin {
    (from.ip().to_canonical(), from.port(), request.first_chunk().copied().unwrap_or_default())
}

fn question(name: &Name<Bytes>, rtype: Rtype) -> Option<Vec<u8>> {
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_rd(true);
    let mut question = builder.question();
    question.push((name, rtype)).ok()?;
    Some(question.finish())
}

fn in_order(settings: &Settings) -> Vec<SocketAddr> {
    let mut recursors = settings.recursors.clone();
    if settings.recursor_strategy == RecursorStrategy::Random {
        recursors.shuffle(&mut rand::rng());
    }
    recursors
}

/// Whether a message is the answer to a request: the same id, the same question, and well-formed.
fn answers(answer: &[u8], request: &[u8]) -> bool {
    let (Ok(answer), Ok(request)) = (Message::from_slice(answer), Message::from_slice(request)) else { return false };
    let header = answer.header();
    if header.qr() && header.id() == request.header().id() && answer.header_counts().qdcount() == 0 {
        // Some resolvers omit the question from error responses.
        return header.rcode() != Rcode::NOERROR && header.rcode() != Rcode::NXDOMAIN;
    }
    answer.is_answer(&request.for_slice_ref()) && answer.iter().all(|record| record.is_ok())
}
