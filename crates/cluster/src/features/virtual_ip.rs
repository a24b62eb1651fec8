//! Manual virtual IPs.

use std::sync::Arc;

use acl::Authorizer;
use state::receipt::Recalled;
use state::virtual_ip::{AssignManualIps, ManualIpsAssigned, ManualIpsRequest};
use state::{Command, Level, Outcome, State};

use crate::route::calling::decode;
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec, RateClass};

impl Endpoint for AssignManualIps {
    /// Compat: Consul counts it as a read.
    const SPEC: MethodSpec = MethodSpec::once("Internal.AssignManualServiceVIPs", Level::MESH)
        .since_consul([1, 16, 0])
        .counted_as(RateClass::Read);
    type Part = LocalServer;
    type Answer = ManualIpsAssigned;

    fn object(&self) -> Option<Object> {
        Some(Object::set("virtual-ips", &self.service))
    }

    fn recall(&self, _state: &State, first: Recalled) -> Result<ManualIpsAssigned, Error> {
        Ok(ManualIpsAssigned { found: first.outcome == Outcome::Decided(true), unassigned_from: decode(&first.note)? })
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<ManualIpsAssigned, Error> {
        let request = ManualIpsRequest::from(self);
        // For information only: it misses an assignment that is still being replicated.
        let unassigned_from = request.previous_owners(&server.state());
        let outcome = server.commit(Command::ManualIps(request), &unassigned_from, &**may).await?;
        Ok(ManualIpsAssigned { found: outcome == Outcome::Decided(true), unassigned_from })
    }
}
