//! The wire format of each query's response (Consul's `Indexed…` and `…Response` structs).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filter::{Filter, Record, Shape};
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};
use state::acl::{
    AuthMethod, AuthMethodList, AuthMethodRead, BindingRuleList, BindingRuleRead, Policy, PolicyBatchRead, PolicyList,
    PolicyRead, RoleBatchRead, RoleList, RoleRead,
};
use state::autopilot::{AutopilotGet, Config};
use state::catalog::{
    CatalogGatewayServices, CatalogListNodes, CatalogListServices, CatalogNodeServiceList, CatalogNodeServices,
    CatalogServiceList, CatalogServiceNodes, CheckServiceNode, InternalCatalogOverview, InternalGatewayServiceDump,
    InternalNodeDump, InternalNodeInfo, InternalServiceDump, InternalServiceGateways, WanAddress,
    check_service_node_shape, node_service_shape, node_shape, service_node_shape,
};
use state::config_entry::ConfigEntryResolvedExports;
use state::coordinate::{CoordinateListNodes, CoordinateNode};
use state::health::{ChecksInState, HealthNodeChecks, HealthServiceChecks, HealthServiceNodes, check_shape};
use state::kv::history::{KvAt, KvRetentions, KvTimeline, KvVersions};
use state::kv::{Entry, KvGet, KvKeys, KvList};
use state::prepared_query::{
    DnsOptions, Executed, PreparedQuery, PreparedQueryExecute, PreparedQueryExecuteRemote, PreparedQueryExplain,
    PreparedQueryGet, PreparedQueryList, ServiceQuery,
};
use state::session::{NodeSessions, SessionGet, SessionList};
use state::txn::{TxnRead, TxnResponse};
use state::usage::{OperatorUsage, ServiceUsage};
use state::{Error, Query};
use wire::msgpack;

use super::Recipient;
use super::envelope::{Fields, RpcQuery};

fn parse(expression: &str, shape: &'static Shape) -> Result<Option<Filter>, Error> {
    Filter::parse_if_given(expression, shape).map_err(|error| Error::failed(error.refusal()))
}

pub(super) fn retain<T: Record>(rows: &mut Vec<T>, expression: &str, shape: &'static Shape) -> Result<(), Error> {
    if let Some(filter) = parse(expression, shape)? {
        rows.retain(|row| filter.matches(row));
    }
    Ok(())
}

fn retain_shared<T: Record>(rows: &mut Vec<Arc<T>>, expression: &str, shape: &'static Shape) -> Result<(), Error> {
    if let Some(filter) = parse(expression, shape)? {
        rows.retain(|row| filter.matches(&**row));
    }
    Ok(())
}

/// A query whose response is one field.
macro_rules! one_field {
    ($query:ty, $name:literal) => {
        one_field!($query, $name, |_answer, _expression| Ok(()));
    };
    ($query:ty, $name:literal, $filter:expr) => {
        one_field!($query, $name, $filter, |_answer, _to| ());
    };
    ($query:ty, $name:literal, $filter:expr, $translate:expr) => {
        impl RpcQuery for $query {
            fn translate(&self, answer: &mut <$query as Query>::Answer, to: WanAddress) {
                let translate: fn(&mut <$query as Query>::Answer, WanAddress) = $translate;
                translate(answer, to);
            }
            fn pack(&self, answer: <$query as Query>::Answer) -> Result<Fields, msgpack::Error> {
                Fields::of($name, &answer)
            }
            fn unpack(&self, fields: &Fields) -> Result<<$query as Query>::Answer, msgpack::Error> {
                fields.get($name)
            }
            fn filter(&self, answer: &mut <$query as Query>::Answer, expression: &str) -> Result<(), Error> {
                let filter: fn(&mut <$query as Query>::Answer, &str) -> Result<(), Error> = $filter;
                filter(answer, expression)
            }
        }
    };
}

pub(super) use one_field;

one_field!(CatalogListNodes, "Nodes", |rows, text| retain_shared(rows, text, node_shape()), |nodes, to| nodes
    .iter_mut()
    .for_each(|node| to.of_node(node)));
one_field!(CatalogServiceNodes, "ServiceNodes", |rows, text| retain(rows, text, service_node_shape()), |rows, to| to
    .of_rows(rows));
