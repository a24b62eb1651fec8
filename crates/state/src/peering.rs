//! The questions about cluster peers that Consul's client agents ask before they configure a proxy.
//!
//! Peering is not supported, so a cluster has no peers and every list is empty. The agents wait for these answers, and
//! then watch them with blocking queries.

use std::collections::BTreeMap;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use crate::catalog::CompoundName;
use crate::virtual_ip::PeeredName;
use crate::{Error, Found, Index, Query, ReadSet, State};

fn none<A: Default>() -> Found<A> {
    Found::new(Index(1), A::default())
}

/// The services of peers that transparent proxies can reach.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ImportedServices {}

impl Query for ImportedServices {
    const METHOD: &'static str = "Internal.PeeredUpstreams";
    type Answer = Vec<PeeredName>;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::write(Resource::AnyService))?)
    }

    fn run(&self, _state: &State, _seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        Ok(none())
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}

/// For each peer, the services that mesh gateways expose to it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ExportsByPeer {}

impl Query for ExportsByPeer {
    const METHOD: &'static str = "Internal.ExportedPeeredServices";
    type Answer = BTreeMap<String, Vec<CompoundName>>;

    fn authorize(&self, _state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        Ok(())
    }

    fn run(&self, _state: &State, _seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        Ok(none())
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}

/// The root certificates of the peers that may connect to a service. Agents ask for them over gRPC.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct TrustBundles {
    pub service_name: String,
}

impl Query for TrustBundles {
    const METHOD: &'static str = "PeeringService.TrustBundleListByService";
    type Answer = ();

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::write(Resource::Service(&self.service_name)))?)
    }

    fn run(&self, _state: &State, _seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        Ok(none())
    }

    fn redact(&self, _answer: &mut Self::Answer, _may: &dyn Authorizer) -> bool {
        false
    }
}
