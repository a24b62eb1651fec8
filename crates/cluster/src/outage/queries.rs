//! The queries that a client agent answers without servers.

use state::catalog::{
    CatalogListNodes, CatalogListServices, CatalogNodeServiceList, CatalogNodeServices, CatalogServiceNodes,
    CheckServiceNode, ServiceQuery,
};
use state::coordinate::Source;
use state::discovery_chain::DiscoveryChainGet;
use state::health::{HealthFilter, HealthServiceNodes};
use state::prepared_query::PreparedQueryExecute;
use wire::msgpack;

use super::forms::{selects, whole};
use super::sightings::Correction;
use crate::rpc::{AnyRpcQuery, Fields, RpcQuery};

/// The field of a response that has its instances.
pub(super) const INSTANCES: &str = "Nodes";

/// Corrects one instance.
pub type Correct<'a> = &'a mut dyn FnMut(&mut CheckServiceNode) -> Correction;

/// How the last answer to a query is kept and corrected.
pub trait Discovery: Sync {
    /// Whether a response finds nothing.
    fn is_empty(&self, response: &Fields) -> Result<bool, msgpack::Error>;

    /// The query under which the answer is kept, if that is another one.
    fn kept_as(&self) -> Option<Box<dyn AnyRpcQuery>> {
        None
    }

    /// Set if it is one form of looking up the instances of a service.
    fn form(&self) -> Option<&ServiceQuery> {
        None
    }

    /// The queries whose answers contain that of this one, the widest last.
    fn wider(&self) -> Vec<Box<dyn AnyRpcQuery>> {
        Vec::new()
    }

    /// Corrects the instances of a response to this query or to a wider one, and returns the fields that change.
    /// `None` if the answer says nothing about health.
    fn correct(&self, _response: &Fields, _correct: Correct<'_>) -> Result<Option<Fields>, msgpack::Error> {
        Ok(None)
    }
}

macro_rules! without_health {
    ($($query:ty: $is_empty:expr;)*) => {
        $(impl Discovery for $query {
            fn is_empty(&self, response: &Fields) -> Result<bool, msgpack::Error> {
                let is_empty: fn(<$query as state::Query>::Answer) -> bool = $is_empty;
                self.unpack(response).map(is_empty)
            }
        })*
    };
}

without_health! {
    CatalogListNodes: |nodes| nodes.is_empty();
    CatalogListServices: |services| services.is_empty();
    CatalogNodeServiceList: |list| list.node.is_none();
    CatalogNodeServices: |node| node.is_none();
    CatalogServiceNodes: |rows| rows.is_empty();
    DiscoveryChainGet: |chain| chain.default;
}

impl Discovery for HealthServiceNodes {
    fn is_empty(&self, response: &Fields) -> Result<bool, msgpack::Error> {
        Ok(self.unpack(response)?.is_empty())
    }

    fn form(&self) -> Option<&ServiceQuery> {
        Some(&self.0)
    }

    fn wider(&self) -> Vec<Box<dyn AnyRpcQuery>> {
        let (query, whole) = (&self.0, whole(&self.0));
        let filters = [HealthFilter::OnlyPassing, HealthFilter::NotCritical, HealthFilter::All];
        let filters = filters.into_iter().skip_while(|filter| *filter != query.health_filter_type);
        let with = |health_filter_type| [query, &whole].map(|own| ServiceQuery { health_filter_type, ..own.clone() });
        filters.flat_map(with).map(|query| HealthServiceNodes(query).boxed()).collect()
    }

    fn correct(&self, response: &Fields, correct: Correct<'_>) -> Result<Option<Fields>, msgpack::Error> {
        let (query, mut rows): (_, Vec<CheckServiceNode>) = (&self.0, response.get(INSTANCES)?);
        rows.retain_mut(|row| {
            selects(query, row) && correct(row) != Correction::Gone && row.passes(query.health_filter_type, &[])
        });
        Fields::of(INSTANCES, &rows).map(Some)
    }
}

impl Discovery for PreparedQueryExecute {
    fn is_empty(&self, response: &Fields) -> Result<bool, msgpack::Error> {
        Ok(self.unpack(response)?.nodes.is_empty())
    }

    /// The client's address and the agent change only the order of the instances.
    fn kept_as(&self) -> Option<Box<dyn AnyRpcQuery>> {
        let source = Source { ip: String::new(), ..self.source.clone() };
        Some(PreparedQueryExecute { source, agent: Source::default(), ..self.clone() }.boxed())
    }

    fn correct(&self, response: &Fields, correct: Correct<'_>) -> Result<Option<Fields>, msgpack::Error> {
        let mut rows: Vec<CheckServiceNode> = response.get(INSTANCES)?;
        // The query may ignore some checks, so an instance that was critical before stays.
        rows.retain_mut(|row| match correct(row) {
            Correction::None => true,
            Correction::Health => row.passes(HealthFilter::NotCritical, &[]),
            Correction::Gone => false,
        });
        Fields::of(INSTANCES, &rows).map(Some)
    }
}