one_field!(CatalogGatewayServices, "Services");
one_field!(InternalGatewayServiceDump, "Dump");
one_field!(InternalServiceGateways, "Nodes");
one_field!(InternalNodeInfo, "Dump");
one_field!(InternalNodeDump, "Dump");
one_field!(InternalServiceDump, "Nodes", |rows, text| retain(rows, text, check_service_node_shape()));
one_field!(ChecksInState, "HealthChecks", |rows, text| retain_shared(rows, text, check_shape()));
one_field!(HealthNodeChecks, "HealthChecks", |rows, text| retain_shared(rows, text, check_shape()));
one_field!(HealthServiceChecks, "HealthChecks", |rows, text| retain_shared(rows, text, check_shape()));
one_field!(CoordinateListNodes, "Coordinates");
one_field!(CoordinateNode, "Coordinates");
one_field!(SessionGet, "Sessions");
one_field!(SessionList, "Sessions");
one_field!(NodeSessions, "Sessions");
one_field!(PreparedQueryGet, "Queries");
one_field!(PreparedQueryList, "Queries");
one_field!(KvList, "Entries");
one_field!(KvAt, "Entries");
one_field!(KvVersions, "Versions");
one_field!(KvTimeline, "Changes");
one_field!(KvRetentions, "Retentions");
one_field!(state::timeline::ServiceTimeline, "Timeline");
one_field!(state::timeline::VanishedServices, "Services");
one_field!(state::catalog::CatalogServiceOwners, "Nodes");
one_field!(ConfigEntryResolvedExports, "Services");
one_field!(PolicyRead, "Policy");
one_field!(PolicyBatchRead, "Policies");
one_field!(RoleRead, "Role");
one_field!(RoleList, "Roles");
one_field!(RoleBatchRead, "Roles");
one_field!(BindingRuleRead, "BindingRule");
one_field!(BindingRuleList, "BindingRules");
one_field!(AuthMethodRead, "AuthMethod");

impl RpcQuery for HealthServiceNodes {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::of("Nodes", &answer)
    }

    /// Older servers ignore `HealthFilterType`, so the caller filters too.
    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        let mut instances: Vec<CheckServiceNode> = fields.get("Nodes")?;
        instances.retain(|instance| instance.passes(self.0.health_filter_type, &[]));
        Ok(instances)
    }

    fn filter(&self, answer: &mut Self::Answer, expression: &str) -> Result<(), Error> {
        retain(answer, expression, check_service_node_shape())
    }

    fn translate(&self, answer: &mut Self::Answer, to: WanAddress) {
        to.of_instances(answer);
    }
}

// Agents compare the results of these two queries with their local state.

impl RpcQuery for CatalogNodeServiceList {
    fn pack(&self, mut answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        answer.services.iter_mut().for_each(|service| *service = service.as_agents_have_it());
        Fields::of("NodeServices", &answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.get("NodeServices")
    }

    fn filter(&self, answer: &mut Self::Answer, expression: &str) -> Result<(), Error> {
        retain_shared(&mut answer.services, expression, node_service_shape())
    }

    fn translate(&self, answer: &mut Self::Answer, to: WanAddress) {
        answer.node.iter_mut().for_each(|node| to.of_node(node));
        answer.services.iter_mut().for_each(|service| to.of_service(service));
    }
}

impl RpcQuery for CatalogNodeServices {
    fn pack(&self, mut answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        let services = answer.iter_mut().flat_map(|answer| answer.services.values_mut());
        services.for_each(|service| *service = service.as_agents_have_it());
        Fields::of("NodeServices", &answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.get("NodeServices")
    }

    fn filter(&self, answer: &mut Self::Answer, expression: &str) -> Result<(), Error> {
        if let (Some(filter), Some(answer)) = (parse(expression, node_service_shape())?, answer) {
            answer.services.retain(|_, service| filter.matches(&**service));
        }
        Ok(())
    }

    fn translate(&self, answer: &mut Self::Answer, to: WanAddress) {
        if let Some(answer) = answer {
            to.of_node(&mut answer.node);
            answer.services.values_mut().for_each(|service| to.of_service(service));
        }
    }
}

impl RpcQuery for CatalogListServices {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::of("Services", &answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        let services: BTreeMap<Arc<str>, Option<BTreeSet<Arc<str>>>> = fields.get("Services")?;
        Ok(services.into_iter().map(|(name, tags)| (name, tags.unwrap_or_default())).collect())
    }
}

impl RpcQuery for CatalogServiceList {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        let names: Vec<Name> = answer.into_iter().map(|name| Name { name }).collect();
        Fields::of("Services", &names)
    }

