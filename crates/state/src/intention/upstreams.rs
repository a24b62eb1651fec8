//! The services that intentions let a service connect to. A transparent proxy gets an upstream for each of them.

use std::collections::BTreeSet;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use super::deciding;
use crate::catalog::{CompoundName, index};
use crate::{Error, Found, Query, ReadSet, State, Topic, config_entry, virtual_ip};

/// The allowed services that have instances or a virtual IP.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionUpstreams {
    pub service_name: String,
}

/// The allowed destinations outside the mesh (`Destination` in `service-defaults`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IntentionDestinations(pub IntentionUpstreams);

impl IntentionUpstreams {
    /// A service with HTTP permissions is included, because some of the requests may be allowed.
    fn allowed(&self, state: &State, seen: &mut ReadSet, candidates: BTreeSet<&str>) -> Vec<CompoundName> {
        let others = candidates.into_iter().filter(|name| *name != self.service_name && *name != "consul");
        let allowed = others.filter(|name| match deciding(state, seen, &self.service_name, name) {
            Some((_, source)) => source.action != "deny",
            None => state.limits.default_intention.allows,
        });
        allowed.map(|name| CompoundName { name: name.to_owned() }).collect()
    }
}

impl Query for IntentionUpstreams {
    const METHOD: &'static str = "Internal.IntentionUpstreams";
    type Answer = Vec<CompoundName>;

    fn authorize(&self, state: &State, _may: &dyn Authorizer) -> Result<(), Error> {
        state.require_mesh()?;
        if self.service_name.is_empty() { Err(Error::failed("Must provide a service name")) } else { Ok(()) }
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        seen.note(Topic::Services);
        let services = state.catalog.instances().map(|instance| &instance.service);
        let registered = services.filter(|service| service.kind.is_empty()).map(|service| service.service.as_str());
        let candidates = registered.chain(virtual_ip::services(state, seen)).collect();
        let index = state.indexes.max(&[config_entry::INDEX, index::SERVICES, virtual_ip::INDEX]);
        Ok(Found::new(index, self.allowed(state, seen, candidates)))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        let before = answer.len();
        answer.retain(|service| may.allows(Need::read(Resource::Service(&service.name))));
        answer.len() != before
    }
}

impl Query for IntentionDestinations {
    const METHOD: &'static str = "Internal.IntentionUpstreamsDestination";
    type Answer = Vec<CompoundName>;

    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        self.0.authorize(state, may)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        let destinations = config_entry::destinations(state, seen);
        let allowed = self.0.allowed(state, seen, destinations.iter().map(String::as_str).collect());
        Ok(Found::new(state.indexes.get(config_entry::INDEX), allowed))
    }

    fn redact(&self, answer: &mut Self::Answer, may: &dyn Authorizer) -> bool {
        self.0.redact(answer, may)
    }
}
