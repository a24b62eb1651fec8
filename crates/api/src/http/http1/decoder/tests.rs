//! Where requests end, and which are refused. Each case runs with packets of several sizes.

use super::{Content, Decoder, Rest};

const HEAD_BYTES_MAX: usize = 100_000;
const CHUNKED: &str = "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";

/// A line for each request, and the error that ends them.
fn decoded(input: &[u8], packet_bytes: usize) -> Vec<String> {
    let (mut decoder, mut lines) = (Decoder::default(), Vec::new());
    let mut coming: Option<(String, Vec<u8>, Rest)> = None;
    for packet in input.chunks(packet_bytes) {
        decoder.input().extend_from_slice(packet);
        loop {
            if let Some((line, body, rest)) = &mut coming {
                match decoder.body(rest) {
                    Ok(piece) => body.extend(piece),
                    Err(error) => return [lines, vec![format!("{error:?}")]].concat(),
                }
                if rest.length() != Some(0) {
                    break;
                }
                lines.push(format!("{line} [{}]", body.escape_ascii()));
            }
            let next = decoder.head(HEAD_BYTES_MAX, |head, content, is_persistent| {
                let query = head.query.map(|query| format!(" ?{query}")).unwrap_or_default();
                let line = format!("{} {}{query}{}", head.method, head.path, if is_persistent { "" } else { " last" });
                match content {
                    Content::Whole(body) => (line, body.to_vec(), Rest::Bytes(0)),
                    Content::Coming { rest, .. } => (line, Vec::new(), rest),
                }
            });
            coming = match next {
                Ok(next) => next,
                Err(error) => return [lines, vec![format!("{error:?}")]].concat(),
            };
            if coming.is_none() {
                break;
            }
        }
    }
    lines
}

#[track_caller]
fn check(input: impl AsRef<[u8]>, expected: &[&str]) {
    for packet_bytes in [1, 2, 7, 40, usize::MAX] {
        assert_eq!(decoded(input.as_ref(), packet_bytes), expected, "packets of {packet_bytes} bytes");
    }
}

#[test]
fn a_request_ends_after_its_body() {
    let next = "GET /n HTTP/1.1\n\n";
    check(format!("PUT /k?a=?b HTTP/1.1\r\ncontent-LENGTH: 3\r\n\r\nabc{next}"), &["PUT /k ?a=?b [abc]", "GET /n []"]);
    check(
        format!("PUT / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\na{next}"),
        &["PUT / [a]", "GET /n []"],
    );
    check(
        format!("{CHUNKED}1;a=b\r\n\r\r\n00A \r\n0123456789\r\n0\r\nA: b\r\n\r\n{next}"),
        &["PUT / [\\r0123456789]", "GET /n []"],
    );
    check("PUT / HTTP/1.1\r\nContent-Length: 3\r\n\r\nab", &[]);
    check(format!("{CHUNKED}1\r\na\r\n0\r\n"), &[]);
}

#[test]
fn targets_are_escaped_wherever_they_come_and_bodies_are_not() {
    let (quoted, escaped) = ("GET /<a>?b==\"c\" HTTP/1.1\r\nA: \"b\"\r\n\r\n", "GET /%3Ca%3E ?b==%22c%22 []");
    check(quoted.repeat(2), &[escaped, escaped]);
    check(format!("{CHUNKED}3\r\n \"{{\r\n0\r\n\r\n{quoted}"), &["PUT / [ \\\"{]", escaped]);
    check(format!("POST / HTTP/1.1\r\nContent-Length: 3\r\n\r\n {{}}\r\n{quoted}"), &["POST / [ {}]", escaped]);
    check(b"GET /\xff#\xc3\xbc HTTP/1.1\r\n\r\n", &["GET /%FF%23%C3%BC []"]);
}

#[test]
fn a_target_is_a_path_or_a_url() {
    for (target, expected) in [
        ("http://h:1/a/b?c=/d", "GET /a/b ?c=/d []"),
        ("http://h?a", "GET / ?a []"),
        ("/a://b", "GET /a://b []"),
        ("*", "GET * []"),
        ("a/b", "Malformed"),
        ("h:1", "Malformed"),
        ("?a", "Malformed"),
        (&"/".repeat(65_535), "LongTarget"),
    ] {
        check(format!("GET {target} HTTP/1.1\r\n\r\n"), &[expected]);
    }
}

#[test]
fn the_head_says_whether_requests_may_follow() {
    check("GET / HTTP/1.1\r\nConnection: TE, Close\r\n\r\n", &["GET / last []"]);
    check("GET / HTTP/1.0\r\n\r\n", &["GET / last []"]);
    check("GET / HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n", &["GET / []"]);
    check("PUT / HTTP/1.1\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", &["PUT / last []"]);
}

#[test]
fn doubtful_heads_are_refused() {
    for (header, error) in [
        ("Content-Length: 1\r\nContent-Length: 2", "Malformed"),
        ("Content-Length: 1, 1", "Malformed"),
        ("Content-Length: +1", "Malformed"),
        ("Content-Length:", "Malformed"),
        ("Content-Length : 1", "Malformed"),
        ("Content-Length: 9223372036854775808", "Malformed"),
        ("A: b\r\n Content-Length: 1", "Malformed"),
        ("Transfer-Encoding: identity", "Encoding"),
        ("Transfer-Encoding: gzip, chunked", "Encoding"),
        ("Transfer-Encoding: chunked, chunked", "Encoding"),
        ("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked", "Encoding"),
        ("Host: a/b", "Host"),
        ("Expect: more", "Expectation"),
        (&("A: b\r\n".repeat(100) + "A: b"), "TooLarge"),
        (&format!("A: {}", "b".repeat(HEAD_BYTES_MAX)), "TooLarge"),
    ] {
        check(format!("PUT / HTTP/1.1\r\n{header}\r\n\r\n0\r\n\r\n"), &[error]);
    }
    check("PUT / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", &["Malformed"]);
    check("\r\n".repeat(513), &["Malformed"]);
}

#[test]
fn doubtful_chunks_are_refused() {
    for body in [
        "\r\n",
        "1\na\r\n",
        "1;a\nb\r\n",
        "1\r\na\n",
        "1\r\nab\r\n",
        " 1\r\n",
        "1 1\r\n",
        "+1\r\n",
        "0x1\r\n",
        "10000000000000000\r\n",
        "0\r\n\n",
        "0\r\nGET / HTTP/1.1\r\n",
        &format!("1;{}", "a".repeat(4096)),
        &format!("1;{}\r\na\r\n", "a".repeat(1023)).repeat(16),
        &format!("0\r\n{}", "A: b\r\n".repeat(4096)),
    ] {
        check(format!("{CHUNKED}{body}"), &["Chunks"]);
    }
}
