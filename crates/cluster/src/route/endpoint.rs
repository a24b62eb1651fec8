//! Requests that need more logic than a plain query or command. Client and server share the request types.
//!
//! Not here: routes and their statuses (`api`), plain reads (they are queries).

use std::sync::Arc;

use acl::Authorizer;
use serde::Serialize;
use serde::de::DeserializeOwned;
use state::State;
use state::receipt::Recalled;

use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec};

/// A request with a dedicated RPC method, such as `ACL.*`. Its fields match Consul's struct, minus the datacenter and
/// the token.
pub trait Endpoint: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    const SPEC: MethodSpec;
    /// What the request needs on the server: the state of one feature, or only the [`LocalServer`].
    type Part: Sync;
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Whether a secondary datacenter must forward the request to the primary.
    fn belongs_to_primary(&self, _server: &LocalServer, _may: &dyn Authorizer) -> bool {
        false
    }

    /// What the request changes, for the audit log.
    fn object(&self) -> Option<Object> {
        None
    }

    /// Like [`Endpoint::object`], for an object that only the answer names.
    fn made(_answer: &Self::Answer) -> Option<Object> {
        None
    }

    /// The answer to a repeat. By default, that is the note which the first attempt has given to `LocalServer::commit`.
    fn recall(&self, _state: &State, first: Recalled) -> Result<Self::Answer, Error> {
        super::calling::decode(&first.note)
    }

    /// Executes the request on this server.
    fn run(
        self,
        part: &Self::Part,
        may: &Arc<dyn Authorizer>,
    ) -> impl Future<Output = Result<Self::Answer, Error>> + Send;
}
