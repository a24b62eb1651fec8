//! Sends an error response to a rejected client and closes the connection.
//!
//! Closing a connection with unread data resets it, and the client may lose the message. So what the client sends is read
//! and discarded for a moment first.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// How long the client may take to receive it.
const WAIT: Duration = Duration::from_secs(2);
/// How much is read and discarded.
const READ_BYTES: usize = 4 << 20;

/// Sends `message` and closes the connection.
pub(super) async fn send(mut socket: impl AsyncRead + AsyncWrite + Unpin, message: &[u8]) {
    let sent = async {
        socket.write_all(message).await?;
        socket.shutdown().await?;
        let (mut read, mut part) = (0, [0; 4096]);
        while read < READ_BYTES
            && let count @ 1.. = socket.read(&mut part).await?
        {
            read += count;
        }
        std::io::Result::Ok(())
    };
    // Clients that are gone or too slow do not receive it.
    let _ = tokio::time::timeout(WAIT, sent).await;
}
