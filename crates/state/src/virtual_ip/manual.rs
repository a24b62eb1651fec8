//! Additional addresses that a client assigns to a service (`/v1/internal/service-virtual-ip`).
//!
//! Invariants: an address belongs to one service. Assigning it takes it away from the previous one.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{Assignment, PeeredName, look_up, store};
use crate::{Apply, Error, Outcome, ReadSet, Rule, State};

const PER_SERVICE_MAX: usize = 8;

/// `structs.AssignServiceManualVIPsRequest`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AssignManualIps {
    pub service: String,
    #[serde(rename = "ManualVIPs")]
    pub addresses: Vec<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ManualIpsAssigned {
    /// Whether the service has a virtual IP. If not, nothing was changed.
    pub found: bool,
    #[serde(with = "wire::nil_when_empty")]
    pub unassigned_from: Vec<PeeredName>,
}

/// Replaces the manual addresses of a service. Log message type 43.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ManualIpsRequest {
    service: PeeredName,
    #[serde(rename = "ManualIPs")]
    addresses: BTreeSet<String>,
}

impl From<AssignManualIps> for ManualIpsRequest {
    fn from(request: AssignManualIps) -> Self {
        ManualIpsRequest {
            service: PeeredName::local(&request.service),
            addresses: request.addresses.into_iter().collect(),
        }
    }
}

impl ManualIpsRequest {
    pub(crate) fn authorize(&self, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::write(Resource::Mesh))?)
    }

    pub(crate) fn prepare(&self) -> Result<(), Error> {
        if self.addresses.len() > PER_SERVICE_MAX {
            let text = format!("cannot associate more than {PER_SERVICE_MAX} manual virtual IPs with the same service");
            return Err(Error::failed(text));
        }
        match self.addresses.iter().find(|address| address.parse::<Ipv4Addr>().is_err()) {
            Some(invalid) => Err(Error::failed(format!("{} is not a valid IPv4 address", go::quote(invalid)))),
            None => Ok(()),
        }
    }

    /// The other services that have one of these addresses.
    #[must_use]
    pub fn previous_owners(&self, state: &State) -> Vec<PeeredName> {
        self.conflicts(state).into_iter().map(|assignment| assignment.service).collect()
    }

    fn own<'a>(&self, state: &'a State) -> Option<&'a Assignment> {
        look_up(state, &mut ReadSet::default(), &self.service.service_name.name)
    }

    fn conflicts(&self, state: &State) -> Vec<Assignment> {
        let Some(own) = self.own(state) else { return Vec::new() };
        let others = state.virtual_ip.assigned.values().filter(|other| other.service != own.service);
        let conflicts = others.filter(|other| other.manual_ips.iter().any(|address| self.addresses.contains(address)));
        conflicts.map(|other| Assignment::clone(other)).collect()
    }
}

/// Answers [`Outcome::Decided`]: whether the service has a virtual IP.
pub(crate) fn apply(state: &mut State, apply: &mut Apply, request: ManualIpsRequest) -> Outcome {
    let Some(own) = request.own(state).cloned() else { return Outcome::Decided(false) };
    for mut other in request.conflicts(state) {
        other.manual_ips.retain(|address| !request.addresses.contains(address));
        store(state, apply, other);
    }
    if !own.manual_ips.iter().eq(&request.addresses) || !state.follows(Rule::UnchangedObjectKeepsIndex) {
        store(state, apply, Assignment { manual_ips: request.addresses.into_iter().collect(), ..own });
    }
    Outcome::Decided(true)
}
