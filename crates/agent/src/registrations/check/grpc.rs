//! gRPC checks: the standard health service, `grpc.health.v1.Health/Check`.
//!
//! Invariants: one run is one call on a new connection, bounded by its timeout; oversized responses are rejected.
//!
//! `tonic` frames the messages, but does not make the call: the output has the texts of Go's client, which need the
//! HTTP status and the errors of `h2`.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream;
use h2::client::SendRequest;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use net::dial::Stream;
use net::networks::Networks;
use prost::Message;
use tokio::time::Instant;
use tonic::codec::{EncodeBody, Streaming};
use tonic_prost::{ProstDecoder, ProstEncoder};

use local::check::GRPC_HEALTH_PATH;

use super::h2_link::{Link, ReceivedPrefix};
use super::{Verdict, tcp};

pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// A health status is a few bytes.
const ANSWER_BYTES_MAX: usize = 4096;
const SERVING: i32 = 1;

#[derive(Clone, Debug)]
pub struct Grpc {
    /// `host:port` or `host:port/service` to check.
    pub target: String,
    /// Dialled instead, and shown, when checks are exposed through a proxy.
    pub proxy_target: Option<String>,
    pub tls: Option<net::tls::ClientConfig>,
    /// The server name in `tls`, if set. Also used as the request's `:authority`.
    pub authority: Option<String>,
    pub timeout: Duration,
    pub networks: Networks,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    pub service: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    pub status: i32,
}

/// The response to a call.
struct GrpcResponse {
    http_status: StatusCode,
    headers: HeaderMap,
    trailers: Option<HeaderMap>,
    body: BytesMut,
}

impl Grpc {
    pub async fn run(&self) -> Verdict {
        let target = self.proxy_target.as_ref().unwrap_or(&self.target);
        let server = target.split('/').next().unwrap_or_default();
        let deadline = Instant::now() + self.timeout;
        let stream = match tcp::connect(server, self.tls.as_ref(), self.timeout, &self.networks).await {
            Ok(stream) => stream,
            Err(error) => return Verdict::failed(dial_text(&error), error.obstacle),
        };

        match self.serving_status(stream, server, deadline).await {
            Ok(SERVING) => Verdict::passing(format!("gRPC check {target}: success")),
            Ok(status) => Verdict::critical(format!("gRPC {target} serving status: {}", status_name(status))),
            Err(text) => Verdict::critical(text),
        }
    }

    async fn serving_status(&self, stream: Stream, server: &str, deadline: Instant) -> Result<i32, String> {
        let service = self.target.split_once('/').map_or("", |(_, service)| service);
        let seen = ReceivedPrefix::default();
        let authority = self.authority.as_deref().unwrap_or(server);
        let call = async {
            let link = Link::open(stream, &seen).await?;
            let call = call(link.sender, self.tls.is_some(), authority, service);
            link.driver.until(call).await
        };
        match tokio::time::timeout_at(deadline, call).await {
            Ok(Ok(answer)) => answer.status().await,
            Ok(Err(error)) => Err(connection_text(&format!("error reading server preface: {}", seen.explain(error)))),
            Err(_) if seen.anything() => {
                Err("rpc error: code = DeadlineExceeded desc = context deadline exceeded".to_owned())
            }
            Err(_) => Err(not_ready_text()),
        }
    }
}

fn dial_text(error: &tcp::ConnectError) -> String {
    if error.timed_out && error.obstacle.is_none() {
        return not_ready_text();
    }
    let stage = if error.in_handshake { "authentication handshake failed" } else { "Error while dialing" };
    connection_text(&format!("transport: {stage}: {}", error.text))
}

fn connection_text(cause: &str) -> String {
    let cause = go::quote(cause);
    format!("rpc error: code = Unavailable desc = connection error: desc = {cause}")
}

/// The error text for a timeout before the connection was ready.
fn not_ready_text() -> String {
    "rpc error: code = DeadlineExceeded desc = received context error while waiting for new LB policy update: context deadline exceeded"
        .to_owned()
}

