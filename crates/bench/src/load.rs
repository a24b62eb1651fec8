//! HTTP/1.1 load generator: many keep-alive connections, each sending its next request as soon as it has a response.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// How much of a dropped body is read at a time.
const SKIPPED_BYTES: usize = 64 << 10;

/// A keep-alive connection.
pub(crate) struct Connection<S = TcpStream> {
    stream: S,
    buffer: Vec<u8>,
}

/// A request as bytes.
pub(crate) fn request(method: &str, target: &str, body: &[u8]) -> Vec<u8> {
    compose(format!("{method} {target} HTTP/1.1\r\nHost: bench\r\n"), method, body)
}

/// The same with a token.
pub(crate) fn request_as(method: &str, target: &str, token: &str, body: &[u8]) -> Vec<u8> {
    compose(format!("{method} {target} HTTP/1.1\r\nHost: bench\r\nX-Consul-Token: {token}\r\n"), method, body)
}

fn compose(head: String, method: &str, body: &[u8]) -> Vec<u8> {
    let mut request = head.into_bytes();
    if !body.is_empty() || method != "GET" {
        request.extend_from_slice(format!("Content-Length: {}\r\n", body.len()).as_bytes());
    }
    request.extend_from_slice(b"\r\n");
    request.extend_from_slice(body);
    request
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Connection::over(stream))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub(crate) fn over(stream: S) -> Self {
        Connection { stream, buffer: Vec::with_capacity(4096) }
    }

    pub(crate) async fn send(&mut self, request: &[u8]) -> Result<()> {
        Ok(self.stream.write_all(request).await?)
    }

    /// Reads one response: status, index header, body length.
    pub(crate) async fn receive(&mut self) -> Result<(u16, u64, usize)> {
        self.read_response(true).await
    }

    /// Like `receive`, but drops the response as it arrives, so that many connections can read large ones.
    pub(crate) async fn skip(&mut self) -> Result<(u16, u64, usize)> {
        self.read_response(false).await
    }

    async fn read_response(&mut self, keeps: bool) -> Result<(u16, u64, usize)> {
        self.buffer.clear();
        let mut at = self.position_after(0, b"\r\n\r\n").await?;
        let head = std::str::from_utf8(&self.buffer[..at])?.to_ascii_lowercase();
        let status = head.get(9..12).context("no status")?.parse()?;
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let index = header("x-consul-index:").map_or(Ok(0), str::parse)?;
        if header("transfer-encoding:").is_none() {
            let length = header("content-length:").map_or(Ok(0), str::parse)?;
            self.read_to(at + length, keeps).await?;
            return Ok((status, index, length));
        }
        // Consul sends larger bodies in chunks. Their framing is removed from the buffer.
        let mut length = 0;
        loop {
            let start = self.position_after(at, b"\r\n").await?;
            let size = usize::from_str_radix(std::str::from_utf8(&self.buffer[at..start])?.trim(), 16)?;
            self.buffer.drain(at..start);
            at = self.read_to(at + size, keeps).await?;
            let end = self.position_after(at, b"\r\n").await?;
            self.buffer.drain(at..end);
            length += size;
            if size == 0 {
                return Ok((status, index, length));
            }
        }
    }

    /// Reads until the buffer has `mark` at or after `from`.
    async fn position_after(&mut self, from: usize, mark: &[u8]) -> Result<usize> {
        loop {
            if let Some(at) = find(&self.buffer[from..], mark) {
                return Ok(from + at + mark.len());
            }
            self.more().await?;
        }
    }

    /// Reads up to a position in the buffer. Returns where that is after bytes were dropped.
    async fn read_to(&mut self, mut end: usize, keeps: bool) -> Result<usize> {
        while self.buffer.len() < end {
            if !keeps {
                end -= self.buffer.len();
                self.buffer.clear();
                self.buffer.reserve(SKIPPED_BYTES);
            }
            self.more().await?;
        }
        Ok(end)
    }

    async fn more(&mut self) -> Result<()> {
        if self.stream.read_buf(&mut self.buffer).await? == 0 {
            bail!("the connection was closed");
        }
        Ok(())
    }

    /// The last response with its head.
    pub(crate) fn response(&self) -> &[u8] {
        &self.buffer
    }

    /// The body of the last response.
    pub(crate) fn body(&self) -> String {
        let begin = find(&self.buffer, b"\r\n\r\n").map_or(0, |end| end + 4);
        String::from_utf8_lossy(&self.buffer[begin..]).into_owned()
    }

    pub(crate) async fn ask(&mut self, request: &[u8]) -> Result<(u16, u64, usize)> {
        self.send(request).await?;
        self.receive().await
    }
}

fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    haystack.windows(needle.len()).position(|window| window == needle)
}

/// Requests per second over `connections` connections; `next(connection, count)` makes each request.
pub(crate) async fn rate(
    address: SocketAddr,
    connections: usize,
    span: Duration,
    next: impl Fn(usize, u64) -> Vec<u8> + Send + Sync + 'static,
) -> Result<f64> {
    let next = Arc::new(next);
    let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let mut tasks = Vec::new();
    for at in 0..connections {
        let (next, stop, count) = (Arc::clone(&next), Arc::clone(&stop), Arc::clone(&count));
        let mut connection = Connection::open(address).await?;
        tasks.push(tokio::spawn(async move {
            let mut sent = 0;
            while !stop.load(Ordering::Relaxed) {
                let (status, ..) = connection.ask(&next(at, sent)).await?;
                if status != 200 {
                    bail!("answered with {status}");
                }
                sent += 1;
                count.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        }));
    }
    // Warm up, then measure.
    tokio::time::sleep(span / 4).await;
    let (before, started) = (count.load(Ordering::Relaxed), Instant::now());
    tokio::time::sleep(span).await;
    let served = count.load(Ordering::Relaxed) - before;
    let rate = served as f64 / started.elapsed().as_secs_f64();
    stop.store(true, Ordering::Relaxed);
    for task in tasks {
        task.await??;
    }
    Ok(rate)
}