    fn unpack(&self, fields: &Fields) -> Result<BTreeSet<String>, msgpack::Error> {
        Ok(fields.get::<Vec<Name>>("Services")?.into_iter().map(|name| name.name).collect())
    }
}

/// `structs.ServiceName`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Name {
    name: String,
}

impl RpcQuery for KvGet {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::of("Entries", &answer.map(|entry| vec![entry]))
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        Ok(fields.get::<Vec<Arc<Entry>>>("Entries")?.into_iter().next())
    }
}

impl RpcQuery for KvKeys {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::of("Keys", &answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        let mut names = fields.get("Keys")?;
        self.0.page(&mut names);
        Ok(names)
    }
}

impl RpcQuery for state::kv::mirror::KvChanges {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::of("Page", &answer)
    }

    /// A new cluster under the old name uses the same indexes again.
    fn pack_for(&self, mut answer: Self::Answer, call: &Recipient<'_>) -> Result<Fields, msgpack::Error> {
        answer.position.log ^= call.server.position().borrow().configuration.cluster;
        self.pack(answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.get("Page")
    }
}

/// Listings that omit large fields (rules, configurations). The decoded rows lack those fields.
macro_rules! stubs {
    ($query:ty, $name:literal, $noun:ty) => {
        impl RpcQuery for $query {
            fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
                Fields::of($name, &answer.iter().map(|row| row.stub()).collect::<Vec<_>>())
            }
            fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
                fields.get::<Vec<Arc<$noun>>>($name)
            }
        }
    };
}

stubs!(PolicyList, "Policies", Policy);
stubs!(AuthMethodList, "AuthMethods", AuthMethod);

fn pack_execution(mut answer: Executed, limit: i64) -> Result<Fields, msgpack::Error> {
    if !answer.is_sorted {
        answer.nodes.shuffle(&mut rand::rng());
    }
    if let Ok(limit @ 1..) = usize::try_from(limit) {
        answer.nodes.truncate(limit);
    }
    Fields::all(&Execution {
        service: answer.query.service.service,
        nodes: answer.nodes,
        dns: answer.query.dns,
        datacenter: answer.datacenter,
        peer_name: answer.query.service.peer,
        failovers: answer.failovers,
        only_passing: answer.query.service.only_passing,
    })
}

/// Compat: results from a cluster peer have no datacenter.
fn place_execution(fields: Fields, datacenter: &str) -> Result<Fields, msgpack::Error> {
    let (peer, found_in): (String, String) = (fields.get("PeerName")?, fields.get("Datacenter")?);
    let is_own = peer.is_empty() && found_in.is_empty();
    if is_own { Ok(fields.and(Fields::of("Datacenter", datacenter)?)) } else { Ok(fields) }
}

fn unpack_execution(fields: &Fields) -> Result<Executed, msgpack::Error> {
    let found: Execution = fields.read()?;
    let service = ServiceQuery {
        service: found.service,
        peer: found.peer_name,
        only_passing: found.only_passing,
        ..ServiceQuery::default()
    };
    let query = PreparedQuery { service, dns: found.dns, ..PreparedQuery::default() };
    // The executing server has already sorted or shuffled the nodes.
    let Execution { nodes, datacenter, failovers, .. } = found;
    Ok(Executed { query, nodes, is_sorted: true, datacenter, failovers })
}

/// The result fields of `structs.PreparedQueryExecuteResponse`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Execution {
    service: String,
    nodes: Vec<CheckServiceNode>,
    #[serde(rename = "DNS")]
    dns: DnsOptions,
    datacenter: String,
    peer_name: String,
    failovers: i64,
    /// Consul has no such field. A client agent needs it to correct the answer without servers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    only_passing: bool,
}

impl RpcQuery for PreparedQueryExecute {
    fn translate(&self, answer: &mut Self::Answer, to: WanAddress) {
        to.of_instances(&mut answer.nodes);
    }

    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        pack_execution(answer, self.limit)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        unpack_execution(fields)
    }

    fn place(&self, fields: Fields, datacenter: &str) -> Result<Fields, msgpack::Error> {
        place_execution(fields, datacenter)
    }
}