async fn call(
    sender: SendRequest<Bytes>,
    encrypted: bool,
    authority: &str,
    service: &str,
) -> Result<GrpcResponse, h2::Error> {
    let scheme = if encrypted { "https" } else { "http" };
    let request = Request::builder()
        .method("POST")
        .uri(format!("{scheme}://{authority}{GRPC_HEALTH_PATH}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .map_err(|_| h2::Error::from(h2::Reason::INTERNAL_ERROR))?;
    let message = HealthCheckRequest { service: service.to_owned() };
    let mut sender = sender.ready().await?;
    let (response, mut body) = sender.send_request(request, false)?;
    body.send_data(framed(message).await, true)?;
    let (head, mut body) = response.await?.into_parts();
    let mut answer =
        GrpcResponse { http_status: head.status, headers: head.headers, trailers: None, body: BytesMut::new() };
    while let Some(piece) = body.data().await {
        let piece = piece?;
        body.flow_control().release_capacity(piece.len())?;
        if answer.body.len() + piece.len() > ANSWER_BYTES_MAX {
            return Err(h2::Error::from(h2::Reason::ENHANCE_YOUR_CALM));
        }
        answer.body.extend_from_slice(&piece);
    }
    answer.trailers = body.trailers().await?;
    Ok(answer)
}

pub(super) async fn framed<M: Message + 'static>(message: M) -> Bytes {
    let encoder = ProstEncoder::new(Default::default());
    let body = EncodeBody::new_client(encoder, stream::iter([Ok(message)]), None, None);
    body.collect().await.expect("a small message can be encoded").to_bytes()
}

impl GrpcResponse {
    async fn status(self) -> Result<i32, String> {
        let said = |name: &str| {
            let trailers = self.trailers.as_ref().and_then(|trailers| trailers.get(name));
            trailers.or_else(|| self.headers.get(name))
        };
        self.require_grpc()?;
        let code = said("grpc-status")
            .ok_or("rpc error: code = Internal desc = server closed the stream without sending trailers")?;
        let code = String::from_utf8_lossy(code.as_bytes()).into_owned();
        if code != "0" {
            let message = said("grpc-message").map_or(String::new(), |message| unescaped(message.as_bytes()));
            return Err(format!("rpc error: code = {} desc = {message}", code_name(&code)));
        }
        let decoder = ProstDecoder::<HealthCheckResponse>::new(Default::default());
        let mut messages = Streaming::new_request(decoder, Full::new(self.body.freeze()), None, Some(ANSWER_BYTES_MAX));
        let unreadable = |error: tonic::Status| {
            let cause = error.message();
            format!("rpc error: code = Internal desc = grpc: failed to unmarshal the received message: {cause}")
        };
        let response = messages.message().await.map_err(unreadable)?.unwrap_or_default();
        match messages.message().await.map_err(unreadable)? {
            None => Ok(response.status),
            Some(_) => Err("rpc error: code = Internal desc = the server has sent more than one response".to_owned()),
        }
    }

    /// Fails unless the head is that of a gRPC response.
    fn require_grpc(&self) -> Result<(), String> {
        let mut faults = Vec::new();
        if self.http_status != StatusCode::OK {
            let (number, reason) = (self.http_status.as_str(), self.http_status.canonical_reason().unwrap_or_default());
            faults.push(format!("unexpected HTTP status code received from server: {number} ({reason})"));
        }
        let content_type = self.headers.get("content-type").map(|value| String::from_utf8_lossy(value.as_bytes()));
        let content_type = content_type.unwrap_or_default();
        if content_type.split(['+', ';']).next() != Some("application/grpc") {
            faults.push(format!("transport: received unexpected content-type {}", go::quote(&content_type)));
        }
        if faults.is_empty() {
            return Ok(());
        }
        let code = match self.http_status.as_u16() {
            400 => "Internal",
            401 => "Unauthenticated",
            403 => "PermissionDenied",
            404 => "Unimplemented",
            429 | 502 | 503 | 504 => "Unavailable",
            _ => "Unknown",
        };
        Err(format!("rpc error: code = {code} desc = {}", faults.join("; ")))
    }
}

/// `grpc-message` escapes bytes as `%NN`.
fn unescaped(text: &[u8]) -> String {
    super::output::as_text(&percent_encoding::percent_decode(text).collect::<Vec<_>>())
}

fn status_name(status: i32) -> String {
    match status {
        0 => "UNKNOWN".to_owned(),
        1 => "SERVING".to_owned(),
        2 => "NOT_SERVING".to_owned(),
        3 => "SERVICE_UNKNOWN".to_owned(),
        other => other.to_string(),
    }
}

fn code_name(code: &str) -> String {
    let name = match code {
        "1" => "Canceled",
        "2" => "Unknown",
        "3" => "InvalidArgument",
        "4" => "DeadlineExceeded",
        "5" => "NotFound",
        "6" => "AlreadyExists",
        "7" => "PermissionDenied",
        "8" => "ResourceExhausted",
        "9" => "FailedPrecondition",
        "10" => "Aborted",
        "11" => "OutOfRange",
        "12" => "Unimplemented",
        "13" => "Internal",
        "14" => "Unavailable",
        "15" => "DataLoss",
        "16" => "Unauthenticated",
        other => return format!("Code({other})"),
    };
    name.to_owned()
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderName};

    use super::{Grpc, GrpcResponse};
    use crate::registrations::check::stand_in::{self, Health};
    use std::time::Duration;

    async fn check(port: u16, service: &str, encrypt: bool, expect: &str) {
        let settings = net::tls::Settings { skip_verify: true, ..Default::default() };
        let grpc = Grpc {
            target: format!("127.0.0.1:{port}{service}"),
            proxy_target: None,
            tls: encrypt.then(|| settings.when_needed()),
            authority: None,
            networks: Default::default(),
            timeout: Duration::from_millis(if expect.contains("DeadlineExceeded") { 500 } else { 20_000 }),
        };
        let verdict = grpc.run().await;
        let got = format!("{}|{}", verdict.status, verdict.output);
        assert_eq!(got.replace(&format!(":{port}"), ":PORT"), expect);
    }

    #[tokio::test]
    async fn the_serving_status_decides() {
        let serving = stand_in::http2(Health::Status(1)).await;
        check(serving, "", false, "passing|gRPC check 127.0.0.1:PORT: success").await;
        check(serving, "/a/b", false, "passing|gRPC check 127.0.0.1:PORT/a/b: success").await;
        let stopping = stand_in::http2(Health::Status(2)).await;
        check(stopping, "", false, "critical|gRPC 127.0.0.1:PORT serving status: NOT_SERVING").await;
        let unknown = stand_in::http2(Health::Refused(5, "unknown service%21")).await;
        check(unknown, "/x", false, "critical|rpc error: code = NotFound desc = unknown service!").await;
        let silent = stand_in::http2(Health::Silent).await;
        check(silent, "", false, "critical|rpc error: code = DeadlineExceeded desc = context deadline exceeded").await;
    }

    #[tokio::test]
    async fn a_malformed_response_fails_even_if_it_says_serving() {
        const SERVING: &[u8] = b"\0\0\0\0\x02\x08\x01";
        let status = |http_status: u16, content_type: &str, body: &[u8], has_trailers: bool| {
            let one =
                |name, value: &str| HeaderMap::from_iter([(HeaderName::from_static(name), value.parse().unwrap())]);
            let (http_status, headers) = (http_status.try_into().unwrap(), one("content-type", content_type));
            let trailers = has_trailers.then(|| one("grpc-status", "0"));
            GrpcResponse { http_status, headers, trailers, body: body.into() }.status()
        };
        assert_eq!(status(200, "application/grpc+proto", SERVING, true).await, Ok(1));
        for (result, cause) in [
            (status(503, "application/grpc", SERVING, true), "Unavailable desc = unexpected HTTP status"),
            (status(200, "text/html", SERVING, true), "unexpected content-type"),
            (status(200, "application/grpc", SERVING, false), "without sending trailers"),
            (status(200, "application/grpc", &SERVING.repeat(2), true), "more than one response"),
            (status(200, "application/grpc", &[SERVING, b"x"].concat(), true), "failed to unmarshal"),
        ] {
            let error = result.await.unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    /// The expected outputs were recorded from Consul checking equivalent servers.
    #[tokio::test]
    async fn connection_errors_match_grpc_go() {
        check(
            1,
            "/foo",
            false,
            r#"critical|rpc error: code = Unavailable desc = connection error: desc = "transport: Error while dialing: dial tcp 127.0.0.1:PORT: connect: connection refused""#,
        )
        .await;
        let http1 = stand_in::answering("HTTP/1.1 400 Bad Request\r\n\r\n").await;
        check(
            http1,
            "",
            false,
            r#"critical|rpc error: code = Unavailable desc = connection error: desc = "error reading server preface: http2: failed reading the frame payload: %!w(<nil>), note that the frame header looked like an HTTP/1.1 header""#,
        )
        .await;
        check(
            http1,
            "",
            true,
            r#"critical|rpc error: code = Unavailable desc = connection error: desc = "transport: authentication handshake failed: tls: first record does not look like a TLS handshake""#,
        )
        .await;
        let silent = stand_in::silent().await;
        for encrypt in [false, true] {
            check(
                silent,
                "",
                encrypt,
                "critical|rpc error: code = DeadlineExceeded desc = received context error while waiting for new LB policy update: context deadline exceeded",
            )
            .await;
        }
        let closing = stand_in::answering("").await;
        check(
            closing,
            "",
            false,
            r#"critical|rpc error: code = Unavailable desc = connection error: desc = "error reading server preface: EOF""#,
        )
        .await;
    }
}
