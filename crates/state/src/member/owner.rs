//! How the owner of a member's data directory proves that to its agent: with a token in a private file there.

use acl::Secret;
use serde::{Deserialize, Serialize};

pub const OWNER_FILE: &str = "owner.json";
/// A refusal of a request from the agent's own host names the data directory in this header, percent-encoded.
pub const OWNER_HEADER: &str = "x-curule-data-dir";
/// A client with this `User-Agent` follows that header, and repeats its request with the owner's token.
pub const CLI_USER_AGENT: &str = "curule-cli";

/// The content of [`OWNER_FILE`]. Each start of the agent makes a new one.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OwnerPass {
    #[serde(with = "acl::secret::exposed")]
    pub owner_token: Secret,
    /// Where the agent listens, as `IP:PORT` or a socket's path. Any program can name this directory, so the token is sent
    /// nowhere else.
    pub addresses: Vec<String>,
}
