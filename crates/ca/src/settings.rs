//! The settings of the CA providers: `Config` of `/v1/connect/ca/configuration`, or `connect.ca_config`.
//!
//! Values are weakly typed and unknown keys are ignored, as in Consul.

use std::collections::BTreeMap;
use std::fmt;

use acl::Secret;
use aws_lc_rs::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use wire::duration::GoDuration;

use crate::{Error, KeyKind, colon_hex};

/// The name of the built-in provider.
pub const BUILT_IN: &str = "consul";
/// The name of the Vault provider.
pub const VAULT: &str = "vault";
/// A provider of Consul that is not supported yet.
pub const AWS: &str = "aws-pca";

const HOUR: i64 = 3600;
const YEAR: i64 = 365 * 24 * HOUR;

/// Settings as the operator wrote them. They may contain keys and tokens, so `Debug` shows only their names.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Written(pub Map<String, Value>);

impl fmt::Debug for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Written {
    fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let set = self.0.clone().into_iter().filter(|(_, value)| !value.is_null());
        let decoded = wire::weak::decode(&Value::Object(set.collect()));
        decoded.map(|(value, _)| value).map_err(|error| Error(format!("error decoding config: {error}")))
    }
}

/// Validated settings.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    pub common: Common,
    pub provider: Provider,
}

/// The settings that only one provider has.
#[derive(Debug, Clone, PartialEq)]
pub enum Provider {
    BuiltIn(BuiltIn),
    Vault(Box<Vault>),
}

impl Settings {
    /// `is_primary` says whether the settings are for the primary datacenter, which has the root.
    pub fn parse(provider: &str, written: &Written, is_primary: bool) -> Result<Self, Error> {
        let provider = match provider {
            BUILT_IN => Provider::BuiltIn(written.decode::<BuiltIn>()?.checked()?),
            VAULT => Provider::Vault(Box::new(written.decode::<Vault>()?.checked(is_primary)?)),
            AWS => return Err(Error(format!("the CA provider {AWS:?} is not supported yet"))),
            other => return Err(Error(format!("unknown CA provider {}", go::quote(other)))),
        };
        Ok(Settings { common: written.decode::<Common>()?.checked()?, provider })
    }
}

/// The settings of all providers.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, rename = "CommonCAProviderConfig!", rename_all = "PascalCase")]
pub struct Common {
    #[serde(rename = "LeafCertTTL", with = "wire::weak::span")]
    pub leaf_ttl: GoDuration,
    #[serde(rename = "IntermediateCertTTL", with = "wire::weak::span")]
    pub intermediate_ttl: GoDuration,
    #[serde(rename = "RootCertTTL", with = "wire::weak::span")]
    pub root_ttl: GoDuration,
    /// Zero or less means no limit.
    #[serde(rename = "CSRMaxPerSecond")]
    pub csr_max_per_second: f64,
    /// Applies only without a limit per second. Zero or less means no limit.
    #[serde(rename = "CSRMaxConcurrent")]
    pub csr_max_concurrent: i64,
    private_key_type: String,
    private_key_bits: i64,
    /// Allows lifetimes of seconds, for tests.
    skip_validate: bool,
}

impl Default for Common {
    fn default() -> Self {
        Common {
            leaf_ttl: GoDuration::from_secs(72 * HOUR),
            intermediate_ttl: GoDuration::from_secs(YEAR),
            root_ttl: GoDuration::from_secs(10 * YEAR),
            csr_max_per_second: 50.0,
            csr_max_concurrent: 0,
            private_key_type: "ec".to_owned(),
            private_key_bits: 256,
            skip_validate: false,
        }
    }
}

impl Common {
    /// The kind of the keys that the provider generates.
    pub fn key_kind(&self) -> Result<KeyKind, Error> {
        match (self.private_key_type.as_str(), u32::try_from(self.private_key_bits)) {
            ("ec", Ok(bits @ (224 | 256 | 384 | 521))) => Ok(KeyKind::Ec(bits)),
            ("ec", _) => Err(Error::new("EC key length must be one of (224, 256, 384, 521) bits")),
            ("rsa", Ok(bits @ (2048 | 4096))) => Ok(KeyKind::Rsa(bits)),
            ("rsa", _) => Err(Error::new("RSA key length must be 2048 or 4096 bits")),
            _ => Err(Error::new("private key type must be either 'ec' or 'rsa'")),
        }
    }

