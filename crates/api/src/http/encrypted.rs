//! HTTPS: the same API through TLS, with HTTP/1 here and HTTP/2 in `http2.rs`.
//!
//! A blocking query keeps its HTTP connection in memory while it waits. Without TLS that memory is freed (`serve.rs`);
//! here it would save little compared to the state of the TLS connection.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use http_body::Body as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use net::tls::server::Acceptor;
use tokio::sync::watch;
use tokio_rustls::server::TlsStream;

use super::lenient::Lenient;
use super::log::Origin;
use super::pace::{Paced, STALL_TIMEOUT};
use super::progress::Progress;
use super::serve::{contents, http1_builder, may_wait, stopped};
use super::socket::Socket;
use super::{answer, farewell, http2};
use crate::Api;

/// The first bytes of plain HTTP requests, as many as in the header of a TLS record.
const PLAIN_STARTS: [&[u8; 5]; 7] = [b"GET /", b"HEAD ", b"POST ", b"PUT /", b"OPTIO", b"DELET", b"PATCH"];

/// The response to a client that speaks plain HTTP here, as sent by Go's server.
const NOT_ENCRYPTED: &[u8] = b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\n\
    X-Content-Type-Options: nosniff\r\nConnection: close\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// Serves one connection until it ends.
pub(super) async fn connection(
    api: Arc<Api>,
    socket: Socket,
    remote: Option<SocketAddr>,
    acceptor: Acceptor,
    mut stop: watch::Receiver<bool>,
) {
    let handshake = tokio::time::timeout(api.settings.https_handshake_timeout, accept_tls(socket, &acceptor));
    let stream = tokio::select! {
        shaken = handshake => match shaken {
            Ok(Ok(Some(stream))) => stream,
            Ok(Ok(None)) => {
                let error = "client sent an HTTP request to an HTTPS server";
                tracing::warn!(target: "agent.http", from = %Origin(remote), error, "TLS handshake error");
                return;
            }
            Ok(Err(error)) => {
                tracing::debug!(target: "agent.http", from = %Origin(remote), %error, "TLS handshake error");
                return;
            }
            Err(_) => return,
        },
        () = stopped(&mut stop) => return,
    };
    if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
        // Boxed, so that other connections do not keep room for it.
        if let Err(error) = Box::pin(http2::connection(api, stream, remote, stop)).await {
            tracing::debug!(%error, "a connection ended early");
        }
        return;
    }
    let progress = Progress::default();
    let stream = Lenient::new(Paced::new(stream, STALL_TIMEOUT, api.settings.write_timeout), progress.clone());
    let builder = http1_builder(&api, progress.clone());
    let service = service_fn({
        let stop = stop.clone();
        move |request: http::Request<Incoming>| {
            progress.set_body_length(request.body().size_hint().exact());
            let (api, mut stop) = (Arc::clone(&api), stop.clone());
            async move {
                let (head, body) = request.into_parts();
                let (waits, body) = (may_wait(&head), contents(&api, &head, body));
                tokio::select! {
                    wire = answer(&api, head, body, remote) => Ok(wire),
                    () = stopped(&mut stop), if waits => Err(io::Error::other("stopping")),
                }
            }
        }
    });
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        ended = &mut connection => ended,
        () = stopped(&mut stop) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended early");
    }
}

/// `None` if the client spoke plain HTTP; it was sent an explanation.
async fn accept_tls(socket: Socket, acceptor: &Acceptor) -> io::Result<Option<TlsStream<Socket>>> {
    let mut first = [0; 5];
    let read = socket.peek(&mut first).await?;
    if read == first.len() && PLAIN_STARTS.contains(&&first) {
        farewell::send(socket, NOT_ENCRYPTED).await;
        return Ok(None);
    }
    acceptor.accept(socket).await.map(Some)
}
