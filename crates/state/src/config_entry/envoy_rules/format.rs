//! Envoy's format strings, in header values and access logs: text with operators such as `%REQ(USER-AGENT):64%`.
//!
//! The operators are those of Envoy 1.40. Not here: expressions in CEL, and the JSON of `COALESCE`.

use super::{Checked, quoted, require};

/// The operators without an argument, by their prefix.
const PLAIN: [(&str, &str); 3] = [
    (
        "",
        "ACCESS_LOG_TYPE BYTES_RECEIVED BYTES_RETRANSMITTED BYTES_SENT CONNECTION_ID CONNECTION_TERMINATION_DETAILS \
         CUSTOM_FLAGS DURATION FILTER_CHAIN_NAME GRPC_STATUS_NUMBER HOSTNAME LISTENER_NAME LOCAL_REPLY_BODY \
         PACKETS_RETRANSMITTED PROTOCOL REQUEST_DURATION REQUEST_HEADERS_BYTES REQUEST_TX_DURATION RESPONSE_CODE \
         RESPONSE_DURATION RESPONSE_FLAGS RESPONSE_FLAGS_LONG RESPONSE_HEADERS_BYTES RESPONSE_TRAILERS_BYTES \
         RESPONSE_TX_DURATION ROUNDTRIP_DURATION ROUTE_NAME ROUTE_RESOLUTION_COUNT ROUTE_RESOLUTION_TIME_US SPAN_ID \
         STREAM_ID TLS_JA3_FINGERPRINT TLS_JA4_FINGERPRINT TRACE_ID UNIQUE_ID VIRTUAL_CLUSTER_NAME",
    ),
    (
        "DOWNSTREAM_",
        "CX_RTT DECOMPRESSED_HEADER_BYTES_RECEIVED DECOMPRESSED_HEADER_BYTES_SENT DETECTED_CLOSE_TYPE \
         DIRECT_LOCAL_ADDRESS DIRECT_LOCAL_ADDRESS_ENDPOINT_ID DIRECT_LOCAL_PORT DIRECT_REMOTE_ADDRESS \
         DIRECT_REMOTE_PORT HANDSHAKE_DURATION HEADER_BYTES_RECEIVED HEADER_BYTES_SENT LOCAL_ADDRESS \
         LOCAL_ADDRESS_ENDPOINT_ID LOCAL_CLOSE_REASON LOCAL_DNS_SAN LOCAL_EMAIL_SAN LOCAL_IP_SAN LOCAL_OTHERNAME_SAN \
         LOCAL_PORT LOCAL_SUBJECT LOCAL_URI_SAN PEER_CERT PEER_CHAIN_FINGERPRINTS_1 PEER_CHAIN_FINGERPRINTS_256 \
         PEER_CHAIN_SERIALS PEER_DNS_SAN PEER_EMAIL_SAN PEER_FINGERPRINT_1 PEER_FINGERPRINT_256 PEER_IP_SAN \
         PEER_ISSUER PEER_ISSUER_FINGERPRINT_256 PEER_ISSUER_SERIAL PEER_OTHERNAME_SAN PEER_SERIAL PEER_SUBJECT \
         PEER_URI_SAN REMOTE_ADDRESS REMOTE_PORT TLS_CIPHER TLS_GROUP TLS_SESSION_ID TLS_VERSION \
         TRANSPORT_FAILURE_REASON WIRE_BYTES_RECEIVED WIRE_BYTES_SENT",
    ),
    (
        "UPSTREAM_",
        "CLUSTER CLUSTER_RAW CONNECTION_ID CONNECTION_IDS_ATTEMPTED CONNECTION_POOL_READY_DURATION \
         DECOMPRESSED_HEADER_BYTES_RECEIVED DECOMPRESSED_HEADER_BYTES_SENT DETECTED_CLOSE_TYPE HEADER_BYTES_RECEIVED \
         HEADER_BYTES_SENT HOST HOSTS_ATTEMPTED HOSTS_ATTEMPTED_WITHOUT_PORT HOST_NAME HOST_NAMES_ATTEMPTED \
         HOST_NAMES_ATTEMPTED_WITHOUT_PORT HOST_NAME_WITHOUT_PORT LOCAL_ADDRESS LOCAL_CLOSE_REASON LOCAL_DNS_SAN \
         LOCAL_IP_SAN LOCAL_PORT LOCAL_URI_SAN PEER_CERT PEER_DNS_SAN PEER_IP_SAN PEER_ISSUER PEER_SUBJECT \
         PEER_URI_SAN PROTOCOL REMOTE_ADDRESS REMOTE_ADDRESS_ENDPOINT_ID REMOTE_PORT REQUEST_ATTEMPT_COUNT \
         SERVER_NAME TLS_CIPHER TLS_GROUP TLS_SESSION_ID TLS_VERSION TRANSPORT_FAILURE_REASON WIRE_BYTES_RECEIVED \
         WIRE_BYTES_SENT",
    ),
];
/// These may have any argument.
const WITH_OPTION: &str = "DOWNSTREAM_DIRECT_LOCAL_ADDRESS_WITHOUT_PORT \
    DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT DOWNSTREAM_PEER_CERT_V_END \
    DOWNSTREAM_PEER_CERT_V_START DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT EMIT_TIME EMIT_TIME_LOCAL \
    RESPONSE_CODE_DETAILS START_TIME START_TIME_LOCAL UPSTREAM_LOCAL_ADDRESS_WITHOUT_PORT UPSTREAM_PEER_CERT_V_END \
    UPSTREAM_PEER_CERT_V_START UPSTREAM_REMOTE_ADDRESS_WITHOUT_PORT";

