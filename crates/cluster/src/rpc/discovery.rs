//! The queries that a client agent answers without servers.

use std::sync::Arc;

use answers::Shape;
use state::catalog::{
    CatalogListNodes, CatalogListServices, CatalogNodeServiceList, CatalogNodeServices, CatalogServiceNodes,
};
use state::coordinate::Source;
use state::discovery_chain::DiscoveryChainGet;
use state::health::HealthServiceNodes;
use state::prepared_query::PreparedQueryExecute;
use wire::msgpack;

use super::{AnyRpcQuery, Fields, RpcQuery};

pub trait Discovery: Sync {
    /// Whether a response finds nothing.
    fn is_empty(&self, response: &Fields) -> Result<bool, msgpack::Error>;

    fn shape(&self) -> Shape {
        Shape::Listing
    }

    /// The query under which the answer is kept, if that is another one.
    fn kept_as(&self) -> Option<Box<dyn AnyRpcQuery>> {
        None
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

    fn shape(&self) -> Shape {
        Shape::Instances(Arc::new(self.0.clone()))
    }
}

impl Discovery for PreparedQueryExecute {
    fn is_empty(&self, response: &Fields) -> Result<bool, msgpack::Error> {
        Ok(self.unpack(response)?.nodes.is_empty())
    }

    fn shape(&self) -> Shape {
        Shape::Executed
    }

    /// The client's address and the agent change only the order of the instances.
    fn kept_as(&self) -> Option<Box<dyn AnyRpcQuery>> {
        let source = Source { ip: String::new(), ..self.source.clone() };
        Some(PreparedQueryExecute { source, agent: Source::default(), ..self.clone() }.boxed())
    }
}
