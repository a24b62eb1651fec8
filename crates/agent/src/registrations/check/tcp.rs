//! TCP checks: passing when a connection (and, if configured, a TLS session) is established.
//!
//! Invariants: connecting and the handshake share one timeout; nothing is sent beyond the handshake.

use std::time::Duration;

use local::check::Obstacle;
use net::dial;
use net::networks::Networks;
use tokio::time::Instant;

use super::{Verdict, obstacle};

pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Tcp {
    pub address: String,
    pub tls: Option<net::tls::ClientConfig>,
    pub timeout: Duration,
    pub networks: Networks,
}

impl Tcp {
    pub async fn run(&self) -> Verdict {
        match connect(&self.address, self.tls.as_ref(), self.timeout, &self.networks).await {
            Ok(_) => {
                let kind = if self.tls.is_some() { "TCP+TLS" } else { "TCP" };
                Verdict::passing(format!("{kind} connect {}: Success", self.address))
            }
            Err(error) => Verdict::failed(error.text, error.obstacle),
        }
    }
}

/// A connection that failed, and at which stage.
#[derive(Debug)]
pub(super) struct ConnectError {
    pub text: String,
    pub in_handshake: bool,
    pub timed_out: bool,
    pub obstacle: Option<Obstacle>,
}

/// Connects, with TLS if configured. Also the first step of other kinds of checks.
pub(super) async fn connect(
    address: &str,
    tls: Option<&net::tls::ClientConfig>,
    timeout: Duration,
    networks: &Networks,
) -> Result<dial::Stream, ConnectError> {
    let started = Instant::now();
    let stream = match dial::tcp_within(address, Some(timeout), networks).await {
        Ok(stream) => stream,
        Err(error) => {
            let obstacle = obstacle::of_dial(&error).await;
            return Err(ConnectError {
                text: error.to_string(),
                in_handshake: false,
                timed_out: error.is_timeout(),
                obstacle,
            });
        }
    };
    let Some(tls) = tls else {
        return Ok(stream);
    };
    // This address was just dialled, so it can be split.
    let host = dial::split_host_port(address).map_or(address, |(host, _)| host);
    let left = timeout.saturating_sub(started.elapsed());
    Box::pin(tls.connect(stream, host, Some(left))).await.map_err(|error| ConnectError {
        text: error.to_string(),
        in_handshake: true,
        timed_out: error == net::tls::TlsError::Timeout,
        obstacle: None,
    })
}

#[cfg(test)]
mod tests {
    use super::Tcp;
    use crate::registrations::check::stand_in;
    use std::time::Duration;

    async fn check(port: u16, tls: Option<net::tls::Settings>, expect: &str) {
        let tcp = Tcp {
            address: format!("127.0.0.1:{port}"),
            networks: Default::default(),
            tls: tls.map(|settings| settings.when_needed()),
            timeout: Duration::from_millis(500),
        };
        let verdict = tcp.run().await;
        let got = format!("{}|{}", verdict.status, verdict.output);
        assert_eq!(got.replace(&format!(":{port}"), ":PORT"), expect);
    }

    /// The expected outputs were recorded from Consul checking equivalent servers.
    #[tokio::test]
    async fn connecting_is_enough() {
        let open = stand_in::answering("x").await;
        let silent = stand_in::silent().await;
        let encrypted = stand_in::tls(&["localhost"]).await;
        let skip = net::tls::Settings { skip_verify: true, ..Default::default() };
        let verify = net::tls::Settings { ca_pem: Some(encrypted.pem.clone()), ..Default::default() };
        check(open, None, "passing|TCP connect 127.0.0.1:PORT: Success").await;
        check(1, None, "critical|dial tcp 127.0.0.1:PORT: connect: connection refused").await;
        check(1, Some(skip.clone()), "critical|dial tcp 127.0.0.1:PORT: connect: connection refused").await;
        check(open, Some(skip.clone()), "critical|tls: first record does not look like a TLS handshake").await;
        check(silent, Some(skip.clone()), "critical|context deadline exceeded").await;
        check(encrypted.port, Some(skip), "passing|TCP+TLS connect 127.0.0.1:PORT: Success").await;
        check(
            encrypted.port,
            Some(verify),
            "critical|tls: failed to verify certificate: x509: cannot validate certificate for 127.0.0.1 because it doesn't contain any IP SANs",
        )
        .await;
    }

    #[tokio::test]
    async fn a_certificate_that_is_too_large_is_named_as_the_cause() {
        let names: Vec<String> = (0..400).map(|at| format!("{at}{}", ".sixteen-letters".repeat(12))).collect();
        let target = stand_in::tls(&Vec::from_iter(names.iter().map(String::as_str))).await;

        let skip = net::tls::Settings { skip_verify: true, ..Default::default() };
        let tcp = Tcp {
            address: format!("127.0.0.1:{}", target.port),
            networks: Default::default(),
            tls: Some(skip.when_needed()),
            timeout: Duration::from_secs(30),
        };
        assert_eq!(tcp.run().await.output, "tls: certificate chains of more than 64 KiB are not supported yet");
    }
}
