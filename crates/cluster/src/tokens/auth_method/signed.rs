//! Parses JSON web tokens, without verifying them.

use std::collections::BTreeSet;

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::{Map, Value};
use wire::budget::Budget;
use wire::json::Mode;

/// Padding is optional, as in Consul.
const BASE64URL: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// A parsed token. It is a secret, so it does not implement `Debug`.
pub(super) struct SignedToken {
    pub algorithm: String,
    /// The name of the key (`kid`); may be empty.
    pub key: String,
    /// The signed text.
    pub message: String,
    pub payload: Vec<u8>,
    pub signature: Vec<u8>,
}

impl SignedToken {
    /// Parses a token in compact form. Whitespace is ignored, since files end with a line break.
    pub(super) fn parse(text: &str) -> Result<SignedToken, String> {
        let text: String = text.split_whitespace().collect();
        let parts: Vec<&str> = text.split('.').collect();
        let [header, payload, signature] = parts[..] else {
            return Err("go-jose/go-jose: compact JWS format must have three parts".to_owned());
        };
        let message = format!("{header}.{payload}");
        let (header, payload, signature) = (base64url(header)?, base64url(payload)?, base64url(signature)?);
        let header = object(&header, "jose.rawHeader")?;
        if header.contains_key("crit") {
            // `crit` lists extensions that the recipient must support, and none are supported here.
            return Err("go-jose/go-jose: unsupported crit header".to_owned());
        }
        let field = |name: &str, what: &str| match header.get(name) {
            None | Some(Value::Null) => Ok(String::new()),
            Some(Value::String(text)) => Ok(text.clone()),
            Some(other) => {
                let (kind, shown) = (kind(other), go::quote(&wire::weak::shown(other)));
                let reason = format!("json: cannot unmarshal {kind} into Go value of type string: {shown}");
                Err(format!("failed to unmarshal {what}: {reason}"))
            }
        };
        let (algorithm, key) = (field("alg", "algorithm")?, field("kid", "key ID")?);
        Ok(SignedToken { algorithm, key, message, payload, signature })
    }
}

pub(super) fn base64url(text: &str) -> Result<Vec<u8>, String> {
    BASE64URL.decode(text).map_err(|error| {
        let at = match error {
            base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => at,
            // Go reports the offset of the incomplete group.
            _ => text.len() / 4 * 4,
        };
        format!("illegal base64 data at input byte {at}")
    })
}

/// Parses an object. Names are case-sensitive and must be unique, so that signer and verifier read the same claims.
/// `null` is an empty object. `go_type` is Go's name for the type, for error messages.
pub(super) fn object(json: &[u8], go_type: &str) -> Result<Map<String, Value>, String> {
    // Anybody can send a token, and its header is read before its signature is checked.
    Budget::for_tree(json).decode(|| parse_object(json, go_type)).map_err(|error| error.to_string())?
}

fn parse_object(json: &[u8], go_type: &str) -> Result<Map<String, Value>, String> {
    let document = wire::json::Value::parse(json, Mode::Unmarshal).map_err(|error| error.to_string())?;
    if let wire::json::Value::Object(members) = &document {
        let mut names = BTreeSet::new();
        if let Some((name, _)) = members.iter().find(|(name, _)| !names.insert(name)) {
            return Err(format!("json: duplicate key {}", go::quote(name)));
        }
    }
    match wire::weak::tree(&document) {
        Value::Object(members) => Ok(members),
        Value::Null => Ok(Map::new()),
        other => Err(format!("json: cannot unmarshal {} into Go value of type {go_type}", kind(&other))),
    }
}

/// Go's name for the type of a JSON value.
pub(super) fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}
