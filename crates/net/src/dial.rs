//! Connects to an address given as text. Errors have the texts that Go would print.
//!
//! Invariants: a dial ends within its timeout. A name's addresses are tried in order, racing the other IP version if
//! the first is slow (RFC 8305), and the first failure is reported. [`Socket`] reads and writes fail with Go's
//! messages, including the addresses.
//! Not here: proxies configured in the environment.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use platform::sockets::{UnixStream, connect_unix, dialable};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::Instant;

use crate::names::{self, NameError};
use crate::networks::Networks;

/// The minimum time allowed per address when there are several.
const ATTEMPT_MIN: Duration = Duration::from_secs(2);
/// How long one IP version is tried alone, as in Go.
const FALLBACK_DELAY: Duration = Duration::from_millis(300);

/// Connects to `host:port`. An empty host is this machine.
pub async fn tcp(address: &str, timeout: Option<Duration>) -> Result<Stream, DialError> {
    tcp_within(address, timeout, &Networks::default()).await
}

/// Like [`tcp`], but only to those of the host's addresses that are in these networks.
pub async fn tcp_within(address: &str, timeout: Option<Duration>, networks: &Networks) -> Result<Stream, DialError> {
    tcp_where(address, timeout, networks, |_| true).await
}

/// Connects to `host:port` at one of the addresses that are allowed.
#[expect(clippy::disallowed_methods, reason = "the addresses are numeric")]
pub(crate) async fn tcp_where(
    address: &str,
    timeout: Option<Duration>,
    networks: &Networks,
    is_allowed: impl Fn(IpAddr) -> bool,
) -> Result<Stream, DialError> {
    let deadline = timeout.map(|span| Instant::now() + span);
    let mut targets = resolve_within("tcp", address, deadline, networks).await?;
    targets.retain(|target| is_allowed(target.ip()));
    if targets.is_empty() {
        return Err(DialError { network: "tcp", address: None, cause: DialCause::NotAllowed });
    }
    let stream = race(address, targets, deadline, |target| TcpStream::connect(dialable(target))).await?;
    Ok(Stream::Plain(Socket::from_tcp(stream)))
}

/// Tries the addresses that have the IP version of the first one. After [`FALLBACK_DELAY`], or when they have failed,
/// tries the others as well, in case the first IP version has no working route to the host.
async fn race<T, C: Future<Output = io::Result<T>>>(
    address: &str,
    targets: Vec<SocketAddr>,
    deadline: Option<Instant>,
    connect: impl Fn(SocketAddr) -> C,
) -> Result<T, DialError> {
    let is_ipv4 = targets.first().is_some_and(SocketAddr::is_ipv4);
    let (preferred, others): (Vec<_>, Vec<_>) = targets.into_iter().partition(|target| target.is_ipv4() == is_ipv4);
    let preferred = one_after_another(address, preferred, deadline, &connect);
    if others.is_empty() {
        return preferred.await;
    }
    let others = one_after_another(address, others, deadline, &connect);
    tokio::pin!(preferred, others);
    tokio::select! {
        done = &mut preferred => {
            return match done {
                Ok(connected) => Ok(connected),
                Err(error) => others.await.map_err(|_| error),
            };
        }
        () = tokio::time::sleep(FALLBACK_DELAY) => {}
    }
    tokio::select! {
        done = &mut preferred => match done {
            Ok(connected) => Ok(connected),
            Err(error) => others.await.map_err(|_| error),
        },
        done = &mut others => match done {
            Ok(connected) => Ok(connected),
            Err(_) => preferred.await,
        },
    }
}

/// Connects to the first address that answers, each with its share of the time; the first failure is reported.
async fn one_after_another<T, C: Future<Output = io::Result<T>>>(
    address: &str,
    targets: Vec<SocketAddr>,
    deadline: Option<Instant>,
    connect: &impl Fn(SocketAddr) -> C,
) -> Result<T, DialError> {
    let mut first_failure = None;
    let count = targets.len();
    for (tried, target) in targets.into_iter().enumerate() {
        let share = deadline.map(|end| {
            let left = end.saturating_duration_since(Instant::now());
            let even = left / u32::try_from(count - tried).unwrap_or(u32::MAX);
            even.max(ATTEMPT_MIN).min(left)
        });
        match within(share, connect(target)).await {
            Some(Ok(connected)) => return Ok(connected),
            Some(Err(error)) => {
                first_failure.get_or_insert(DialError::at("tcp", shown(address, target), error));
            }
            None => {
                first_failure.get_or_insert(DialError {
                    network: "tcp",
                    address: Some(shown(address, target)),
                    cause: DialCause::Timeout,
                });
            }
        }
    }
    Err(first_failure.unwrap_or(DialError { network: "tcp", address: None, cause: DialCause::NoAddress }))
}

