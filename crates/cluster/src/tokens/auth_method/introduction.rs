//! Verifies the JWT with which a new client agent asks for its configuration (`auto_config.authorization.static`).

use acl::{Denied, Secret};
use go::quote;
use state::Error;
use state::acl::{AuthMethod, admit};

use super::{Method, Verifier};

/// The rules for intro tokens.
pub struct Introductions {
    method: AuthMethod,
    /// Selectors that the claims must match, with `${node}` for the name of the node.
    assertions: Vec<String>,
    verifier: Verifier,
}

impl Introductions {
    /// `config` is that of an auth method of type `jwt`. No issuer is contacted yet.
    pub fn new(config: serde_json::Map<String, serde_json::Value>, assertions: Vec<String>) -> Result<Self, String> {
        const KEY: &str = "auto_config.authorization.static";
        let method = AuthMethod { r#type: "jwt".to_owned(), config: Some(config), ..AuthMethod::default() };
        let blank = Method::read(&method).map_err(|error| format!("{KEY} has invalid configuration: {error}"))?.blank();
        for assertion in &assertions {
            let checked = fill(assertion, "node").map_err(|error| error.to_string());
            let checked = checked.and_then(|selector| blank.check_selector(&selector));
            checked.map_err(|error| format!("{KEY}.claim_assertion {} is invalid: {error}", quote(assertion)))?;
        }
        Ok(Introductions { method, assertions, verifier: Verifier::default() })
    }

    /// Fails unless the token is valid for this node.
    pub async fn verify(&self, token: &Secret, node: &str) -> Result<(), Error> {
        let denied = |reason: &str| Error::from(Denied::quoted(format!("Permission denied: {reason}")));
        let identity = self.verifier.verify(&self.method, token).await;
        let identity = identity.map_err(|error| denied(&format!("Failed JWT authorization: {error}")))?;
        // The name becomes part of an expression, and must not change its structure.
        if node.is_empty() || !node.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
            return Err(Error::failed(format!("Invalid request field. node = {}", quote(node))));
        }
        for assertion in &self.assertions {
            if !identity.selected(&fill(assertion, node)?) {
                return Err(denied("Failed JWT claim assertion"));
            }
        }
        Ok(())
    }
}

fn fill(assertion: &str, node: &str) -> Result<String, Error> {
    let values = [("node", node), ("segment", ""), ("partition", "default")];
    admit::interpolated(assertion, &values.map(|(name, value)| (name.to_owned(), value.to_ascii_lowercase())).into())
}
