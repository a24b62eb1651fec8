//! Settings of one upstream that take precedence over config entries.

use serde::Deserialize;
use wire::duration::GoDuration;

use crate::catalog::MeshGateway;

/// The overrides of a chain. An empty value overrides nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Overrides {
    #[serde(rename = "OverrideMeshGateway")]
    pub mesh_gateway: MeshGateway,
    #[serde(rename = "OverrideProtocol")]
    pub protocol: String,
    #[serde(rename = "OverrideConnectTimeout", with = "wire::weak::span")]
    pub connect_timeout: GoDuration,
}

impl Overrides {
    /// Eight hexadecimal digits that identify these overrides; empty if there are none.
    ///
    /// Compat: the digits appear in Envoy's cluster names and statistics, so they are the same as Consul's.
    pub(super) fn hash(&self) -> String {
        if *self == Overrides::default() {
            return String::new();
        }
        let gateway = struct_hash("MeshGatewayConfig", &[("Mode", fnv1(self.mesh_gateway.mode.as_bytes()))]);
        let fields = [
            ("OverrideMeshGateway", gateway),
            ("OverrideProtocol", fnv1(self.protocol.as_bytes())),
            ("OverrideConnectTimeout", fnv1(&self.connect_timeout.0.to_le_bytes())),
        ];
        let mut digits = format!("{:x}", struct_hash("", &fields));
        digits.truncate(8);
        digits
    }
}

fn struct_hash(name: &str, fields: &[(&str, u64)]) -> u64 {
    fields.iter().fold(fnv1(name.as_bytes()), |hash, (field, value)| {
        hash ^ fnv1([fnv1(field.as_bytes()).to_le_bytes(), value.to_le_bytes()].as_flattened())
    })
}

fn fnv1(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| hash.wrapping_mul(0x0100_0000_01b3) ^ u64::from(*byte))
}