/// Connects to a Unix socket.
pub async fn unix(path: &Path) -> Result<Stream, DialError> {
    let shown = path.display().to_string();
    match connect_unix(path).await {
        Ok(stream) => Ok(Stream::Plain(Socket {
            inner: Inner::Unix(stream),
            route: format!("unix @->{shown}"),
            first: FirstBytes::default(),
        })),
        Err(error) => Err(DialError::at("unix", shown, error)),
    }
}

/// A UDP socket whose peer is `host:port`; nothing is sent.
pub async fn udp(address: &str, timeout: Option<Duration>, networks: &Networks) -> Result<UdpSocket, DialError> {
    let deadline = timeout.map(|span| Instant::now() + span);
    let mut first_failure = None;
    for target in resolve_within("udp", address, deadline, networks).await? {
        match udp_socket(target).await {
            Ok(socket) => return Ok(socket),
            Err(error) => {
                first_failure.get_or_insert(DialError::at("udp", shown(address, target), error));
            }
        }
    }
    Err(first_failure.unwrap_or(DialError { network: "udp", address: None, cause: DialCause::NoAddress }))
}

pub(crate) async fn udp_socket(target: SocketAddr) -> io::Result<UdpSocket> {
    let target = dialable(target);
    let any = if target.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(target).await?;
    Ok(socket)
}

/// Go shows the address it connected to, but keeps an empty host empty and a zone as it was written.
fn shown(address: &str, target: SocketAddr) -> String {
    if address.starts_with(':') {
        format!(":{}", target.port())
    } else if address.contains('%') {
        address.to_owned()
    } else {
        target.to_string()
    }
}

async fn within<F: Future>(limit: Option<Duration>, work: F) -> Option<F::Output> {
    match limit {
        Some(limit) => tokio::time::timeout(limit, work).await.ok(),
        None => Some(work.await),
    }
}

/// At least one address in these networks.
async fn resolve_within(
    network: &'static str,
    address: &str,
    deadline: Option<Instant>,
    networks: &Networks,
) -> Result<Vec<SocketAddr>, DialError> {
    let mut targets = resolve_until(network, address, deadline).await?;
    targets.retain(|target| networks.allows(target.ip()));
    if targets.is_empty() {
        return Err(DialError { network, address: Some(address.to_owned()), cause: DialCause::OutsideNetworks });
    }
    Ok(targets)
}

async fn resolve_until(
    network: &'static str,
    address: &str,
    deadline: Option<Instant>,
) -> Result<Vec<SocketAddr>, DialError> {
    let fail = |cause| DialError { network, address: None, cause };
    let (host, port) = split_host_port(address).map_err(fail)?;
    let port = port_number(network, port).await.map_err(fail)?;
    if host.is_empty() {
        return Ok(vec![SocketAddr::from((Ipv4Addr::LOCALHOST, port))]);
    }
    let targets = resolve(host, port, deadline).await.map_err(fail)?;
    Ok(match targets[..] {
        [only] if only.ip() == Ipv6Addr::UNSPECIFIED => both_wildcards(only).await,
        _ => targets,
    })
}

/// Like Go, tries `0.0.0.0` besides `[::]`: a program can listen on `[::]` on a machine that has no `::1`. IPv4 comes
/// first then, so that a closed port is reported as closed, and not as a missing route.
async fn both_wildcards(ipv6: SocketAddr) -> Vec<SocketAddr> {
    let ipv4 = SocketAddr::from((Ipv4Addr::UNSPECIFIED, ipv6.port()));
    let has_ipv6 = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok();
    if has_ipv6 { vec![ipv6, ipv4] } else { vec![ipv4, ipv6] }
}

/// Resolves a host to at least one address.
pub async fn lookup(host: &str, deadline: Option<Instant>) -> Result<Vec<IpAddr>, DialCause> {
    let found = resolve(host, 0, deadline).await?;
    Ok(found.into_iter().map(|address| address.ip()).collect())
}

