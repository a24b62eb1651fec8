//! The messages that a client sends during a streaming call.
//!
//! Invariants: a message that is too long is refused by its prefix, before it is read.

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::{Code, PREFIX, REQUEST_MAX, Status, unframed};

/// The client's half of a streaming call.
pub struct Requests {
    body: Incoming,
    buffer: BytesMut,
}

impl Requests {
    pub(super) fn new(body: Incoming) -> Self {
        Requests { body, buffer: BytesMut::new() }
    }

    /// The next message; `None` when the client has ended the call. Nothing is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = take_message(&mut self.buffer)? {
                return Ok(Some(message));
            }
            let Some(Ok(frame)) = self.body.frame().await else { return Ok(None) };
            if let Some(data) = frame.data_ref() {
                self.buffer.extend_from_slice(data);
            }
        }
    }
}

/// Removes the first message from the buffer, if it is complete.
fn take_message(buffer: &mut BytesMut) -> Result<Option<Bytes>, Status> {
    let Some(&[_, length @ ..]) = buffer.first_chunk::<PREFIX>() else { return Ok(None) };
    let length = u32::from_be_bytes(length) as usize;
    if length > REQUEST_MAX {
        let message = format!("grpc: received message larger than max ({length} vs. {REQUEST_MAX})");
        return Err(Status::new(Code::ResourceExhausted, message));
    }
    if buffer.len() < PREFIX + length {
        return Ok(None);
    }
    let frame = buffer.split_to(PREFIX + length).freeze();
    if buffer.is_empty() {
        // An idle call keeps no buffer.
        *buffer = BytesMut::new();
    }
    unframed(frame).map(Some)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::take_message;
    use crate::grpc::{Code, framed};

    #[test]
    fn messages_may_arrive_in_pieces_of_any_size() {
        let bytes = [framed(b"abc"), framed(b""), framed(b"defgh")].concat();
        for size in 1..=bytes.len() {
            let (mut buffer, mut messages) = (BytesMut::new(), Vec::new());
            for piece in bytes.chunks(size) {
                buffer.extend_from_slice(piece);
                messages.extend(std::iter::from_fn(|| take_message(&mut buffer).unwrap()));
            }
            assert_eq!(messages, ["abc", "", "defgh"]);
        }
    }

    #[test]
    fn a_long_message_is_refused_by_its_prefix() {
        let refused = take_message(&mut BytesMut::from(&[0, 1, 0, 0, 0][..])).unwrap_err();
        assert_eq!(refused.code, Code::ResourceExhausted);
    }
}
