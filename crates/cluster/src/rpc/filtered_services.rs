//! The list of services with a `?filter=`. A response has only names and tags, so the server must apply the filter.

use acl::Authorizer;
use serde::{Deserialize, Serialize};
use state::catalog::{CatalogListServices, NodesQuery, ServiceNode, StringMap};
use state::{Error, Found, Query, ReadSet, State};
use wire::msgpack;

use super::{Fields, RpcQuery};

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FilteredServices {
    pub node_meta_filters: StringMap,
    pub filter: String,
}

impl FilteredServices {
    fn unfiltered(&self) -> CatalogListServices {
        CatalogListServices(NodesQuery { node_meta_filters: self.node_meta_filters.clone(), ..NodesQuery::default() })
    }
}

impl Query for FilteredServices {
    const METHOD: &'static str = CatalogListServices::METHOD;
    /// The rows, and whether another server has filtered them. If not, the caller does.
    type Answer = (Vec<ServiceNode>, bool);

    fn authorize(&self, state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        self.unfiltered().authorize(state, may)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<Self::Answer>, Error> {
        self.unfiltered().run(state, seen).map(|found| Found::new(found.index, (found.answer, false)))
    }

    fn redact(&self, (rows, _): &mut Self::Answer, may: &dyn Authorizer) -> bool {
        self.unfiltered().redact(rows, may)
    }
}

impl RpcQuery for FilteredServices {
    fn pack(&self, (rows, _): Self::Answer) -> Result<Fields, msgpack::Error> {
        self.unfiltered().pack(rows)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        Ok((self.unfiltered().unpack(fields)?, true))
    }
}
