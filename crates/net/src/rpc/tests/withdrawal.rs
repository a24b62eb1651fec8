//! A write that its caller has given up must not arrive later.

use std::io::ErrorKind;

use super::*;
use crate::rpc::WriteKind;

type Write = tokio::task::JoinHandle<Result<Bytes, CallError>>;

/// Sends a write to a port that never answers.
async fn write(pool: &Pool, address: SocketAddr, kind: WriteKind) -> Write {
    let mut pool = pool.clone();
    let sent = pool.track_sending(kind);
    let call = tokio::spawn(async move { pool.call(address, "Test.Echo", body("write"), TIMEOUT).await });

    eventually(|| sent.bytes().is_some()).await;
    call
}

async fn give_up(write: Write) {
    tokio::time::sleep(Duration::from_millis(700)).await;
    write.abort();
    assert!(write.await.unwrap_err().is_cancelled(), "another write has ended this one");
}

/// How the connection has ended for its server. A reset shows that the sender has dropped what was unsent.
async fn ending(listener: &TcpListener) -> Result<(), ErrorKind> {
    let (mut connection, _) = listener.accept().await.unwrap();
    let read = timeout(TIMEOUT / 2, connection.read_to_end(&mut Vec::new())).await.expect("it has not ended");
    read.map(drop).map_err(|error| error.kind())
}

#[tokio::test]
async fn a_write_that_will_be_resent_is_withdrawn_at_once_and_fails_no_single_one() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let pool = pool();
    let first = write(&pool, address, WriteKind::Resent).await;
    let _second = write(&pool, address, WriteKind::Resent).await;
    let single = write(&pool, address, WriteKind::Single).await;

    give_up(first).await;
    assert_eq!(ending(&listener).await, Err(ErrorKind::ConnectionReset));
    give_up(single).await;
}

#[tokio::test]
async fn a_session_that_times_out_is_reset() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let short = Duration::from_millis(100);
    let pool = Pool::new(PoolLimits { keep_alive: short, keep_alive_timeout: short, ..PoolLimits::default() });

    let call = write(&pool, listener.local_addr().unwrap(), WriteKind::Single).await;
    assert_eq!(call.await.unwrap(), Err(CallError::Closed { never_sent: false }));
    assert_eq!(ending(&listener).await, Err(ErrorKind::ConnectionReset));
}
