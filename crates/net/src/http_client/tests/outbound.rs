//! Proxies, HTTP/2 and unusual responses.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{client, outcome, server, tls_server};
use crate::http_client::{Client, Proxies, Request};
use crate::tls::Settings;

fn through(port: u16) -> Client {
    let variable = |name: &str| match name {
        "HTTP_PROXY" | "HTTPS_PROXY" => Some(format!("http://me:secret@127.0.0.1:{port}")),
        _ => None,
    };
    let tls = Settings { skip_verify: true, ..Settings::default() }.when_needed();
    Client { tls: Some(tls), proxies: Proxies::from_variables(variable), ..client() }
}

/// A proxy that connects each client to `port`, whatever it asks for, or answers with `answer`. Returns its port, and
/// the last request that it got.
async fn proxy(answer: &'static str, port: u16) -> (u16, Arc<parking_lot::Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own_port = listener.local_addr().unwrap().port();
    let asked = Arc::new(parking_lot::Mutex::new(String::new()));
    let seen = Arc::clone(&asked);
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = vec![0; 4096];
            let count = stream.read(&mut head).await.unwrap();
            *seen.lock() = String::from_utf8_lossy(&head[..count]).into_owned();
            stream.write_all(answer.as_bytes()).await.unwrap();
            if answer.contains(" 200 ") {
                let mut far = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut stream, &mut far).await });
            }
        }
    });
    (own_port, asked)
}

#[tokio::test]
async fn plain_requests_are_handed_to_the_proxy_in_full() {
    let port = server("HTTP/1.1 200 OK\r\n\r\n{echo}").await;
    let request = Request::parse("GET", "http://backend.invalid:81/a?b=c").unwrap();
    let got = outcome(&through(port), request).await;
    assert!(got.starts_with("200 OK|GET http://backend.invalid:81/a?b=c HTTP/1.1\r\n"), "{got}");
    for line in ["Host: backend.invalid:81", "Proxy-Authorization: Basic bWU6c2VjcmV0"] {
        assert!(got.contains(&format!("\r\n{line}\r\n")), "{line} is missing in {got}");
    }
    // This machine is asked directly.
    let near = server("HTTP/1.1 200 OK\r\n\r\nnear").await;
    let request = Request::parse("GET", &format!("http://127.0.0.1:{near}/")).unwrap();
    assert_eq!(outcome(&through(port), request).await, "200 OK|near");
}

#[tokio::test]
async fn encrypted_requests_go_through_a_tunnel() {
    let (backend, _) = tls_server(&["backend.invalid"], false).await;
    let (port, asked) = proxy("HTTP/1.1 200 Connection established\r\n\r\n", backend).await;
    let request = || Request::parse("GET", "https://backend.invalid/a").unwrap();
    assert_eq!(outcome(&through(port), request()).await, "200 OK|hi");
    let asked = asked.lock().clone();
    assert!(asked.starts_with("CONNECT backend.invalid:443 HTTP/1.1\r\n"), "{asked}");
    assert!(asked.contains("\r\nProxy-Authorization: Basic bWU6c2VjcmV0\r\n"), "{asked}");
    let (port, _) = proxy("HTTP/1.1 403 Not For You\r\nContent-Length: 0\r\n\r\n", backend).await;
    assert_eq!(outcome(&through(port), request()).await, "Get \"https://backend.invalid/a\": Not For You");
    assert_eq!(
        outcome(&through(1), request()).await,
        "Get \"https://backend.invalid/a\": proxyconnect tcp: dial tcp 127.0.0.1:1: connect: connection refused"
    );
}

#[tokio::test]
async fn proxies_may_speak_socks() {
    let backend = server("HTTP/1.1 200 OK\r\n\r\n{echo}").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    // Greeting, user and password (RFC 1929), the name to connect to (RFC 1928).
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut greeting = [0; 4];
        stream.read_exact(&mut greeting).await.unwrap();
        assert!(greeting[2..].contains(&2), "{greeting:?}");
        stream.write_all(&[5, 2]).await.unwrap();
        let mut login = [0; 11];
        stream.read_exact(&mut login).await.unwrap();
        assert_eq!(login, *b"\x01\x02me\x06secret");
        stream.write_all(&[1, 0]).await.unwrap();
        let mut target = [0; 22];
        stream.read_exact(&mut target).await.unwrap();
        assert_eq!(target, *b"\x05\x01\x00\x03\x0fbackend.invalid\x00\x50");
        stream.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await.unwrap();
        let mut far = TcpStream::connect(("127.0.0.1", backend)).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut stream, &mut far).await;
    });
    let address = format!("socks5://me:secret@127.0.0.1:{port}");
    let proxies = Proxies::from_variables(|name| (name == "HTTP_PROXY").then(|| address.clone()));
    let request = Request::parse("GET", "http://backend.invalid/a").unwrap();
    let got = outcome(&Client { proxies, ..client() }, request).await;
    assert!(got.starts_with("200 OK|GET /a HTTP/1.1\r\nHost: backend.invalid\r\n"), "{got}");
}

/// Speaks HTTP/2 only, over TLS, and answers with the request's method, host and body.
async fn http2_server() -> u16 {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![made.cert.der().clone()],
            PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap(),
        )
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            let answer = service_fn(|request: http::Request<hyper::body::Incoming>| async {
                let (head, body) = request.into_parts();
                let body = body.collect().await.unwrap().to_bytes();
                let host = head.uri.authority().unwrap().host().to_owned();
                let text = format!("{} {host} {}", head.method, String::from_utf8_lossy(&body));
                Ok::<_, Infallible>(http::Response::new(Full::new(Bytes::from(text))))
            });
            let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), answer));
        }
    });
    port
}

#[tokio::test]
async fn servers_may_choose_http2() {
    let port = http2_server().await;
    let tls = Settings { skip_verify: true, ..Settings::default() }.when_needed();
    let client = Client { tls: Some(tls), ..client() };
    let mut request = Request::parse("PUT", &format!("https://localhost:{port}/?q=<\"a\">")).unwrap();
    request.header("Content-Length", "99").unwrap();
    request.body = Bytes::from_static(b"hello");
    assert_eq!(outcome(&client, request.clone()).await, "200 OK|PUT localhost hello");
    request.header("Host", "other.example").unwrap();
    assert_eq!(outcome(&client, request).await, "200 OK|PUT other.example hello");
}

#[tokio::test]
async fn answers_may_have_hundreds_of_headers() {
    let headers: String = (0..500).map(|number| format!("X-{number}: a\r\n")).collect();
    let answer = format!("HTTP/1.1 200 OK\r\n{headers}\r\nhi").leak();
    let port = server(answer).await;
    let request = Request::parse("GET", &format!("http://127.0.0.1:{port}")).unwrap();
    assert_eq!(outcome(&client(), request).await, "200 OK|hi");
}

#[tokio::test]
async fn no_redirect_leads_to_a_link_local_address() {
    let port = server("HTTP/1.1 302 F\r\nLocation: http://[fe80::1]/x\r\nContent-Length: 0\r\n\r\n").await;
    // The proxy would answer, but the address is refused before the proxy is asked.
    let proxy = server("HTTP/1.1 200 OK\r\n\r\nasked").await;
    let request = Request::parse("GET", &format!("http://127.0.0.1:{port}")).unwrap();
    assert_eq!(
        outcome(&through(proxy), request).await,
        "Get \"http://[fe80::1]/x\": a redirect may not lead to a link-local address"
    );
}
