//! The `ContentHash` of a service, on which blocking queries wait.
//!
//! Compat: Consul hashes the structure of a Go value with FNV-1. A service without nested settings (proxy, tagged
//! addresses, locality, named ports) gets the same hash here as in Consul 2.1. For others it is only stable.

use serde_json::{Value, json};

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// Hashes a service as the API shows it.
pub(super) fn of_service(shown: &Value) -> String {
    // Consul includes the fields that JSON omits when they are empty.
    let mut service = json!({
        "Kind": "", "SocketPath": "", "PeerName": "", "ContentHash": "", "CreateIndex": 0, "ModifyIndex": 0,
        "Port": 0, "Address": "", "Tags": [], "Meta": {}, "TaggedAddresses": {}, "Proxy": null, "Connect": null,
        "Ports": [], "AI": null,
    });
    for (name, value) in shown.as_object().into_iter().flatten() {
        if !value.is_null() && !matches!(name.as_str(), "Datacenter" | "Weights") {
            service[name] = value.clone();
        }
    }
    // A struct is hashed like a map, together with the name of its type.
    let weights = pair(fnv(b"Weights"), fnv(b"AgentWeights") ^ hash(&shown["Weights"]));
    format!("{:x}", fnv(b"AgentService") ^ hash(&service) ^ weights)
}

fn hash(value: &Value) -> u64 {
    match value {
        Value::Null => fnv(&[0; 8]),
        Value::Bool(flag) => fnv(&[u8::from(*flag)]),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => fnv(&integer.to_le_bytes()),
            None => fnv(number.to_string().as_bytes()),
        },
        Value::String(text) => fnv(text.as_bytes()),
        Value::Array(items) => items.iter().map(hash).fold(0, pair),
        Value::Object(fields) => {
            fields.iter().fold(0, |all, (name, value)| all ^ pair(fnv(name.as_bytes()), hash(value)))
        }
    }
}

fn pair(first: u64, second: u64) -> u64 {
    fnv([first.to_le_bytes(), second.to_le_bytes()].as_flattened())
}

fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(FNV_OFFSET, |hash, byte| hash.wrapping_mul(FNV_PRIME) ^ u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn a_plain_service_has_the_hash_that_the_go_client_expects() {
        let service = json!({"ID": "foo", "Service": "foo", "Tags": ["bar", "baz"], "Port": 8000, "Datacenter": "dc1",
            "Weights": {"Passing": 1, "Warning": 1}, "EnableTagOverride": false});
        assert_eq!(super::of_service(&service), "1d5d568c14309fa8");
    }
}
