//! A write that its caller has given up must not arrive later.

use std::io::ErrorKind;

use super::*;
use crate::rpc::Sent;

/// Sends a write to a port that never answers.
async fn write(pool: &Pool, address: SocketAddr) -> (Sent, tokio::task::JoinHandle<Result<Bytes, CallError>>) {
    let mut pool = pool.clone();
    let sent = pool.track_sending();
    let call = tokio::spawn(async move { pool.call(address, "Test.Echo", body("write"), TIMEOUT).await });

    eventually(|| sent.may_have_happened()).await;
    (sent, call)
}

/// How the connection has ended for its server. A reset shows that the sender has dropped what was unsent.
async fn ending(listener: &TcpListener) -> Result<(), ErrorKind> {
    let (mut connection, _) = listener.accept().await.unwrap();
    let read = timeout(TIMEOUT, connection.read_to_end(&mut Vec::new())).await.unwrap();
    read.map(drop).map_err(|error| error.kind())
}

#[tokio::test]
async fn a_silent_session_is_reset_when_its_last_write_is_withdrawn() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let pool = pool();
    let writes = [write(&pool, address).await, write(&pool, address).await];
    eventually(|| pool.silence(address) > Some(Duration::from_millis(400))).await;

    for (sent, call) in writes {
        call.abort();
        assert!(call.await.unwrap_err().is_cancelled(), "the other write has ended this one");
        sent.withdraw();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(ending(&listener).await, Err(ErrorKind::ConnectionReset));
}

#[tokio::test]
async fn a_session_that_times_out_is_reset() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let short = Duration::from_millis(100);
    let pool = Pool::new(PoolLimits { keep_alive: short, keep_alive_timeout: short, ..PoolLimits::default() });

    let (_, call) = write(&pool, listener.local_addr().unwrap()).await;
    assert_eq!(call.await.unwrap(), Err(CallError::Closed { never_sent: false }));
    assert_eq!(ending(&listener).await, Err(ErrorKind::ConnectionReset));
}