async fn resolve(host: &str, port: u16, deadline: Option<Instant>) -> Result<Vec<SocketAddr>, DialCause> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::from((ip, port))]);
    }
    // An address with a zone is left to the system, which knows the number of the interface.
    let has_zone = host.split_once('%').is_some_and(|(ip, zone)| ip.parse::<Ipv6Addr>().is_ok() && !zone.is_empty());
    if !has_zone && !is_domain_name(host) {
        return Err(DialCause::Lookup { host: host.to_owned(), server: None, reason: NameError::NotFound });
    }
    let left = deadline.map(|end| end.saturating_duration_since(Instant::now()));
    match within(left, names::addresses(host)).await.unwrap_or(Err(NameError::TimedOut)) {
        Ok(mut found) => {
            found.iter_mut().for_each(|address| address.set_port(port));
            Ok(found)
        }
        Err(reason) => {
            Err(DialCause::Lookup { host: host.to_owned(), server: names::first_name_server().await, reason })
        }
    }
}

/// Splits `host:port` and `[v6]:port` by Go's rules.
pub fn split_host_port(address: &str) -> Result<(&str, &str), DialCause> {
    let bad = |reason| DialCause::Address { address: address.to_owned(), reason };
    let colon = address.rfind(':').ok_or_else(|| bad("missing port in address"))?;
    let (host, opened, closed) = if address.starts_with('[') {
        let end = address.find(']').ok_or_else(|| bad("missing ']' in address"))?;
        if end + 1 == address.len() {
            return Err(bad("missing port in address"));
        }
        if end + 1 != colon {
            return Err(bad(if address[end + 1..].starts_with(':') {
                "too many colons in address"
            } else {
                "missing port in address"
            }));
        }
        (&address[1..end], 1, end + 1)
    } else {
        let host = &address[..colon];
        if host.contains(':') {
            return Err(bad("too many colons in address"));
        }
        (host, 0, 0)
    };
    if address[opened..].contains('[') {
        return Err(bad("unexpected '[' in address"));
    }
    if address[closed..].contains(']') {
        return Err(bad("unexpected ']' in address"));
    }
    Ok((host, &address[colon + 1..]))
}

async fn port_number(network: &'static str, port: &str) -> Result<u16, DialCause> {
    if port.is_empty() {
        return Ok(0);
    }
    let digits = port.strip_prefix(['-', '+']).unwrap_or(port);
    if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        let unsigned = port.strip_prefix('+').unwrap_or(port);
        return unsigned.parse().map_err(|_| DialCause::Address { address: port.to_owned(), reason: "invalid port" });
    }

    Box::pin(names::port(network, port)).await.ok_or_else(|| DialCause::Lookup {
        host: format!("{network}/{port}"),
        server: None,
        reason: NameError::UnknownPort,
    })
}

/// Whether `host` is a syntactically valid DNS name by Go's rules.
pub(crate) fn is_domain_name(host: &str) -> bool {
    let bare = host.strip_suffix('.').unwrap_or(host);
    if bare.is_empty() || bare.len() > 253 {
        return false;
    }
    let labels_fit = bare.split('.').all(|label| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    });
    labels_fit && bare.bytes().any(|byte| byte != b'.' && !byte.is_ascii_digit())
}

/// Why a connection failed; displays as Go's `net.OpError`.
#[derive(Debug)]
pub struct DialError {
    pub network: &'static str,
    /// Absent as long as no address was found to connect to.
    pub address: Option<String>,
    pub cause: DialCause,
}

#[derive(Debug)]
pub enum DialCause {
    Connect(io::Error),
    Lookup {
        host: String,
        server: Option<String>,
        reason: NameError,
    },
    Address {
        address: String,
        reason: &'static str,
    },
    NoAddress,
    /// The host has addresses, but none that may be connected to here.
    NotAllowed,
    /// None of its addresses is in the [`Networks`] of this connection.
    OutsideNetworks,
    Timeout,
}

impl DialError {
    fn at(network: &'static str, address: String, error: io::Error) -> DialError {
        DialError { network, address: Some(address), cause: DialCause::Connect(error) }
    }

    /// Whether this machine has no route to the address. The error alone does not tell that from a dead host.
    pub async fn lacks_route(&self) -> bool {
        let is_unclear =
            matches!(&self.cause, DialCause::Connect(error) if error.kind() == io::ErrorKind::HostUnreachable);
        match self.address.as_ref().filter(|_| is_unclear).and_then(|address| address.parse().ok()) {
            Some(target) => udp_socket(target).await.is_err(),
            None => false,
        }
    }

    pub fn is_timeout(&self) -> bool {
        match &self.cause {
            DialCause::Timeout => true,
            DialCause::Lookup { reason, .. } => *reason == NameError::TimedOut,
            _ => false,
        }
    }

