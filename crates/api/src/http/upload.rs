//! An incoming request body.
//!
//! Invariants: a body that arrives too slowly fails. If the response is ready before the body was read, the rest is
//! read and discarded, within limits, while the response is sent. Closing a connection with unread data resets it, and
//! a client that is still sending would see a broken pipe instead of the response.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;

use super::pace::{Pace, STALL_TIMEOUT};
use super::request::{Incoming, whole_body};

/// How long the rest of a body is read and discarded.
const DRAIN_TIME: Duration = Duration::from_secs(30);
/// How much of the rest is read and discarded.
const DRAIN_BYTES: usize = 256 << 20;

/// A request body of HTTP/1 or HTTP/2.
pub(super) trait RequestBody:
    Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + Unpin + 'static
{
}

/// Wraps a request body for the handlers.
pub(super) fn contents(body: impl RequestBody, is_held_back: bool, timeout: Duration) -> Incoming {
    if body.is_end_stream() {
        whole_body(Bytes::new())
    } else {
        Upload { body: Some(body), pace: Pace::new(STALL_TIMEOUT, timeout), is_held_back }.boxed_unsync()
    }
}

struct Upload<B: RequestBody> {
    /// `None` once it has ended.
    body: Option<B>,
    pace: Pace,
    /// The client waits for `100 Continue` before it sends the body (`Expect: 100-continue`). Reading the body sends
    /// that.
    is_held_back: bool,
}

impl<B: RequestBody> Body for Upload<B> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        this.is_held_back = false;
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        let frame = match Pin::new(body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => {
                this.pace.moved(frame.data_ref().map_or(0, Bytes::len));
                return Poll::Ready(Some(Ok(frame)));
            }
            Poll::Ready(Some(Err(error))) => Some(Err(io::Error::other(error))),
            Poll::Ready(None) => None,
            Poll::Pending => match this.pace.poll_over(cx) {
                Poll::Ready(()) => Some(Err(io::ErrorKind::TimedOut.into())),
                Poll::Pending => return Poll::Pending,
            },
        };
        this.body = None;
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}

impl<B: RequestBody> Drop for Upload<B> {
    fn drop(&mut self) {
        let Some(body) = self.body.take() else { return };
        if self.is_held_back || body.is_end_stream() {
            return;
        }
        // Outside of a runtime there is no connection any more.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(drain(body));
        }
    }
}

/// Discards the rest of a body. The connection sends the response meanwhile.
async fn drain(mut body: impl RequestBody) {
    let mut drained = 0;
    let reading = async {
        while drained < DRAIN_BYTES
            && let Some(Ok(frame)) = body.frame().await
        {
            drained += frame.data_ref().map_or(0, Bytes::len);
        }
    };
    // If something is left after that, the connection closes.
    let _ = tokio::time::timeout(DRAIN_TIME, reading).await;
}
