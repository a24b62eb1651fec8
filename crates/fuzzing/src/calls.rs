//! Unauthenticated input on the RPC port: protocol bytes, yamux sessions and streams.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use net::rpc::{BoxedStream, Handler, Limits, serve_stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use wire::msgpack::skip_value;
use wire::rpc::{Empty, RequestHeader, write_request};

/// The chunk size for fragmented input, chosen not to align with frame boundaries.
const CHUNK_BYTES: usize = 3;
/// How many times EOF is deferred, so that earlier requests get their responses.
const EOF_DEFERRALS: usize = 64;
/// Maximum number of streams per session. Seeds stay below it; mutations can exceed it.
const STREAMS: usize = 4;
/// The client's address.
const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

/// A connection that yields the input bytes and discards all writes.
struct Feed {
    bytes: Bytes,
    at_once: usize,
    put_off: usize,
}

impl AsyncRead for Feed {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.bytes.is_empty() && self.put_off > 0 {
            self.put_off -= 1;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let length = self.bytes.len().min(self.at_once).min(out.remaining());
        out.put_slice(&self.bytes.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Feed {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// A handler that records its calls.
#[derive(Default)]
struct CallRecorder {
    calls: Mutex<Vec<(String, Bytes)>>,
}

impl Handler for CallRecorder {
    fn call(&self, method: &str, args: Bytes, _: SocketAddr) -> BoxFuture<'static, Result<Vec<u8>, wire::rpc::Fault>> {
        let answer = if args.len().is_multiple_of(2) { Ok(args.to_vec()) } else { Err(method.to_owned().into()) };
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).push((method.to_owned(), args));
        Box::pin(async move { answer })
    }

    fn raft(&self, _: BoxedStream, _: SocketAddr) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    fn snapshot(&self, _: BoxedStream, _: SocketAddr) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    fn grpc(&self, _: BoxedStream, _: SocketAddr) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

fn asked(data: &[u8], at_once: usize) -> Vec<(String, Bytes)> {
    let asked = Arc::new(CallRecorder::default());
    let feed = Feed { bytes: Bytes::copy_from_slice(data), at_once, put_off: EOF_DEFERRALS };
    let limits = Limits { streams_per_session: STREAMS, ..Limits::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("it opens nothing");
    runtime.block_on(serve_stream(Box::new(feed), PEER, asked.clone(), limits));
    std::mem::take(&mut *asked.calls.lock().unwrap_or_else(PoisonError::into_inner))
}

/// For any input, whole or fragmented, each call is dispatched once, in order, with one complete value. The calls
/// together are no longer than the input.
pub fn rpc_connections(data: &[u8]) {
    let whole = asked(data, usize::MAX);
    let dribbled = asked(data, CHUNK_BYTES);
    for calls in [&whole, &dribbled] {
        // A byte that is not UTF-8 becomes one replacement character.
        let length: usize = calls.iter().map(|(method, args)| method.chars().count() + args.len()).sum();
        assert!(length <= data.len(), "{length} bytes of calls out of {}", data.len());
        for (_, args) in calls {
            assert_eq!(skip_value(args).map_err(|error| error.to_string()), Ok(args.len()));
        }
    }
    // Streams of a session may be reordered.
    if data.first() == Some(&0) {
        assert_eq!(whole, dribbled);
    }
}

/// Seeds of the target: `(target, name, bytes)`.
pub fn call_seeds() -> Vec<(&'static str, &'static str, Vec<u8>)> {
    let call = |seq: u64, args: &str| {
        let header = RequestHeader { service_method: "Status.Leader".to_owned(), seq };
        let mut call = Vec::new();
        write_request(&mut call, &header, args).expect("it can be written");
        call
    };
    let mut bare = Vec::new();
    let header = RequestHeader { service_method: "Status.Ping".to_owned(), seq: 9 };
    write_request(&mut bare, &header, &Empty {}).expect("it can be written");
    let one = [&[0], &call(1, "dc1")[..]].concat();
    let three = [&one[..], &call(2, "dc2"), &bare].concat();
    let frame = |what: u8, flags: u8, stream: u8, length: usize| {
        let length = u8::try_from(length).expect("seeds are short");
        vec![0, what, 0, flags, 0, 0, 0, stream, 0, 0, 0, length]
    };
    let data = |flags: u8, stream: u8, body: &[u8]| [frame(0, flags, stream, body.len()), body.to_vec()].concat();
    let session = [
        vec![4],
        frame(2, 1, 0, 7),
        frame(1, 1, 1, 0),
        data(0, 1, &call(1, "dc1")),
        data(1, 3, &call(1, "dc1")[..9]),
        data(0, 3, &call(1, "dc1")[9..]),
        frame(2, 2, 0, 0),
        data(4, 3, &call(2, "")),
        frame(1, 8, 1, 0),
        data(1, 5, &bare),
    ]
    .concat();
    let crowd: Vec<u8> = (0..6).flat_map(|stream| data(1, 2 * stream + 1, &bare)).collect();
    [("one_call", one), ("three_calls", three), ("session", session), ("crowd", [&[4], &crowd[..]].concat())]
        .into_iter()
        .map(|(name, seed)| ("rpc_connections", name, seed))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{asked, call_seeds};

    /// The target is only useful if its seeds reach the handler.
    #[test]
    fn seeds_reach_the_handler() {
        let counts: Vec<_> =
            call_seeds().iter().map(|(_, name, seed)| (*name, asked(seed, usize::MAX).len())).collect();
        assert_eq!(counts, [("one_call", 1), ("three_calls", 3), ("session", 4), ("crowd", 4)]);
    }
}