    pub fn is_refused(&self) -> bool {
        matches!(&self.cause, DialCause::Connect(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

impl fmt::Display for DialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            Some(address) => write!(f, "dial {} {address}: {}", self.network, self.cause),
            None => write!(f, "dial {}: {}", self.network, self.cause),
        }
    }
}

impl fmt::Display for DialCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DialCause::Connect(error) => write!(f, "connect: {}", go::reason(error)),
            DialCause::Lookup { host, server: Some(server), reason } => {
                write!(f, "lookup {host} on {server}: {reason}")
            }
            DialCause::Lookup { host, server: None, reason } => write!(f, "lookup {host}: {reason}"),
            DialCause::Address { address, reason } => write!(f, "address {address}: {reason}"),
            DialCause::NoAddress => f.write_str("missing address"),
            DialCause::NotAllowed => f.write_str("a redirect may not lead to a link-local address"),
            DialCause::OutsideNetworks => f.write_str("the address is outside the allowed networks"),
            DialCause::Timeout => f.write_str("i/o timeout"),
        }
    }
}

impl std::error::Error for DialError {}

/// A connection, encrypted or not.
#[derive(Debug)]
pub enum Stream {
    Plain(Socket),
    Tls(Box<tokio_rustls::client::TlsStream<Socket>>),
}

impl Stream {
    /// The protocol negotiated in the TLS handshake.
    pub fn alpn(&self) -> Option<&[u8]> {
        match self {
            Stream::Plain(_) => None,
            Stream::Tls(stream) => stream.get_ref().1.alpn_protocol(),
        }
    }
}

/// A connected socket whose errors name both ends.
#[derive(Debug)]
pub struct Socket {
    inner: Inner,
    /// `tcp 127.0.0.1:1->127.0.0.1:2`
    route: String,
    first: FirstBytes,
}

#[derive(Debug)]
enum Inner {
    Tcp(TcpStream),
    Unix(UnixStream),
    /// A TLS connection to a proxy.
    Tls(Box<tokio_rustls::client::TlsStream<Socket>>),
}

impl From<Stream> for Socket {
    fn from(stream: Stream) -> Socket {
        match stream {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => {
                let route = stream.get_ref().0.route.clone();
                Socket { inner: Inner::Tls(stream), route, first: FirstBytes::default() }
            }
        }
    }
}

/// The first bytes that the peer sent: they tell an HTTP server from a TLS server.
#[derive(Debug, Default)]
struct FirstBytes {
    bytes: [u8; 5],
    len: usize,
}

impl FirstBytes {
    fn note(&mut self, read: &[u8]) {
        let take = read.len().min(self.bytes.len() - self.len);
        self.bytes[self.len..self.len + take].copy_from_slice(&read[..take]);
        self.len += take;
    }
}

impl Socket {
    fn from_tcp(stream: TcpStream) -> Socket {
        // Requests are small and latency-sensitive. Failing to set this only costs latency.
        let _ = stream.set_nodelay(true);
        let end = |address: io::Result<SocketAddr>| address.map(|a| a.to_string()).unwrap_or_default();
        let route = format!("tcp {}->{}", end(stream.local_addr()), end(stream.peer_addr()));
        Socket { inner: Inner::Tcp(stream), route, first: FirstBytes::default() }
    }

    /// Up to five bytes that the peer sent first.
    pub fn first_bytes(&self) -> &[u8] {
        &self.first.bytes[..self.first.len]
    }

    fn explained(&self, operation: &str, error: io::Error) -> io::Error {
        operation_error(operation, &self.route, error)
    }
}

