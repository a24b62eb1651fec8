//! The target of a request line, also as people type it: `curl 'http://…/v1/agent/checks?filter=Status=="passing"'`.
//!
//! Invariants: the pipeline sees only ASCII targets without quotes, as it does with HTTP/2.

use bytes::BytesMut;

use super::error::HeadError;

/// The longest target, as with HTTP/2.
const BYTES_MAX: usize = u16::MAX as usize - 1;

/// Percent-encodes the target in the request line at the start of `request`, as far as it has arrived.
pub(super) fn escape(request: &mut BytesMut) {
    let Some(space) = request.iter().position(|byte| *byte <= b' ') else { return };
    let after = &request[space + 1..];
    let first_unusual = after.iter().find(|byte| **byte <= b' ' || needs_escape(**byte));
    if request[space] != b' ' || first_unusual.is_none_or(|byte| *byte <= b' ') {
        return;
    }
    let (target, rest) = after.split_at(after.iter().take_while(|byte| **byte > b' ').count());
    let mut escaped = BytesMut::from(&request[..=space]);
    for &byte in target {
        if needs_escape(byte) {
            escaped.extend_from_slice(percent_encoding::percent_encode_byte(byte).as_bytes());
        } else {
            escaped.extend_from_slice(&[byte]);
        }
    }
    escaped.extend_from_slice(rest);
    *request = escaped;
}

/// Compat: Go's server takes these bytes as they are, although RFC 3986 does not allow them. `#` starts no fragment.
fn needs_escape(byte: u8) -> bool {
    matches!(byte, b'"' | b'#' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}' | 0x80..)
}

/// The path and the query. A target may be a whole URL, as clients send it to proxies.
pub(super) fn split(target: &str) -> Result<(&str, Option<&str>), HeadError> {
    if target.len() > BYTES_MAX {
        return Err(HeadError::LongTarget);
    }
    let (path, query) = target.split_once('?').map_or((target, None), |(path, query)| (path, Some(query)));
    if path.starts_with('/') || target == "*" {
        return Ok((path, query));
    }
    match path.split_once("://") {
        Some((_, after)) if target.parse::<http::Uri>().is_ok_and(|url| url.scheme().is_some()) => {
            Ok((after.find('/').map_or("/", |slash| &after[slash..]), query))
        }
        _ => Err(HeadError::Malformed),
    }
}
