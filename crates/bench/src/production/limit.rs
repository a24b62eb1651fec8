//! The least CPU time that a lone request can take: a bare program forwards it over TLS, or syncs it to the disk.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use super::Figure;
use crate::cluster::here;
use crate::load::{Connection, request};
use crate::subject::Bare;
use crate::{disk, usage};

/// About the size of a key with a value of 256 bytes.
const BODY_BYTES: usize = 460;
const SPAN: Duration = Duration::from_secs(4);
const SERVER_NAME: &str = "localhost";

pub(super) async fn run() -> Result<Vec<Figure>> {
    let forwarded = forwarding_cost().await?;
    let synced = tokio::task::block_in_place(sync_cost)?;

    Ok(vec![
        Figure::new("CPU to forward a request over TLS, and to answer it", "µs", forwarded, ""),
        Figure::new("CPU to append to a file and sync it", "µs", synced, ""),
    ])
}

/// In microseconds.
async fn forwarding_cost() -> Result<f64> {
    let forwarder = Bare::forwarder()?;
    let mut connection = Connection::open(forwarder.address).await?;
    let request = request("GET", "/v1/kv/bench/0/1", b"");
    // The first request pays for the handshake.
    connection.ask(&request).await?;

    let before = usage::cpu_time(forwarder.pid())?;
    let began = Instant::now();
    let mut answered = 0;
    while began.elapsed() < SPAN {
        connection.ask(&request).await?;
        answered += 1;
    }

    let used = usage::cpu_time(forwarder.pid())?.saturating_sub(before);
    Ok(used.as_secs_f64() * 1e6 / f64::from(answered))
}

/// In microseconds.
fn sync_cost() -> Result<f64> {
    let dir = here()?;
    let before = usage::cpu_time(std::process::id())?;
    let syncs = disk::sync_times(dir.path(), BODY_BYTES, SPAN)?.len();

    let used = usage::cpu_time(std::process::id())?.saturating_sub(before);
    Ok(used.as_secs_f64() * 1e6 / syncs as f64)
}

/// Serves one connection, and prints its port. One thread stands for the client agent, and another for the server.
/// Neither parses anything: each message arrives in one piece.
pub(crate) fn forward() -> Result<()> {
    let (mut to_server, at_server) = tls_pair()?;
    std::thread::spawn(move || answer(at_server));

    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?.port());
    let (mut application, _) = listener.accept()?;
    application.set_nodelay(true)?;

    let mut bytes = [0; 4096];
    while let length @ 1.. = application.read(&mut bytes)? {
        to_server.write_all(&bytes[..length])?;
        let length = to_server.read(&mut bytes)?;
        application.write_all(&bytes[..length])?;
    }
    Ok(())
}

fn answer(mut stream: impl Read + Write) -> Result<()> {
    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {BODY_BYTES}\r\n\r\n{}", "x".repeat(BODY_BYTES));
    let mut request = [0; 4096];
    while stream.read(&mut request)? > 0 {
        stream.write_all(response.as_bytes())?;
    }
    Ok(())
}

/// Both ends of a connection on loopback.
fn tls_pair() -> Result<(StreamOwned<ClientConnection, TcpStream>, StreamOwned<ServerConnection, TcpStream>)> {
    let identity = rcgen::generate_simple_self_signed([SERVER_NAME.to_owned()])?;
    let certificate = identity.cert.der().clone();
    let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone())?;

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let client = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let client = client.with_root_certificates(roots).with_no_client_auth();
    let client = ClientConnection::new(Arc::new(client), SERVER_NAME.try_into()?)?;
    let server = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let server = server.with_no_client_auth().with_single_cert(vec![certificate], key)?;
    let server = ServerConnection::new(Arc::new(server))?;

    let listener = TcpListener::bind("127.0.0.1:0")?;
    let dialed = TcpStream::connect(listener.local_addr()?)?;
    let (accepted, _) = listener.accept()?;
    dialed.set_nodelay(true)?;
    accepted.set_nodelay(true)?;

    Ok((StreamOwned::new(client, dialed), StreamOwned::new(server, accepted)))
}
