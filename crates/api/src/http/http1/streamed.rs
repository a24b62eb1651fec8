//! Writes a response whose length is not known: logs, metrics and the events of a watch.
//!
//! Invariants: each piece is sent at once; a stream that fails does not end like a complete one.

use std::future::poll_fn;
use std::io;

use bytes::Buf;
use http_body_util::BodyExt;
use tokio::io::AsyncWriteExt;

use super::response::Encoded;
use super::{Connection, Service, Step, write};

impl<'a, S: Service> Connection<'a, S> {
    pub(super) async fn write_stream(&mut self, encoded: &mut Encoded) -> Step<'a> {
        self.idle_timer = None;
        match self.write_pieces(encoded).await {
            Ok(()) => self.step_after(encoded.after),
            Err(_) => Step::Abort,
        }
    }

    async fn write_pieces(&mut self, encoded: &mut Encoded) -> io::Result<()> {
        write(&mut self.stream, &std::mem::take(&mut encoded.first), &[]).await?;
        loop {
            let frame = tokio::select! {
                biased;
                frame = encoded.rest.frame() => frame,
                // A stream may send nothing for a long time, so failed writes are not enough to notice a disconnect.
                () = poll_fn(|cx| self.poll_end_of_input(cx)) => return Err(io::ErrorKind::BrokenPipe.into()),
            };
            let Some(frame) = frame else { break };
            let piece = frame?.into_data().unwrap_or_default();
            // An empty chunk would end the response.
            if encoded.is_chunked && !piece.is_empty() {
                let size = format!("{:x}\r\n", piece.len());
                self.stream.write_all_buf(&mut size.as_bytes().chain(piece).chain(&b"\r\n"[..])).await?;
                self.stream.flush().await?;
            } else {
                write(&mut self.stream, &piece, &[]).await?;
            }
        }
        write(&mut self.stream, if encoded.is_chunked { b"0\r\n\r\n" } else { b"" }, &[]).await
    }
}
