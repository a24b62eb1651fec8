//! The declarations of the queries' methods.
//!
//! Not here: how their responses are encoded (`queries.rs`).

use std::sync::LazyLock;

use state::{
    Level, Query, acl, autopilot, ca, catalog, config_entry, coordinate, discovery_chain, feature_gate,
    federation_state, health, intention, kv, peering, prepared_query, session, txn, usage, virtual_ip,
};

use super::serve_query::{Decode, decoder};
use crate::{Cost, MethodSpec, Owner};

/// A query with a method.
pub trait DeclaredQuery: Query {
    const SPEC: MethodSpec;

    /// An order by distance changes without invalidating a server's cache.
    fn is_sorted_by_distance(&self) -> bool {
        false
    }
}

/// Each line has a query, its feature level, and how it differs from [`MethodSpec::query`].
macro_rules! declare {
    ($($query:ty: $level:ident $(.$property:ident($($value:expr)?))* $(, sorted by $source:ident)?;)*) => {
        $(impl DeclaredQuery for $query {
            const SPEC: MethodSpec = MethodSpec::query(Self::METHOD, Level::$level)$(.$property($($value)?))*;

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
    acl::TokenList: FIRST.owned_by(Owner::TokenStore);
    acl::TokenRead: FIRST.owned_by(Owner::TokenStore);
    autopilot::AutopilotGet: FIRST.exempt();
    ca::CaRoots: FIRST.without_token();
    catalog::CatalogGatewayServices: FIRST;
    catalog::CatalogListNodes: FIRST.reused(Cost::High), sorted by source;
    catalog::CatalogListServices: FIRST.reused(Cost::High).shared();
    catalog::CatalogNodeServiceList: FIRST;
    catalog::CatalogNodeServices: FIRST.reused(Cost::Low).cached_for_dns();
    catalog::CatalogServiceList: FIRST;
    catalog::CatalogServiceNodes: FIRST.reused(Cost::Low), sorted by source;
    catalog::CatalogServiceOwners: HISTORY.only_in_curule("deregistration through any agent");
    catalog::InternalCatalogOverview: FIRST;
    catalog::InternalGatewayServiceDump: FIRST;
    catalog::InternalNodeDump: FIRST;
    catalog::InternalNodeInfo: FIRST;
    catalog::InternalServiceDump: FIRST;
    catalog::InternalServiceGateways: FIRST;
    catalog::NodeListing: FIRST;
    catalog::ServiceListing: FIRST;
    config_entry::ConfigEntryGet: FIRST.timed("consul.config_entry.get");
    config_entry::ConfigEntryList: FIRST.timed("consul.config_entry.list");
    config_entry::ConfigEntryListAll: FIRST.timed("consul.config_entry.listAll");
    config_entry::ConfigEntryResolveServiceConfig: FIRST.timed("consul.config_entry.resolve_service_config");
    config_entry::ConfigEntryResolvedExports: FIRST;
    coordinate::CoordinateListNodes: FIRST;
    coordinate::CoordinateNode: FIRST;
    discovery_chain::DiscoveryChainGet: FIRST.timed("consul.discovery_chain.get");
    feature_gate::FeatureGateGet: FIRST.exempt();
    federation_state::FederatedGateways: PEERING;
    federation_state::FederationStateGet: PEERING;
    federation_state::FederationStateList: PEERING;
    health::ChecksInState: FIRST.reused(Cost::High), sorted by source;
    health::HealthNodeChecks: FIRST.reused(Cost::Low);
    health::HealthServiceChecks: FIRST.reused(Cost::Low), sorted by source;
    health::HealthServiceNodes: FIRST.reused(Cost::Low).shared().cached_for_dns(), sorted by source;
    intention::GatewayIntentions: FIRST;
    intention::IntentionCheck: FIRST;
    intention::IntentionDestinations: FIRST;
    intention::IntentionGet: FIRST;
    intention::IntentionList: FIRST;
    intention::IntentionMatch: FIRST;
    intention::IntentionUpstreams: FIRST;
    intention::ServiceTopology: FIRST;
    kv::KvGet: FIRST.naming_key().reused(Cost::Low);
    kv::KvKeys: FIRST.naming_key().reused(Cost::High);
    kv::KvList: FIRST.naming_key().reused(Cost::High).shared();
    kv::history::KvAt: HISTORY.only_in_curule("the history of keys").naming_key();
    kv::history::KvRetentions: HISTORY.only_in_curule("the history of keys").naming_key();
    kv::history::KvTimeline: HISTORY.only_in_curule("the history of keys").naming_key();
    kv::history::KvVersions: HISTORY.only_in_curule("the history of keys").naming_key();
    kv::mirror::KvChanges: FIRST;
    peering::ExportsByPeer: FIRST;
    peering::ExportsToPeer: FIRST;
    peering::ImportedServices: FIRST;
    peering::PeeringList: PEERING;
    peering::PeeringRead: PEERING;
    peering::TrustBundleRead: PEERING;
    peering::TrustBundles: PEERING;
    prepared_query::PreparedQueryExecute: FIRST.timed("consul.prepared-query.execute").not_followed().cached_for_dns();
    prepared_query::PreparedQueryExecuteRemote: FIRST.timed("consul.prepared-query.execute_remote");
    prepared_query::PreparedQueryExplain: FIRST.timed("consul.prepared-query.explain");
    prepared_query::PreparedQueryGet: FIRST;
    prepared_query::PreparedQueryList: FIRST;
    session::NodeSessions: FIRST;
    session::SessionGet: FIRST;
    session::SessionList: FIRST;
    txn::TxnRead: FIRST.timed("consul.txn.read");
    usage::OperatorUsage: FIRST.exempt();
    virtual_ip::VirtualIpGet: FIRST;
}

/// The decoder of a query whose responses are reused.
pub(crate) fn decoder_of_reused(method: &str) -> Option<Decode> {
    static REUSED: LazyLock<Vec<(&MethodSpec, Decode)>> =
        LazyLock::new(|| QUERIES.iter().copied().filter(|(spec, _)| spec.caching.reuse.is_some()).collect());
    REUSED.iter().find(|(spec, _)| spec.name == method).map(|(_, decode)| *decode)
}
