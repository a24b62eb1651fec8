//! The rights of the account that owns this member's data directory.
//!
//! Invariants: the owner's token is known only to this process, and ends with it. Calls to servers carry the agent's token.
//!
//! Not here: the routes on which the token counts (`Facts::for_owner` in `api`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use acl::{Authorizer, DefaultPolicy, Grants, Named, Rules, Secret, TokenAuthorizer};
use cluster::features::member::new_token_ids;
use net::blocking::DATA_DIRECTORY;
use state::member::{OWNER_FILE, OwnerPass};

use super::renewal::{LOG, STORE_WAIT};
use crate::Agent;
use crate::node::persist::write_private;

pub(super) struct Owner {
    token: Secret,
    data_dir: PathBuf,
}

impl Agent {
    /// Makes the owner's token. Call it once the agent listens at `addresses`: a second agent that fails to start in this
    /// directory must not replace the file.
    pub async fn admit_owner(&self, data_dir: PathBuf, addresses: Vec<String>) {
        let Some(membership) = self.shared.membership.get() else { return };
        let pass = OwnerPass { owner_token: new_token_ids().secret_id, addresses };
        let file = data_dir.join(OWNER_FILE);
        let _ = membership.owner.set(Owner { token: pass.owner_token.clone(), data_dir });

        #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
        let write = move || write_private(&file, &serde_json::to_vec_pretty(&pass)?);
        if let Ok(Err(error)) = tokio::time::timeout(STORE_WAIT, DATA_DIRECTORY.run(write)).await {
            tracing::warn!(target: LOG, %error, "failed to write {OWNER_FILE}: reload, leave, maint and doctor need a token");
        }
    }

    /// Where the owner finds its token.
    #[must_use]
    pub fn owners_directory(&self) -> Option<&Path> {
        Some(&self.shared.membership.get()?.owner.get()?.data_dir)
    }

    /// `None` unless this is the owner's token. It needs no server.
    #[must_use]
    pub fn owners_rights(&self, token: &str) -> Option<Arc<dyn Authorizer>> {
        let owner = self.shared.membership.get()?.owner.get()?;
        if !owner.token.matches(token) {
            return None;
        }

        let node = &self.settings().node_name;
        let rules = format!(
            r#"agent {own} {{ policy = "write" }} node {own} {{ policy = "write" }} node_prefix "" {{ policy = "read" }}
               service_prefix "" {{ policy = "write" }} operator = "read""#,
            own = go::quote(node)
        );
        Some(authorizer(&rules, self.with_own_tokens(|own| own.for_agent().clone()), &format!("agent-owner:{node}")))
    }

    /// On a server: lets a member's agent token ask for the facts of `doctor`, which the owner of that host has run.
    pub(crate) fn examiners_rights(&self, may: &dyn Authorizer) -> Option<Arc<dyn Authorizer>> {
        let state = self.cluster().server()?.state();
        let accessor = may.accessor()?;
        state.member_with_token(accessor).filter(|member| member.agent_token == accessor)?;

        Some(authorizer(r#"node_prefix "" { policy = "read" } operator = "read""#, may.secret()?.clone(), accessor))
    }
}

fn authorizer(rules: &str, secret: Secret, accessor: &str) -> Arc<dyn Authorizer> {
    let named = Named { name: "owner of a member".into(), rules: Arc::new(Rules::parse(rules).unwrap_or_default()) };
    let grants = Grants::compile(&[named], DefaultPolicy::Deny);
    Arc::new(TokenAuthorizer::new(secret, Some(accessor.into()), Arc::new(grants)))
}
