//! HTTPS: the TLS handshake, and then HTTP/1 or HTTP/2.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use net::tls::server::Acceptor;
use tokio::sync::watch;
use tokio_rustls::server::TlsStream;

use super::http1::Connection;
use super::log::Origin;
use super::serve::stopped;
use super::socket::Socket;
use super::{farewell, http2};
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
    let handshake = tokio::time::timeout(api.settings.https_handshake_timeout, Box::pin(accept_tls(socket, &acceptor)));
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
        if let Err(error) = Box::pin(http2::connection(api, *stream, remote, stop)).await {
            tracing::debug!(%error, "a connection ended early");
        }
        return;
    }
    let socket = Some(stream.get_ref().0.clone());
    let mut connection = Connection::new(&*api, stream, remote, &stop);
    connection.socket = socket;
    connection.serve().await;
}

/// `None` if the client spoke plain HTTP; it was sent an explanation.
async fn accept_tls(socket: Socket, acceptor: &Acceptor) -> io::Result<Option<Box<TlsStream<Socket>>>> {
    let mut first = [0; 5];
    let read = socket.peek(&mut first).await?;
    if read == first.len() && PLAIN_STARTS.contains(&&first) {
        farewell::send(socket, NOT_ENCRYPTED).await;
        return Ok(None);
    }
    acceptor.accept(socket).await.map(|stream| Some(Box::new(stream)))
}
