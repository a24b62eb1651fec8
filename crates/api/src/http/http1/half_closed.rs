//! A blocking query whose client has stopped sending: it has disconnected, or it has closed only its side and waits.
//!
//! Reading cannot tell the two apart. So if the response takes a while, its first byte is sent early. A client that has
//! disconnected answers with a reset, which ends the query.

use std::time::Duration;

use super::{Connection, Exchange, Service, Step, Stopping, write};

/// Most responses are ready by then and stay in one piece, which suits scripts that read only once.
const PROBE_DELAY: Duration = Duration::from_millis(250);
/// Every response starts with this.
const FIRST_BYTE: &[u8] = b"H";
/// A proxy may swallow the reset. A query that needs no waiting is answered within this time, even during an election.
const WAIT_MAX: Duration = Duration::from_secs(15);

impl<'a, S: Service> Connection<'a, S> {
    pub(super) async fn answer_half_closed(&mut self, mut exchange: Exchange<'a>, stopping: Stopping<'_>) -> Step<'a> {
        if let Ok(response) = tokio::time::timeout(PROBE_DELAY, &mut exchange.response).await {
            return self.encode(response, exchange.framing).into();
        }
        if write(&mut self.stream, FIRST_BYTE, &[]).await.is_err() {
            return Step::Abort;
        }
        let socket = self.socket.clone();
        let reset = async {
            socket?.failed().await;
            Some(())
        };
        let response = tokio::select! {
            biased;
            response = exchange.response => response,
            Some(()) = reset => return Step::Abort,
            () = tokio::time::sleep(WAIT_MAX) => return Step::Abort,
            () = stopping => return Step::Abort,
        };
        let mut encoded = self.encode(response, exchange.framing);
        encoded.first.drain(..FIRST_BYTE.len());
        encoded.into()
    }
}
