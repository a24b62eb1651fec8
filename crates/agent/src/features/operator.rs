//! Operations on the gossip keys of all pools and datacenters.

use std::sync::Arc;

use acl::{Access, Authorizer, Need, Resource};
use cluster::serve::Call;
use cluster::{Error, MethodSpec, RateClass};
use serde::{Deserialize, Serialize};
use state::Level;

use crate::Agent;
use crate::pool::{KeyringOperation, KeyringResponse};

/// Compat: Consul counts it as a read.
pub(crate) const KEYRING: MethodSpec =
    MethodSpec::write("Internal.KeyringOperation", Level::FIRST).on_any_server().counted_as(RateClass::Read);

/// Requests a keyring operation on all pools (`structs.KeyringRequest`).
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct KeyringRequest {
    operation: String,
    key: String,
    relay_factor: u8,
    local_only: bool,
    /// Forwarded from another datacenter, so it applies only to the LAN pool.
    forwarded: bool,
}

/// `structs.KeyringResponses`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct KeyringResponses {
    responses: Vec<KeyringResponse>,
}

impl Agent {
    /// Runs a keyring operation on the WAN pool and on the LAN pools of all datacenters. A client agent is only in one
    /// pool, so it forwards the request to a server.
    pub async fn keyring_everywhere(
        &self,
        operation: KeyringOperation,
        relay_factor: u8,
        local_only: bool,
        may: &Arc<dyn Authorizer>,
    ) -> Result<Vec<KeyringResponse>, Error> {
        self.refuse_if_managed(&operation)?;
        let cluster = self.cluster();
        // While Consul leads a migration, only its servers are sure to be in the WAN pool.
        let is_server = if local_only { cluster.server() } else { cluster.answering_server() }.is_some();
        let own = if is_server { self.keyring(operation.clone(), relay_factor, local_only).await } else { Vec::new() };
        if is_server && local_only {
            return Ok(own);
        }
        let (operation, key) = match operation {
            KeyringOperation::List => ("list", String::new()),
            KeyringOperation::Install(key) => ("install", key),
            KeyringOperation::Use(key) => ("use", key),
            KeyringOperation::Remove(key) => ("remove", key),
        };
        let asked =
            KeyringRequest { operation: operation.to_owned(), key, relay_factor, local_only, forwarded: is_server };
        if is_server {
            return Ok(self.keyring_in_other_datacenters(own, &asked, may).await);
        }
        let answered: KeyringResponses = cluster.ask(&KEYRING, &asked, may).await?;
        Ok(answered.responses)
    }

    fn refuse_if_managed(&self, operation: &KeyringOperation) -> Result<(), state::Error> {
        if self.is_managed() && *operation != KeyringOperation::List {
            return Err(state::Error::invalid("this cluster manages its gossip keys: use `curule cluster rotate`"));
        }
        Ok(())
    }

    /// Runs the operation on the LAN pool of every other datacenter and appends the results. An unreachable datacenter
    /// is listed with an error, so that it is not mistaken for a success.
    async fn keyring_in_other_datacenters(
        &self,
        mut responses: Vec<KeyringResponse>,
        asked: &KeyringRequest,
        may: &Arc<dyn Authorizer>,
    ) -> Vec<KeyringResponse> {
        for datacenter in self.cluster().server().map(|server| server.datacenters().names()).unwrap_or_default() {
            match self.cluster().of_datacenter(&datacenter).ask(&KEYRING, asked, may).await {
                Ok(KeyringResponses { responses: answers }) => responses.extend(answers),
                Err(error) => {
                    responses.push(KeyringResponse { datacenter, error: error.to_string(), ..Default::default() });
                }
            }
        }
        responses
    }
}

/// Handles the RPC that [`Agent::keyring_everywhere`] sends from a client agent.
pub(crate) async fn answer_keyring(agent: Agent, call: Call) -> Result<KeyringResponses, Error> {
    let KeyringRequest { operation, key, relay_factor, local_only, forwarded } = call.read()?;
    let access = if operation == "list" { Access::Read } else { Access::Write };
    let need = Need { resource: Resource::Keyring, access };
    let may = &call.may;
    may.require(need).map_err(state::Error::from)?;
    let operation = match operation.as_str() {
        "list" => KeyringOperation::List,
        "install" => KeyringOperation::Install(key),
        "use" => KeyringOperation::Use(key),
        "remove" => KeyringOperation::Remove(key),
        unknown => return Err(Error::Other(format!("unrecognized keyring operation: {unknown}"))),
    };
    agent.refuse_if_managed(&operation)?;
    let responses = if forwarded {
        agent.keyring(operation, relay_factor, true).await
    } else {
        agent.keyring_everywhere(operation, relay_factor, local_only, may).await?
    };
    Ok(KeyringResponses { responses })
}
