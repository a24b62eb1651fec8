//! The lookup behind `<service>.virtual.consul`.

use std::net::Ipv4Addr;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::{Assignment, INDEX, imported, look_up};
use crate::{Error, Found, Query, ReadSet, State, peering};

/// The virtual IP of a service, if it has one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VirtualIpGet {
    pub service_name: String,
    pub peer_name: String,
}

impl Query for VirtualIpGet {
    const METHOD: &'static str = "Catalog.VirtualIPForService";
    type Answer = Option<Ipv4Addr>;

    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        // Lookups ignore case, but ACL rules are case-sensitive.
        let name =
            look_up(state, &mut ReadSet::default(), &self.service_name).map_or(&*self.service_name, Assignment::name);
        Ok(peering::rights(&self.peer_name, may).require(Need::read(Resource::Service(name)))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        let assignment = match self.peer_name.as_str() {
            "" => look_up(state, seen, &self.service_name),
            peer => imported::look_up(state, seen, peer, &self.service_name),
        };
        Ok(Found::new(state.indexes.get(INDEX), assignment.map(Assignment::address)))
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}
