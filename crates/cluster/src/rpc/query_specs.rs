//! The declarations of the queries' methods.
//!
//! Not here: how their responses are encoded (`queries.rs`).

use std::sync::LazyLock;

use state::{
    Level, Query, acl, autopilot, ca, catalog, config_entry, coordinate, discovery_chain, feature_gate,
    federation_state, health, intention, kv, peering, prepared_query, session, timeline, txn, usage, virtual_ip,
};

use super::Discovery;
use super::commands::{LATER_IN_QUERY, LATER_IN_TXN};
use super::recipient::{Decode, decoder};
use crate::{Arguments, Cost, MethodSpec, Owner};

/// A query with a method.
pub trait DeclaredQuery: Query {
    const SPEC: MethodSpec;

    /// An order by distance changes without invalidating a server's cache.
    fn is_sorted_by_distance(&self) -> bool {
        false
    }

    /// Set if a client agent answers it without servers.
    fn as_discovery(&self) -> Option<&dyn Discovery> {
        None
    }
}

/// Each line has a query, its feature level, and how it differs from [`MethodSpec::query`].
macro_rules! declare {
    ($($query:ty: $level:ident $(.$property:ident($($value:expr)?))* $(, is $discovery:ident)? $(, sorted by $source:ident)?;)*) => {
        $(impl DeclaredQuery for $query {
            const SPEC: MethodSpec = MethodSpec::query(Self::METHOD, Level::$level)$(.$property($($value)?))*;

            $(fn as_discovery(&self) -> Option<&dyn $discovery> {
                Some(self)
            })?

            $(fn is_sorted_by_distance(&self) -> bool {
                !self.0.$source.node.is_empty()
            })?
        })*

        const QUERIES: &[(&MethodSpec, Decode)] = &[$((&<$query>::SPEC, decoder::<$query>)),*];
    };
}

