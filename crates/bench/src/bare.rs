//! Baselines for the benchmarks: a hyper server and an epoll loop that return fixed bytes, and a UDP server that decodes
//! and echoes.

use std::convert::Infallible;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::sync::mpsc;

use anyhow::Result;
use bytes::Bytes;
use domain::base::{Message, MessageBuilder};
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};

/// Serves the bytes of a file to every request; prints its port.
pub(crate) async fn http(body_file: &str) -> Result<()> {
    let body = Bytes::from(std::fs::read(body_file)?);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?.port());
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let body = body.clone();
        tokio::spawn(async move {
            let service = service_fn(move |_| {
                let response = http::Response::new(Full::new(body.clone()));
                async move { Ok::<_, Infallible>(response) }
            });
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

/// Decodes each query and sends its question back; prints its port.
pub(crate) fn udp() -> Result<()> {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0")?;
    println!("{}", socket.local_addr()?.port());
    let mut packet = [0; 4096];
    loop {
        let (length, from) = socket.recv_from(&mut packet)?;
        let Ok(query) = Message::from_octets(&packet[..length]) else { continue };
        let builder = MessageBuilder::new_vec();
        let Ok(answer) = builder.start_answer(&query, domain::base::iana::Rcode::NOERROR) else { continue };
        socket.send_to(answer.into_message().as_slice(), from)?;
    }
}

/// Sends the bytes of a file whenever something arrives, from one epoll loop per core; prints its port.
pub(crate) fn epoll(response_file: &str) -> Result<()> {
    let response = std::fs::read(response_file)?;
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?.port());
    let mut loops = Vec::new();
    for _ in 0..std::thread::available_parallelism()?.get() {
        let (poll, (sender, accepted), response) = (Poll::new()?, mpsc::channel(), response.clone());
        loops.push((poll.registry().try_clone()?, sender));
        std::thread::spawn(move || respond(poll, &accepted, &response));
    }
    for (number, stream) in listener.incoming().enumerate() {
        let stream = stream?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let ((registry, sender), descriptor) = (&loops[number % loops.len()], stream.as_raw_fd());
        sender.send(stream)?;
        registry.register(&mut SourceFd(&descriptor), Token(number / loops.len()), Interest::READABLE)?;
    }
    Ok(())
}

fn respond(mut poll: Poll, accepted: &mpsc::Receiver<std::net::TcpStream>, response: &[u8]) {
    let (mut events, mut streams, mut request) = (Events::with_capacity(1024), Vec::new(), [0; 4096]);
    while poll.poll(&mut events, None).is_ok() {
        streams.extend(accepted.try_iter());
        for event in &events {
            let stream = &mut streams[event.token().0];
            if let Ok(1..) = stream.read(&mut request) {
                // This fails only if the client is gone.
                let _ = stream.write_all(response);
            }
        }
    }
}