impl RpcQuery for PreparedQueryExecuteRemote {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        pack_execution(answer, self.limit)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        unpack_execution(fields)
    }

    fn place(&self, fields: Fields, datacenter: &str) -> Result<Fields, msgpack::Error> {
        place_execution(fields, datacenter)
    }
}

impl RpcQuery for PreparedQueryExplain {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::of("Query", &answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.get("Query")
    }
}

impl RpcQuery for TxnRead {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::all(&answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<TxnResponse, msgpack::Error> {
        fields.read()
    }
}

impl RpcQuery for OperatorUsage {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::of("Usage", &answer)
    }

    fn place(&self, mut fields: Fields, datacenter: &str) -> Result<Fields, msgpack::Error> {
        let usage: ServiceUsage = fields.take("Usage")?;
        Ok(fields.and(Fields::of("Usage", &BTreeMap::from([(datacenter, usage)]))?))
    }

    fn unpack(&self, fields: &Fields) -> Result<ServiceUsage, msgpack::Error> {
        let usage: BTreeMap<String, ServiceUsage> = fields.get("Usage")?;
        Ok(usage.into_values().next().unwrap_or_default())
    }
}

/// The response is the bare counts.
impl RpcQuery for InternalCatalogOverview {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::all(&answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.read()
    }
}

/// The response is the bare configuration, without metadata.
impl RpcQuery for AutopilotGet {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::all(&answer.unwrap_or_default())
    }

    fn unpack(&self, fields: &Fields) -> Result<Option<Config>, msgpack::Error> {
        fields.read().map(Some)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use server::QueryResult;
    use state::catalog::{CheckServiceNode, NodesQuery, ServiceQuery};
    use state::health::{HealthCheck, HealthFilter, HealthServiceNodes};
    use state::prepared_query::{Executed, PreparedQueryExecute};
    use state::usage::{OperatorUsage, ServiceUsage};

    use crate::rpc::Fields;
    use crate::rpc::envelope::pack_answer;
    use crate::rpc::tests::{meta, round_trip};

    #[test]
    fn unhealthy_instances_are_left_out_if_the_server_ignores_the_filter() {
        let instances = ["passing", "warning", "critical"].map(|status| CheckServiceNode {
            checks: vec![HealthCheck { status: status.into(), ..HealthCheck::default() }.into()],
            ..CheckServiceNode::default()
        });
        let filters = [(HealthFilter::OnlyPassing, 1), (HealthFilter::NotCritical, 2), (HealthFilter::All, 3)];
        for (health_filter_type, kept) in filters {
            let query = HealthServiceNodes(ServiceQuery { health_filter_type, ..ServiceQuery::default() });
            assert_eq!(round_trip(&query, instances.to_vec()).answer, instances[..kept]);
        }
    }

    #[test]
    fn responses_include_the_datacenter_where_expected() {
        let query = OperatorUsage(NodesQuery::default());
        let usage = ServiceUsage { nodes: 3, ..ServiceUsage::default() };
        assert_eq!(round_trip(&query, usage.clone()).answer, usage);
        let packed = pack_answer(&query, QueryResult { answer: usage, meta: meta() }, "dc1").unwrap();
        let usage: BTreeMap<String, ServiceUsage> = Fields::decode(&packed).unwrap().get("Usage").unwrap();
        assert_eq!(usage.keys().collect::<Vec<_>>(), ["dc1"]);
        let found = |limit, nodes| {
            let query = PreparedQueryExecute { limit, ..PreparedQueryExecute::default() };
            let nodes = vec![CheckServiceNode::default(); nodes];
            let answer = Executed { nodes, is_sorted: true, ..Executed::default() };
            let packed = pack_answer(&query, QueryResult { answer, meta: meta() }, "dc1").unwrap();
            let fields = Fields::decode(&packed).unwrap();
            (fields.get::<String>("Datacenter").unwrap(), fields.get::<Vec<CheckServiceNode>>("Nodes").unwrap().len())
        };
        assert_eq!(found(2, 3), ("dc1".into(), 2));
        assert_eq!(found(0, 3), ("dc1".into(), 3));
    }
}