declare! {
    acl::AuthMethodList: FIRST;
    acl::AuthMethodRead: FIRST;
    acl::BindingRuleList: FIRST;
    acl::BindingRuleRead: FIRST;
    acl::PolicyBatchRead: FIRST;
    acl::PolicyList: FIRST;
    acl::PolicyRead: FIRST;
    acl::RoleBatchRead: FIRST;
    acl::RoleList: FIRST;
    acl::RoleRead: FIRST;
    acl::TokenBatchRead: FIRST.owned_by(Owner::TokenStore);
    acl::TokenList: FIRST.with_later_fields(&[([1, 16, 2], &["ServiceName"])]).owned_by(Owner::TokenStore);
    acl::TokenRead: FIRST.owned_by(Owner::TokenStore);
    autopilot::AutopilotGet: FIRST.exempt();
    ca::CaRoots: MESH.without_token();
    catalog::CatalogGatewayServices: FIRST.since_consul([1, 8, 0]);
    catalog::CatalogListNodes: FIRST.reused(Cost::High), is Discovery, sorted by source;
    catalog::CatalogListServices: FIRST.with_later_fields(&[([1, 14, 0], &["Filter"])]).reused(Cost::High).shared(), is Discovery;
    catalog::CatalogNodeServiceList: FIRST.since_consul([1, 7, 0]), is Discovery;
    catalog::CatalogNodeServices: FIRST.reused(Cost::Low).cached_for_dns(), is Discovery;
    catalog::CatalogServiceList: FIRST;
    catalog::CatalogServiceNodes: FIRST.reused(Cost::Low), is Discovery, sorted by source;
    catalog::CatalogServiceOwners: HISTORY.only_in_curule("deregistration through any agent");
    catalog::InternalCatalogOverview: FIRST.since_consul([1, 12, 0]);
    catalog::InternalGatewayServiceDump: FIRST.since_consul([1, 8, 0]);
    catalog::InternalNodeDump: FIRST;
    catalog::InternalNodeInfo: FIRST;
    catalog::InternalServiceDump: FIRST;
    catalog::InternalServiceGateways: FIRST.since_consul([1, 13, 0]);
    catalog::NodeListing: FIRST;
    catalog::ServiceListing: FIRST;
    config_entry::ConfigEntryGet: FIRST.taking(Arguments::KindOfConfigEntry).timed("consul.config_entry.get");
    config_entry::ConfigEntryList: FIRST.taking(Arguments::KindOfConfigEntry).timed("consul.config_entry.list");
    config_entry::ConfigEntryListAll: FIRST.timed("consul.config_entry.listAll");
    config_entry::ConfigEntryResolveServiceConfig: FIRST.timed("consul.config_entry.resolve_service_config");
    config_entry::ConfigEntryResolvedExports: FIRST.since_consul([1, 17, 0]);
    coordinate::CoordinateListNodes: FIRST;
    coordinate::CoordinateNode: FIRST;
    discovery_chain::DiscoveryChainGet: MESH.timed("consul.discovery_chain.get"), is Discovery;
    feature_gate::FeatureGateGet: MESH.since_consul([2, 1, 0]).exempt();
    federation_state::FederatedGateways: PEERING.since_consul([1, 8, 0]);
    federation_state::FederationStateGet: PEERING.since_consul([1, 8, 0]);
    federation_state::FederationStateList: PEERING.since_consul([1, 8, 0]);
    health::ChecksInState: FIRST.reused(Cost::High), sorted by source;
    health::HealthNodeChecks: FIRST.reused(Cost::Low);
    health::HealthServiceChecks: FIRST.reused(Cost::Low), sorted by source;
    health::HealthServiceNodes: FIRST
        .with_later_fields(&[([1, 8, 0], &["Ingress"])])
        .reused(Cost::Low)
        .shared()
        .cached_for_dns(), is Discovery, sorted by source;
    intention::GatewayIntentions: HISTORY.sent_to_older_servers().since_consul([1, 8, 0]);
    intention::IntentionCheck: MESH;
    intention::IntentionDestinations: MESH.since_consul([1, 13, 0]);
    intention::IntentionGet: MESH.with_later_fields(&[([1, 9, 0], &["Exact"]), ([1, 13, 0], &["Exact.SourcePeer"])]);
    intention::IntentionList: MESH;
    intention::IntentionMatch: MESH.deciding_access();
    intention::IntentionUpstreams: MESH.since_consul([1, 10, 0]);
    intention::ServiceTopology: HISTORY.sent_to_older_servers().since_consul([1, 9, 0]);
    kv::KvGet: FIRST.naming_key().reused(Cost::Low);
    kv::KvKeys: FIRST.naming_key().reused(Cost::High);
    kv::KvList: FIRST.naming_key().reused(Cost::High).shared();
    kv::history::KvAt: HISTORY.only_in_curule("the history of keys").naming_key();
    kv::history::KvRetentions: HISTORY.only_in_curule("the history of keys").naming_key();
    kv::history::KvTimeline: HISTORY.only_in_curule("the history of keys").naming_key();
    kv::history::KvVersions: HISTORY.only_in_curule("the history of keys").naming_key();
    kv::mirror::KvChanges: CONFIG_ENTRIES.sent_to_older_servers();
    peering::ExportsByPeer: MESH.since_consul([1, 13, 0]);
    peering::ExportsToPeer: HISTORY.sent_to_older_servers().since_consul([1, 14, 0]);
    peering::ImportedServices: MESH.since_consul([1, 13, 0]);
    peering::PeeringList: PEERING.since_consul([1, 13, 0]);
    peering::PeeringRead: PEERING.since_consul([1, 13, 0]);
    peering::TrustBundleRead: PEERING.since_consul([1, 13, 0]);
    peering::TrustBundles: PEERING.since_consul([1, 13, 0]);
    prepared_query::PreparedQueryExecute: FIRST.timed("consul.prepared-query.execute").not_followed().cached_for_dns(), is Discovery;
    prepared_query::PreparedQueryExecuteRemote: FIRST
        .with_later_fields(LATER_IN_QUERY)
        .timed("consul.prepared-query.execute_remote");
    prepared_query::PreparedQueryExplain: FIRST.timed("consul.prepared-query.explain");
    prepared_query::PreparedQueryGet: FIRST;
    prepared_query::PreparedQueryList: FIRST;
    session::NodeSessions: FIRST;
    session::SessionGet: FIRST;
    session::SessionList: FIRST;
    timeline::ServiceTimeline: TIMELINE.only_in_curule("the timeline of a service");
    timeline::VanishedServices: TIMELINE.only_in_curule("the timeline of a service");
    txn::TxnRead: FIRST.with_later_fields(LATER_IN_TXN).timed("consul.txn.read");
    usage::OperatorUsage: FIRST.since_consul([1, 15, 0]).exempt();
    virtual_ip::VirtualIpGet: MESH.since_consul([1, 11, 0]);
}

/// The decoder of a query whose responses are reused.
pub(crate) fn decoder_of_reused(method: &str) -> Option<Decode> {
    static REUSED: LazyLock<Vec<(&MethodSpec, Decode)>> =
        LazyLock::new(|| QUERIES.iter().copied().filter(|(spec, _)| spec.caching.reuse.is_some()).collect());
    REUSED.iter().find(|(spec, _)| spec.name == method).map(|(_, decode)| *decode)
}
