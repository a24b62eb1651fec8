//! The applications on both ends of the mesh: an HTTP server, a client, and steady load.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use crate::harness::{WAIT_TIMEOUT, wait_until};

/// The pause between the requests of a load, which leaves the processor to other tests.
const PACE: Duration = Duration::from_millis(5);

/// A server in the test's own namespace. It answers with its name, and repeats the head of the request.
pub(super) struct App {
    pub address: SocketAddr,
}

impl App {
    pub(super) fn start(name: &str) -> App {
        App::on_port(name, 0)
    }

    pub(super) fn on_port(name: &str, port: u16) -> App {
        let name = name.to_owned();
        App::answering(listen(port), move |head| (200, format!("{name} {head}").into_bytes()))
    }

    /// Serves one file on all paths.
    pub(super) fn serving(content: Vec<u8>) -> App {
        App::answering(listen(0), move |_| (200, content.clone()))
    }

    /// `answer` turns the head of a request into a status and a body.
    pub(super) fn answering(
        listener: TcpListener,
        answer: impl Fn(&str) -> (u16, Vec<u8>) + Clone + Send + 'static,
    ) -> App {
        let address = listener.local_addr().expect("it is bound");
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let answer = answer.clone();
                thread::spawn(move || serve(BufReader::new(stream), answer));
            }
        });
        App { address }
    }
}

pub(super) fn listen(port: u16) -> TcpListener {
    TcpListener::bind(("10.8.0.254", port)).expect("the test has this address")
}

/// Serves one file over TLS.
pub(super) fn serve_with_tls(listener: TcpListener, own: &rcgen::CertifiedKey<rcgen::KeyPair>, content: Vec<u8>) {
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config
        .expect("the provider has both versions")
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key);
    let config = Arc::new(config.expect("the key fits"));
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (tls, content) =
                (rustls::ServerConnection::new(Arc::clone(&config)).expect("it is valid"), content.clone());
            thread::spawn(move || {
                serve(BufReader::new(rustls::StreamOwned::new(tls, stream)), |_| (200, content.clone()))
            });
        }
    });
}

fn serve(mut stream: BufReader<impl Read + Write>, answer: impl Fn(&str) -> (u16, Vec<u8>)) -> io::Result<()> {
    loop {
        let (status, body) = answer(&read_head(&mut stream)?);
        let head = format!("HTTP/1.1 {status} Answer\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.get_mut().write_all(&[head.as_bytes(), &body].concat())?;
    }
}

fn read_head(stream: &mut BufReader<impl Read>) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

/// One connection. It is never opened again.
pub(super) struct Client(Option<BufReader<TcpStream>>);

impl Client {
    pub(super) fn connect(address: SocketAddr) -> Client {
        let stream =
            TcpStream::connect(address).ok().filter(|stream| stream.set_read_timeout(Some(WAIT_TIMEOUT)).is_ok());
        Client(stream.map(BufReader::new))
    }

    /// Sends a method and a path, and headers on further lines. Returns the status and the body, or `closed`.
    pub(super) fn ask(&mut self, request: &str) -> String {
        self.exchange(request).unwrap_or_else(|| "closed".to_owned())
    }

    fn exchange(&mut self, request: &str) -> Option<String> {
        let (stream, mut lines) = (self.0.as_mut()?, request.lines());
        let host = if request.contains("\nhost: ") { "" } else { "host: api.ingress.consul\r\n" };
        let first = format!("{} HTTP/1.1\r\n{host}", lines.next()?);
        stream.get_mut().write_all((lines.fold(first, |head, line| head + line + "\r\n") + "\r\n").as_bytes()).ok()?;
        let head = read_head(stream).ok()?;
        let mut body = vec![0; head.lines().find_map(|line| line.strip_prefix("content-length: "))?.parse().ok()?];
        stream.read_exact(&mut body).ok()?;
        Some(format!("{} {}", head.split(' ').nth(1)?, String::from_utf8_lossy(&body)))
    }
}

/// Sends a request over TLS, if the server has this certificate for the host. Returns the whole response.
pub(super) fn ask_with_tls(address: SocketAddr, host: &str, certificate: &rcgen::Certificate) -> Option<String> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.der().clone()).ok()?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().ok()?;
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let tls = rustls::ClientConnection::new(config.into(), host.to_owned().try_into().ok()?).ok()?;
    let (mut stream, mut response) =
        (rustls::StreamOwned::new(tls, Client::connect(address).0?.into_inner()), String::new());
    stream.write_all(format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok().map(|_| response)
}

/// Asserts how the answer on a new connection starts, and returns it.
#[track_caller]
pub(super) fn expect(address: SocketAddr, request: &str, start: &str) -> String {
    let answer = Client::connect(address).ask(request);
    assert!(answer.starts_with(start), "{request}: expected {start:?}, got {answer:?}");
    answer
}

/// Waits for an answer that starts like this.
#[track_caller]
pub(super) fn wait_for(address: SocketAddr, request: &str, start: &str) {
    wait_until(&format!("{address} answers {request:?} with {start:?}"), || {
        Client::connect(address).ask(request).starts_with(start)
    });
}

/// Requests in a loop, on one lasting connection and on new ones in turn, until this is dropped.
pub(super) struct Load(Receiver<String>);

impl Load {
    /// Starts when the address answers.
    #[track_caller]
    pub(super) fn start(address: SocketAddr) -> Load {
        wait_for(address, "GET /", "200");
        let (answers, received) = channel();
        let mut lasting = Client::connect(address);
        thread::spawn(move || {
            while answers.send(lasting.ask("GET /")).and(answers.send(Client::connect(address).ask("GET /"))).is_ok() {
                thread::sleep(PACE);
            }
        });
        Load(received)
    }

    /// Waits for a series of new answers that start with `to`. All answers since the last call must start with that or `from`.
    #[track_caller]
    pub(super) fn changes(&self, from: &str, to: &str) {
        let check = |answer: String| {
            assert!(answer.starts_with(from) || answer.starts_with(to), "between {from:?} and {to:?}: {answer:?}");
            answer.starts_with(to)
        };
        self.0.try_iter().for_each(|answer| _ = check(answer));
        let mut series = 0;
        wait_until(&format!("all answers start with {to:?}"), || {
            series = self.0.try_iter().fold(series, |series, answer| if check(answer) { series + 1 } else { 0 });
            series >= 20
        });
    }

    #[track_caller]
    pub(super) fn lost_nothing(&self) {
        self.changes("200", "200");
    }
}
