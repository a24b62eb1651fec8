//! The token that an operator carries from the accepting cluster to the dialing one: JSON in base64.

use acl::Secret;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::{RemoteLocality, admit};
use crate::Error;

/// Enough for the most roots that a cluster can have.
const BYTES_MAX: usize = 512 << 10;

/// `structs.PeeringToken`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Token {
    #[serde(rename = "CA")]
    pub roots: Vec<String>,
    #[serde(with = "wire::nil_when_empty")]
    pub manual_server_addresses: Vec<String>,
    #[serde(with = "wire::nil_when_empty")]
    pub server_addresses: Vec<String>,
    pub server_name: String,
    #[serde(rename = "PeerID")]
    pub peering_id: String,
    #[serde(with = "acl::secret::exposed")]
    pub establishment_secret: Secret,
    pub remote: TokenRemote,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TokenRemote {
    pub partition: String,
    pub datacenter: String,
    pub locality: Option<RemoteLocality>,
}

impl Token {
    #[must_use]
    pub fn encode(&self) -> String {
        STANDARD.encode(wire::json::to_string(self).expect("texts can be encoded"))
    }

    /// White space is ignored, because mail and terminals wrap long lines.
    pub fn decode(text: &str) -> Result<Token, Error> {
        let unreadable = |reason: String| Error::failed(format!("failed to decode token: {reason}"));
        if text.len() > BYTES_MAX {
            return Err(unreadable(format!("it has more than {BYTES_MAX} bytes")));
        }
        let text: String = text.trim_start_matches('\u{feff}').split_whitespace().collect();
        let json = STANDARD.decode(text).map_err(|_| unreadable("it is not base64".to_owned()))?;
        let token: Token = serde_json::from_slice(&json).map_err(|error| unreadable(error.to_string()))?;
        token.check().map_err(Error::failed)?;
        Ok(token)
    }

    fn check(&self) -> Result<(), String> {
        if self.server_addresses.is_empty() && self.manual_server_addresses.is_empty() {
            return Err("peering token server addresses value is empty".to_owned());
        }
        admit::addresses(&self.server_addresses)?;
        admit::addresses(&self.manual_server_addresses)?;
        admit::roots(&self.roots).map_err(|reason| format!("peering token invalid CA: {reason}"))?;
        if self.server_name.is_empty() {
            return Err("peering token server name value is empty".to_owned());
        }
        if self.peering_id.is_empty() {
            return Err("peering token peer ID value is empty".to_owned());
        }
        Ok(())
    }
}