    fn checked(self) -> Result<Self, Error> {
        let (leaf, intermediate, root) = (self.leaf_ttl, self.intermediate_ttl, self.root_ttl);
        let leaf_min = GoDuration::from_secs(if self.skip_validate { 1 } else { HOUR });
        let (leaf_max, three_leaves) = (GoDuration::from_secs(YEAR), GoDuration(leaf.0.saturating_mul(3)));
        require(leaf >= leaf_min, format_args!("leaf cert TTL must be greater or equal than {leaf_min}"))?;
        if self.skip_validate {
            return Ok(self);
        }
        require(
            root >= intermediate,
            format_args!(
                "root cert TTL is set and is not greater than intermediate cert ttl. root cert ttl: {root}, \
                 intermediate cert ttl: {intermediate}"
            ),
        )?;
        require(leaf <= leaf_max, format_args!("leaf cert TTL must be less than {leaf_max}"))?;
        require(
            intermediate >= GoDuration::from_secs(3 * HOUR),
            "Intermediate Cert TTL must be greater or equal than 3h",
        )?;
        require(
            intermediate >= three_leaves,
            format_args!("Intermediate Cert TTL must be greater or equal than 3 * LeafCertTTL (>={three_leaves})."),
        )?;
        self.key_kind()?;
        Ok(self)
    }
}

/// The settings of the built-in provider. It generates the key and the root unless they are given.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename = "ConsulCAProviderConfig!", rename_all = "PascalCase")]
pub struct BuiltIn {
    #[serde(with = "acl::secret::exposed")]
    pub private_key: Secret,
    pub root_cert: String,
    pub disable_cross_signing: bool,
    /// Compat: Consul reports this as the provider's `State`, and client libraries test that.
    #[serde(rename = "test_state")]
    pub reported_state: BTreeMap<String, String>,
}

impl BuiltIn {
    /// The ID under which the key for these settings is stored, followed by the IDs of older versions of Consul.
    /// Consul finds its key in an archive by this ID. A change of the ID is what causes a rotation.
    #[must_use]
    pub fn state_ids(&self, common: &Common, is_primary: bool) -> [String; 3] {
        let hash = |text: String| colon_hex(digest(&SHA256, text.as_bytes()).as_ref());
        let given = format!("{},{}", self.private_key.expose(), self.root_cert);
        let current = format!("{given},{},{},{is_primary}", common.private_key_type, common.private_key_bits);
        [hash(current), hash(format!("{given},{is_primary}")), given]
    }

    fn checked(self) -> Result<Self, Error> {
        let is_complete = self.root_cert.is_empty() || !self.private_key.is_empty();
        require(is_complete, "must provide a private key when providing a root cert")?;
        Ok(self)
    }
}

/// The settings of the Vault provider.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename = "VaultCAProviderConfig", rename_all = "PascalCase")]
pub struct Vault {
    pub address: String,
    #[serde(with = "acl::secret::exposed")]
    pub token: Secret,
    pub auth_method: Option<VaultAuthMethod>,
    pub namespace: String,
    #[serde(rename = "RootPKIPath")]
    pub root_path: String,
    #[serde(rename = "RootPKINamespace")]
    pub root_namespace: String,
    #[serde(rename = "IntermediatePKIPath")]
    pub intermediate_path: String,
    #[serde(rename = "IntermediatePKINamespace")]
    pub intermediate_namespace: String,
    #[serde(rename = "CAFile")]
    pub ca_file: String,
    #[serde(rename = "CAPath")]
    pub ca_path: String,
    pub cert_file: String,
    pub key_file: String,
    #[serde(rename = "TLSServerName")]
    pub tls_server_name: String,
    #[serde(rename = "TLSSkipVerify")]
    pub tls_skip_verify: bool,
}

/// How to log in to Vault.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VaultAuthMethod {
    #[serde(rename = "Type")]
    pub kind: String,
    pub mount_path: String,
    pub params: Written,
}

impl Vault {
    fn checked(self, is_primary: bool) -> Result<Self, Error> {
        let (has_token, has_method) = (!self.token.is_empty(), self.auth_method.is_some());
        require(has_token || has_method, "must provide a Vault token or configure a Vault auth method")?;
        require(
            !(has_token && has_method),
            "only one of Vault token or Vault auth method can be provided, but not both",
        )?;
        require(!is_primary || !self.root_path.is_empty(), "must provide a valid path to a root PKI backend")?;
        require(!self.intermediate_path.is_empty(), "must provide a valid path for the intermediate PKI backend")?;
        // The intermediate would replace the root as the issuer of that mount.
        let is_same = self.root_path.trim_matches('/') == self.intermediate_path.trim_matches('/')
            && self.root_namespace == self.intermediate_namespace;
        require(!(is_primary && is_same), "RootPKIPath and IntermediatePKIPath must differ")?;
        Ok(self)
    }
}

fn require(condition: bool, text: impl fmt::Display) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(Error(text.to_string())) }
}