/// Rewrites a read or write error with Go's message, keeping its kind.
pub fn operation_error(operation: &str, route: &str, error: io::Error) -> io::Error {
    let text = format!("{operation} {route}: {operation}: {}", go::reason(&error));
    io::Error::new(error.kind(), text)
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let this = &mut *self;
        let polled = match &mut this.inner {
            Inner::Tcp(stream) => Pin::new(stream).poll_read(cx, buf),
            Inner::Unix(stream) => Pin::new(stream).poll_read(cx, buf),
            Inner::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        };
        match polled {
            Poll::Ready(Ok(())) => {
                this.first.note(&buf.filled()[before..]);
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Err(error)) => Poll::Ready(Err(this.explained("read", error))),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = match &mut self.inner {
            Inner::Tcp(stream) => Pin::new(stream).poll_write(cx, buf),
            Inner::Unix(stream) => Pin::new(stream).poll_write(cx, buf),
            Inner::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
        };
        polled.map_err(|error| self.explained("write", error))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.inner {
            Inner::Tcp(stream) => Pin::new(stream).poll_flush(cx),
            Inner::Unix(stream) => Pin::new(stream).poll_flush(cx),
            Inner::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.inner {
            Inner::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Inner::Unix(stream) => Pin::new(stream).poll_shutdown(cx),
            Inner::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            Stream::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_write(cx, buf),
            Stream::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Stream::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Stream::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{race, tcp, unix};
    use std::io;
    use std::net::SocketAddr;
    use std::path::Path;
    use std::time::Duration;

    async fn check(address: &str, expect: &str) {
        let got = match tcp(address, Some(Duration::from_secs(5))).await {
            Ok(_) => "connected".to_owned(),
            Err(error) => error.to_string(),
        };
        assert_eq!(got, expect, "dialling {address:?}");
    }

    /// The expected messages were taken from Consul's TCP checks.
    #[tokio::test]
    async fn dial_errors_match_go() {
        check("127.0.0.1:1", "dial tcp 127.0.0.1:1: connect: connection refused").await;
        check(":1", "dial tcp :1: connect: connection refused").await;
        check("[127.0.0.1]:1", "dial tcp 127.0.0.1:1: connect: connection refused").await;
        check("127.0.0.1", "dial tcp: address 127.0.0.1: missing port in address").await;
        check("foo", "dial tcp: address foo: missing port in address").await;
        check("::1", "dial tcp: address ::1: too many colons in address").await;
        check("[::1]", "dial tcp: address [::1]: missing port in address").await;
        check("[::1:80", "dial tcp: address [::1:80: missing ']' in address").await;
        check("[::1]x:80", "dial tcp: address [::1]x:80: missing port in address").await;
        check("x]:80", "dial tcp: address x]:80: unexpected ']' in address").await;
        check("[ab[c]:80", "dial tcp: address [ab[c]:80: unexpected '[' in address").await;
        check("127.0.0.1:http1", "dial tcp: lookup tcp/http1: unknown port").await;
        check("127.0.0.1:99999", "dial tcp: address 99999: invalid port").await;
        check("127.0.0.1:-1", "dial tcp: address -1: invalid port").await;
        check("a b:80", "dial tcp: lookup a b: no such host").await;
        check("256.1.1.1:80", "dial tcp: lookup 256.1.1.1: no such host").await;
    }

    #[tokio::test]
    async fn listener_is_reached_by_address_and_by_name() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        check(&format!("127.0.0.1:{port}"), "connected").await;
        check(&format!("localhost:{port}"), "connected").await;
        check(&format!(":{port}"), "connected").await;
        check(&format!("[::]:{port}"), "connected").await;
    }

    /// Connects to three addresses, of which those of each IP version `hangs`, `refuses` or `answers`. Returns the
    /// address reached, or the error.
    async fn reached(ipv6: &str, ipv4: &str) -> String {
        let targets: Vec<SocketAddr> =
            ["[2001:db8::1]:80", "[2001:db8::2]:80", "192.0.2.1:80"].map(|target| target.parse().unwrap()).into();
        let connect = |target: SocketAddr| {
            let does = if target.is_ipv6() { ipv6 } else { ipv4 }.to_owned();
            async move {
                match does.as_str() {
                    "hangs" => std::future::pending().await,
                    "refuses" => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
                    _ => Ok(target.to_string()),
                }
            }
        };
        let deadline = tokio::time::Instant::now() + Duration::from_secs(1);
        race("host:80", targets, Some(deadline), connect).await.unwrap_or_else(|error| error.to_string())
    }

    #[tokio::test]
    async fn the_other_ip_version_is_tried_when_the_first_leads_nowhere() {
        assert_eq!(reached("answers", "answers").await, "[2001:db8::1]:80");
        assert_eq!(reached("hangs", "answers").await, "192.0.2.1:80");
        assert_eq!(reached("refuses", "answers").await, "192.0.2.1:80");
        assert_eq!(reached("refuses", "refuses").await, "dial tcp [2001:db8::1]:80: connect: connection refused");
        assert_eq!(reached("hangs", "refuses").await, "dial tcp [2001:db8::1]:80: i/o timeout");
    }

    #[tokio::test]
    async fn addresses_may_have_a_zone() {
        let error = tcp("[fe80::1%no-such-if]:80", None).await.unwrap_err().to_string();
        assert!(error.starts_with("dial tcp: lookup fe80::1%no-such-if"), "{error}");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let found = super::resolve("fe80::1%lo", port, None).await.unwrap();
        let [SocketAddr::V6(found)] = found[..] else { panic!("{found:?}") };
        assert_ne!(found.scope_id(), 0);
    }

    #[tokio::test]
    async fn a_missing_unix_socket_is_named() {
        let error = unix(Path::new("/no/such.sock")).await.unwrap_err();
        assert_eq!(error.to_string(), "dial unix /no/such.sock: connect: no such file or directory");
    }
}
