//! Serves an HTTP/1 connection with the HTTP library: long or chunked bodies, streams, HTTP/1.0 and malformed requests.
//!
//! Invariants: a blocking query never waits in here. It is returned to `http1.rs`, and the library's buffers are freed.

use std::io;
use std::pin::Pin;

use futures_util::FutureExt;
use http_body::Body;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::head::{Head, may_wait};
use super::head_timer::HeadTimer;
use super::http1::{Connection, Exchange};
use super::lenient::Lenient;
use super::progress::Progress;
use super::serve::stopped;
use super::upload::contents;
use super::{Wire, answer};

impl<'a> Connection<'a> {
    /// Runs until the connection ends or a blocking query arrives. `ready` is the response to the first request.
    pub(super) async fn serve_with_library(&mut self, ready: Option<Box<Wire>>) -> Option<Exchange<'a>> {
        let (api, remote, progress, mut stop) = (self.api, self.remote, Progress::default(), self.stop.clone());
        // Never contended: the library calls the service from this task, but through a shared reference.
        let (ready, blocking) = (Mutex::new(ready), Mutex::new(None));
        let streaming = &Notify::new();
        let service = service_fn(|request: http::Request<hyper::body::Incoming>| {
            let (parts, body) = request.into_parts();
            progress.set_body_length(body.size_hint().exact());
            let response = if let Some(response) = ready.lock().take() {
                Some(std::future::ready(*response).boxed())
            } else if body.is_end_stream() && may_wait(&parts.method, parts.uri.query()) {
                *blocking.lock() = Some(parts);
                None
            } else {
                Some(Head::with(&parts, |head| answer(api, head, contents(api, &parts, body), remote)))
            };
            async move {
                // An error makes the library stop without writing anything.
                let response = response.ok_or(io::ErrorKind::WouldBlock)?.await;
                if response.size_hint().exact().is_none() {
                    streaming.notify_one();
                }
                Ok::<_, io::Error>(response)
            }
        });
        let stream = Lenient::new(&mut self.stream, progress.clone()).after(std::mem::take(&mut self.unread));
        let mut connection = http1::Builder::new()
            .timer(HeadTimer::new(progress.clone(), api.settings.read_header_timeout))
            // Compat: Go writes header names in title case, and some clients compare them so.
            .title_case_headers(true)
            .header_read_timeout(api.settings.idle_timeout)
            .max_buf_size(api.settings.max_header_bytes)
            // Otherwise the library reads ahead to notice a disconnect. `Socket::closed` does that where it matters.
            .half_close(self.socket.is_some())
            .serve_connection(TokioIo::new(stream), service);
        // A stream may send nothing for a long time, so failed writes are not enough to notice a disconnect.
        let left_stream = async {
            streaming.notified().await;
            self.socket.as_ref()?.closed().map(Some).await
        };
        let mut serving = Pin::new(&mut connection);
        let ended = tokio::select! {
            // A request that has arrived is answered even if the agent stops.
            biased;
            ended = serving.as_mut() => ended,
            () = stopped(&mut stop) => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
            Some(()) = left_stream => return None,
        };
        let Some(parts) = blocking.lock().take() else {
            if let Err(error) = ended {
                tracing::debug!(%error, "a connection ended early");
            }
            return None;
        };
        let http1::Parts { io, read_buf, .. } = connection.into_parts();
        self.unread = [&read_buf, io.inner().unread()].concat();
        Some(Head::with(&parts, |head| self.begin(head, &[])))
    }
}
