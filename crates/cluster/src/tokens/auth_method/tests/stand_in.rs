//! An HTTP server with prepared responses, with or without TLS.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::Arc;

/// Serves until it is dropped.
pub(super) struct StandIn {
    pub url: String,
    /// The authority of its certificate, in PEM; empty without TLS.
    pub authority: String,
    shared: Arc<Shared>,
    serving: JoinHandle<()>,
}

#[derive(Default)]
struct Shared {
    answers: Mutex<BTreeMap<String, (u16, String)>>,
    /// The received requests.
    asked: Mutex<Vec<String>>,
}

impl StandIn {
    pub(super) async fn plain() -> StandIn {
        StandIn::start(None, String::new()).await
    }

    pub(super) async fn encrypted() -> StandIn {
        let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(signing_key.serialize_der());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![cert.der().clone()], key.into())
            .unwrap();
        StandIn::start(Some(TlsAcceptor::from(Arc::new(config))), cert.pem()).await
    }

    async fn start(tls: Option<TlsAcceptor>, authority: String) -> StandIn {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let shared = Arc::new(Shared::default());
        let serving = tokio::spawn({
            let shared = Arc::clone(&shared);
            async move {
                while let Ok((socket, _)) = listener.accept().await {
                    let (shared, tls) = (Arc::clone(&shared), tls.clone());
                    tokio::spawn(async move {
                        match tls {
                            None => shared.serve(socket).await,
                            // A client that does not trust the certificate closes the connection.
                            Some(tls) => match tls.accept(socket).await {
                                Ok(stream) => shared.serve(stream).await,
                                Err(_) => None,
                            },
                        }
                    });
                }
            }
        });
        StandIn { url, authority, shared, serving }
    }

    pub(super) fn answer(&self, path: &str, status: u16, body: impl Into<String>) {
        self.shared.answers.lock().insert(path.to_owned(), (status, body.into()));
    }

    pub(super) fn answer_json(&self, path: &str, body: &Value) {
        self.answer(path, 200, body.to_string());
    }

    /// The requests received since the last call.
    pub(super) fn asked(&self) -> Vec<String> {
        std::mem::take(&mut self.shared.asked.lock())
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl Shared {
    /// One request, one answer.
    async fn serve(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
        let mut request = Vec::new();
        while !is_whole(&request) {
            if stream.read_buf(&mut request).await.ok()? == 0 {
                return None;
            }
        }
        let request = String::from_utf8(request).ok()?;
        let path = request.split(' ').nth(1)?.to_owned();
        self.asked.lock().push(request);
        let (status, body) = self.answers.lock().get(&path).cloned().unwrap_or((404, "nothing here".to_owned()));
        let location = if status == 302 { format!("Location: {body}\r\n") } else { String::new() };
        let length = body.len();
        let head = format!(
            "HTTP/1.1 {status} Said\r\n{location}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
        );
        stream.write_all(format!("{head}{body}").as_bytes()).await.ok()?;
        stream.shutdown().await.ok()
    }
}

fn is_whole(request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request);
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    body.len() >= length.unwrap_or(0)
}
