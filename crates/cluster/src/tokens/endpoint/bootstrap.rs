//! ACL bootstrap: creates a cluster's first management token.

use std::path::Path;
use std::sync::Arc;

use acl::{Authorizer, Secret};
use net::blocking::DATA_DIRECTORY;
use serde::{Deserialize, Serialize};
use server::wall_clock;
use state::acl::{AclCommand, Token, TokenBootstrap, admit};
use state::receipt::Recalled;
use state::{Index, Level, State};

use super::{change_acls, fresh_id, permit_acls, stored};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec, RateClass};

/// A file in the leader's data directory. An operator who has lost all tokens writes the index of the last bootstrap to
/// it to allow another bootstrap.
const RESET_FILE: &str = "acl-bootstrap-reset";

/// Creates the first management token; allowed only once (`structs.ACLInitialTokenBootstrapRequest`).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BootstrapTokens {
    /// The token's secret. Generated if empty.
    #[serde(with = "acl::secret::exposed")]
    pub bootstrap_secret: Secret,
}

impl Endpoint for BootstrapTokens {
    /// Compat: Consul counts it as a read.
    const SPEC: MethodSpec = MethodSpec::once("ACL.BootstrapTokens", Level::FIRST)
        .with_later_fields(&[([1, 15, 0], &["BootstrapSecret"])])
        .counted_as(RateClass::Read);
    type Part = LocalServer;
    type Answer = Token;

    fn made(answer: &Token) -> Option<Object> {
        Some(Object::of_token(answer))
    }

    fn recall(&self, state: &State, first: Recalled) -> Result<Token, Error> {
        stored(&first, |id| state.acl_token(id))
    }

    async fn run(self, server: &LocalServer, _may: &Arc<dyn Authorizer>) -> Result<Token, Error> {
        permit_acls(server)?;
        if let Some(primary) = server.remote_primary() {
            let text = format!("ACLs are bootstrapped in the primary datacenter {primary:?}: its tokens work here too");
            return Err(state::Error::failed(text).into());
        }
        let state = server.state();
        let reset_index = match state.acl_bootstrapped() {
            None => Index(0),
            Some(reset) => {
                let data_dir = server.config().data_dir.clone();
                DATA_DIRECTORY.run(move || consume_reset_file(data_dir.as_deref(), reset)).await?
            }
        };
        let secret = self.bootstrap_secret;
        if !secret.is_empty() {
            admit::uuid(secret.expose())?;
            if state.acl_token_by_secret(secret.expose()).is_some() || state.acl_token(secret.expose()).is_some() {
                let text = "Provided token cannot be used because a token with that secret already exists.";
                return Err(state::Error::failed(text).into());
            }
        }
        let secret = if secret.is_empty() { Secret::new(fresh_id()) } else { secret };
        let accessor = fresh_id();
        let token = Token::management(&accessor, secret, "Bootstrap Token (Global Management)", wall_clock());
        let stored =
            change_acls(server, AclCommand::Bootstrap(Box::new(TokenBootstrap { token, reset_index })), &accessor)
                .await;
        let state = stored.map_err(|error| match (error, server.state().acl_bootstrapped()) {
            // Another request came first.
            (Error::Refused(_), Some(reset)) if reset != reset_index => already_bootstrapped(reset),
            (error, _) => error,
        })?;
        let made = state.acl_token(&accessor).map(Arc::unwrap_or_clone);
        made.ok_or_else(|| state::Error::failed("the token was deleted right after it was created").into())
    }
}

fn already_bootstrapped(reset: Index) -> Error {
    Error::AlreadyBootstrapped(format!("ACL bootstrap no longer allowed (reset index: {})", reset.0))
}

/// Checks whether the reset file allows another bootstrap. A valid file is consumed even if the bootstrap then fails.
#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
fn consume_reset_file(data_dir: Option<&Path>, reset: Index) -> Result<Index, Error> {
    let file = data_dir.map(|dir| dir.join(RESET_FILE));
    let written = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok());
    let given: u64 = written.and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    if given == 0 {
        return Err(already_bootstrapped(reset));
    }
    if given != reset.0 {
        let text = format!("Invalid bootstrap reset index (specified {given}, reset index: {})", reset.0);
        return Err(state::Error::failed(text).into());
    }
    if let Some(Err(error)) = file.map(std::fs::remove_file) {
        tracing::warn!(target: "agent.server.acl", %error, "failed to remove bootstrap file");
    }
    Ok(reset)
}