pub(super) fn check(text: &str) -> Checked {
    let mut rest = text;
    while let Some((_, after)) = rest.split_once('%') {
        let operator = Operator::read(after).filter(|(operator, _)| operator.is_valid()).map(|(_, rest)| rest);
        let next = after.strip_prefix('%').or(operator);
        require(next.is_some(), || {
            format!("Envoy has no operator like {}; write %% for a per cent sign", quoted(&format!("%{after:.100}")))
        })?;
        rest = next.unwrap_or_default();
    }
    Ok(())
}

struct Operator<'t> {
    name: &'t str,
    argument: &'t str,
    has_length: bool,
}

impl<'t> Operator<'t> {
    /// Reads what follows a `%`. Also returns the text after the operator.
    fn read(text: &'t str) -> Option<(Self, &'t str)> {
        let (name, after) = text.split_at(text.find(|c| !matches!(c, 'A'..='Z' | '0'..='9' | '_'))?);
        let (argument, (has_length, rest)) = match after.strip_prefix('(') {
            Some(inner) => inner.match_indices(')').find_map(|(at, _)| Some((&inner[..at], end(&inner[at + 1..])?)))?,
            None => ("", end(after)?),
        };
        Some((Operator { name, argument, has_length }, rest))
    }

    fn is_valid(&self) -> bool {
        let Operator { name, argument, has_length } = *self;
        let (has_argument, parts) = (!argument.is_empty(), argument.splitn(5, ':').collect::<Vec<_>>());
        match name {
            "CEL" | "TYPED_CEL" | "COALESCE" => has_argument,
            _ if argument.contains(['\0', '\r', '\n']) => false,
            "REQ" | "RESP" | "TRAILER" | "REQUEST_HEADER" | "RESPONSE_HEADER" | "RESPONSE_TRAILER" => {
                has_argument && argument.matches('?').count() <= 1 && argument.split('?').all(is_header)
            }
            "DYNAMIC_METADATA" | "ENVIRONMENT" | "QUERY_PARAM" => has_argument,
            "FILTER_STATE" | "UPSTREAM_FILTER_STATE" => {
                !parts[0].is_empty() && matches!(parts[1..], [] | ["PLAIN" | "TYPED"] | ["FIELD", _])
            }
            "METADATA" => {
                is_in("DYNAMIC CLUSTER ROUTE UPSTREAM_HOST LISTENER LISTENER_FILTER_CHAIN VIRTUAL_HOST", parts[0])
            }
            "PATH" => matches!(parts[..], [""] | ["WQ" | "NQ"] | ["" | "WQ" | "NQ", "ORIG" | "PATH" | "ORIG_OR_PATH"]),
            "QUERY_PARAMS" => matches!(argument, "" | "ORIG" | "DECODED"),
            _ if has_length => false,
            "CLUSTER_METADATA" | "UPSTREAM_METADATA" | "PER_REQUEST_STATE" => has_argument,
            "COMMON_DURATION" => {
                matches!(parts[..], [_, _] | [_, _, "ms" | "us" | "ns"])
            }
            "GRPC_STATUS" => matches!(argument, "" | "CAMEL_STRING" | "SNAKE_STRING" | "NUMBER"),
            "REQUESTED_SERVER_NAME" => {
                let is_source = parts[0].is_empty() || is_in("SNI_ONLY SNI_FIRST HOST_FIRST", parts[0]);
                is_source && matches!(parts[1..], [] | ["ORIG" | "HOST" | "ORIG_OR_HOST"])
            }
            // In the format of a time, `%n` is a line break.
            _ if is_in(WITH_OPTION, name) => !argument.contains("%n"),
            _ => {
                let is_plain =
                    |(prefix, names): &(&str, &str)| name.strip_prefix(prefix).is_some_and(|own| is_in(names, own));
                !has_argument && PLAIN.iter().any(is_plain)
            }
        }
    }
}

/// Reads the end of an operator: whether it has a length, and the text after its `%`.
fn end(text: &str) -> Option<(bool, &str)> {
    let Some(length) = text.strip_prefix(':') else { return Some((false, text.strip_prefix('%')?)) };
    let (digits, after) = length.split_at(length.find(|c: char| !c.is_ascii_digit())?);
    digits.parse::<u64>().ok().and(after.strip_prefix('%')).map(|rest| (true, rest))
}

fn is_header(name: &str) -> bool {
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    name != ":" && name.strip_prefix(':').unwrap_or(name).bytes().all(is_token)
}

fn is_in(names: &str, name: &str) -> bool {
    names.split(' ').any(|known| known == name)
}
