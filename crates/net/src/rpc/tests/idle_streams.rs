//! The pool against a stand-in for servers of Consul 2.0.4 and later, which close idle streams and limit headers.
//!
//! The stand-in's idle timer always fires at the worst moment: just when a second call arrives on a stream.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::Instant;
use wire::msgpack;
use wire::rpc::{Empty, RequestHeader, ResponseHeader, write_response};
use yamux::Mode;

use super::{Port, TIMEOUT, body, eventually, pool};
use crate::rpc::inbox::{Budget, Inbox};
use crate::rpc::session::{Session, SessionEvent};
use crate::rpc::stream::MuxStream;
use crate::rpc::{CallError, Limits, Pool, PoolLimits};

#[derive(Default)]
struct StandIn {
    applied: Mutex<Vec<String>>,
    closed_by_client: AtomicUsize,
}

impl StandIn {
    async fn start() -> (Arc<StandIn>, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (server, address) = (Arc::new(StandIn::default()), listener.local_addr().unwrap());
        let serving = Arc::clone(&server);
        tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.read_u8().await.unwrap();
            let mut session = Session::new(socket, Mode::Server, 100, TIMEOUT * 10, TIMEOUT);
            while let SessionEvent::Opened(stream) = session.next(false).await {
                tokio::spawn(Arc::clone(&serving).serve(stream));
            }
        });
        (server, address)
    }

    async fn serve(self: Arc<Self>, mut stream: MuxStream) {
        let mut inbox = Inbox::new(Budget::new(usize::MAX)).with_header_max(512);
        let call = inbox.next(&mut stream, None).await.unwrap();
        let RequestHeader { service_method, seq } = msgpack::from_slice(&call.header).unwrap();
        self.applied.lock().push(msgpack::from_slice(&call.body).unwrap());
        if service_method != "Test.LoseAnswer" {
            let (mut answer, header) =
                (Vec::new(), ResponseHeader { seq, service_method, ..ResponseHeader::default() });
            write_response(&mut answer, &header, &Empty {}).unwrap();
            stream.write_all(&answer).await.unwrap();
            if inbox.next(&mut stream, None).await.is_err() {
                self.closed_by_client.fetch_add(1, Ordering::SeqCst);
            }
        }
        stream.end();
    }
}

#[tokio::test]
async fn writes_after_a_pause_are_applied_exactly_once() {
    let ((server, address), pool) = (StandIn::start().await, pool());
    for value in ["a", "b", "c"] {
        pool.call(address, "KVS.Apply", body(value), TIMEOUT).await.unwrap();
        let answered = Instant::now();
        eventually(|| answered.elapsed() >= PoolLimits::default().stream_reuse).await;
    }
    assert_eq!(*server.applied.lock(), ["a", "b", "c"]);
    // The last stream is closed too, although no call follows.
    eventually(|| server.closed_by_client.load(Ordering::SeqCst) == 3).await;
}

#[tokio::test]
async fn a_call_without_an_answer_is_never_sent_again() {
    let (server, address) = StandIn::start().await;
    let pool = Pool::new(PoolLimits { stream_reuse: TIMEOUT * 10, ..PoolLimits::default() });
    let unknown = Err(CallError::Closed { never_sent: false });
    pool.call(address, "KVS.Apply", body("a"), TIMEOUT).await.unwrap();
    // To the caller, these two look the same.
    assert_eq!(pool.call(address, "KVS.Apply", body("not read"), TIMEOUT).await, unknown);
    assert_eq!(pool.call(address, "Test.LoseAnswer", body("applied"), TIMEOUT).await, unknown);
    assert_eq!(*server.applied.lock(), ["a", "applied"]);
}

#[tokio::test]
async fn a_stream_that_the_server_keeps_is_reused_after_a_pause_and_closed_in_the_end() {
    let port = Port::open(Limits::default()).await;
    let limits = PoolLimits { stream_reuse: Duration::ZERO, ..PoolLimits::default() };
    let pool = Pool::new(limits);
    for value in ["a", "b", "c"] {
        pool.call(port.address, "Test.Echo", body(value), TIMEOUT).await.unwrap();
    }
    assert_eq!(pool.calls_of_idle_streams(port.address), [3]);

    // This outlasts the first sweep.
    let pool = Pool::new(PoolLimits { kept_stream_reuse: Duration::from_millis(1200), ..limits });
    pool.call(port.address, "Test.Echo", body("a"), TIMEOUT).await.unwrap();
    eventually(|| pool.calls_of_idle_streams(port.address).is_empty()).await;
}
