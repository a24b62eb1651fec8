//! What a health check looks at.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use conformance::{Value, json};

pub(crate) const OK: &str = "200 OK";

/// An HTTP server. It counts its connections.
pub(crate) struct Target {
    pub address: SocketAddr,
    pub head: Arc<std::sync::Mutex<String>>,
    calls: Arc<AtomicUsize>,
}

impl Target {
    pub(crate) fn start(host: &str, head: &str) -> Self {
        let listener = TcpListener::bind((host, 0)).expect("a free port");
        let target = Target {
            address: listener.local_addr().expect("it is bound"),
            head: Arc::new(head.to_owned().into()),
            calls: Arc::default(),
        };
        let (head, calls) = (Arc::clone(&target.head), Arc::clone(&target.calls));
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let call = calls.fetch_add(1, Ordering::Relaxed);
                let _ = stream.read(&mut [0; 1024]);
                let _ = write!(
                    stream,
                    "HTTP/1.1 {}\r\nConnection: close\r\n\r\ncall {call}",
                    head.lock().expect("no panic")
                );
            }
        });
        target
    }

    pub(crate) fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    pub(crate) fn check(&self) -> Value {
        json!({"HTTP": format!("http://{}/", self.address), "Interval": "1s"})
    }
}
