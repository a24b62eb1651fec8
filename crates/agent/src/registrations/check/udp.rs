//! UDP checks: critical when the port is reported as closed, passing otherwise.
//!
//! Invariants: silence is not a failure, because a UDP service need not answer.
//!
//! Compat: Consul waits for an answer forever, so that a silent server never gets a status. It was meant to pass
//! after the timeout, which is what happens here.

use std::time::Duration;

use net::dial;
use net::networks::Networks;
use tokio::time::{Instant, timeout_at};

use super::{Verdict, obstacle};

pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Udp {
    pub address: String,
    pub timeout: Duration,
    pub networks: Networks,
}

impl Udp {
    pub async fn run(&self) -> Verdict {
        match self.exchange().await {
            Err(failure) => failure,
            Ok(()) => Verdict::passing(format!("UDP connect {}: Success", self.address)),
        }
    }

    /// Sends an empty datagram and waits for anything to come back.
    async fn exchange(&self) -> Result<(), Verdict> {
        let deadline = Instant::now() + self.timeout;
        let socket = match dial::udp(&self.address, Some(self.timeout), &self.networks).await {
            Ok(socket) => socket,
            Err(error) => return Err(Verdict::failed(error.to_string(), obstacle::of_dial(&error).await)),
        };

        let end = |address: std::io::Result<std::net::SocketAddr>| address.map(|a| a.to_string()).unwrap_or_default();
        let route = format!("udp {}->{}", end(socket.local_addr()), end(socket.peer_addr()));
        let failure = |operation, error| {
            let obstacle = obstacle::of_system(&error);
            Verdict::failed(dial::operation_error(operation, &route, error).to_string(), obstacle)
        };
        socket.send(&[]).await.map_err(|error| failure("write", error))?;

        // This needs no buffer for the answer, which may have 64 KiB.
        let read = match timeout_at(deadline, socket.peek_sender()).await {
            Ok(read) => read.map(drop),
            // Not every system wakes a reader for an error.
            Err(_) => socket.take_error().and_then(|error| error.map_or(Ok(()), Err)),
        };
        read.map_err(|error| failure("read", error))
    }
}

#[cfg(test)]
mod tests {
    use super::Udp;
    use std::time::Duration;
    use tokio::net::UdpSocket;

    async fn run(port: u16) -> String {
        let udp = Udp {
            address: format!("127.0.0.1:{port}"),
            timeout: Duration::from_millis(300),
            networks: super::Networks::default(),
        };
        let verdict = udp.run().await;
        format!("{}|{}", verdict.status, verdict.output).replace(&port.to_string(), "PORT")
    }

    #[tokio::test]
    async fn only_a_refusal_is_critical() {
        let answering = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let port = answering.local_addr().unwrap().port();
        let answer = async {
            let mut read = [0; 9];
            let (count, peer) = answering.recv_from(&mut read).await.unwrap();
            assert_eq!(count, 0);
            answering.send_to(b"yo", peer).await.unwrap();
        };
        let (got, ()) = tokio::join!(run(port), answer);
        assert_eq!(got, "passing|UDP connect 127.0.0.1:PORT: Success");
        let got = run(silent.local_addr().unwrap().port()).await;
        assert_eq!(got, "passing|UDP connect 127.0.0.1:PORT: Success");
        let closed = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let port = closed.local_addr().unwrap().port();
        drop(closed);
        let got = run(port).await;
        assert!(got.starts_with("critical|read udp 127.0.0.1:"), "{got}");
        assert!(got.ends_with("->127.0.0.1:PORT: read: connection refused"), "{got}");
    }

    #[tokio::test]
    async fn bad_addresses_are_named() {
        let udp = Udp {
            address: "127.0.0.1".to_owned(),
            timeout: Duration::from_secs(1),
            networks: super::Networks::default(),
        };
        let verdict = udp.run().await;
        assert_eq!(verdict.output, "dial udp: address 127.0.0.1: missing port in address");
    }
}
