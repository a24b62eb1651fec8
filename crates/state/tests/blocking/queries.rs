//! Every query, once for each way in which it reads the state.
//!
//! None sorts by distance: new coordinates change that order without ending a blocking query.

use serde_json::{Value, json};
use state::{
    Query, acl, autopilot, ca, catalog, config_entry, coordinate, discovery_chain, feature_gate, federation_state,
    health, intention, kv, peering, prepared_query, session, usage, virtual_ip,
};

use crate::commands::{IDS, PEERS};
use crate::{Watched, decode};

#[derive(Default)]
struct Queries(Vec<Box<dyn Watched>>);

impl Queries {
    fn add<Q: Query<Answer: PartialEq>>(&mut self, fields: &Value) {
        self.0.push(Box::new(decode::<Q>(fields.clone())));
    }
}

pub(crate) fn all() -> Vec<Box<dyn Watched>> {
    let mut all = Queries::default();
    for part in [keys, sessions, nodes, services, mesh, access, peers, operator] {
        part(&mut all);
    }
    all.0
}

fn keys(all: &mut Queries) {
    all.add::<kv::KvGet>(&json!({"Key": "a/1"}));
    for prefix in ["", "a/", "a/b/", "c"] {
        all.add::<kv::KvList>(&json!({"Key": prefix}));
    }
    all.add::<kv::KvKeys>(&json!({"Prefix": "a/", "Seperator": "/"}));
    all.add::<kv::history::KvVersions>(&json!({"Key": "a/1"}));
    all.add::<kv::history::KvTimeline>(&json!({"Prefix": "", "Limit": 5}));
    all.add::<kv::history::KvAt>(&json!({"Key": "a/", "Recurse": true, "At": 100}));
    all.add::<kv::history::KvRetentions>(&json!({}));
}

fn sessions(all: &mut Queries) {
    all.add::<session::SessionList>(&json!({}));
    all.add::<session::NodeSessions>(&json!({"Node": "A"}));
    all.add::<prepared_query::PreparedQueryList>(&json!({}));
    for id in [IDS[0], IDS[1]] {
        all.add::<session::SessionGet>(&json!({"SessionID": id}));
        all.add::<prepared_query::PreparedQueryGet>(&json!({"QueryID": id}));
    }
    all.add::<prepared_query::PreparedQueryExecute>(&json!({"QueryIDOrName": "q"}));
    all.add::<prepared_query::PreparedQueryExplain>(&json!({"QueryIDOrName": "q"}));
    all.add::<prepared_query::PreparedQueryExecuteRemote>(&json!({"Query": {"Service": {"Service": "web"}}}));
}

fn nodes(all: &mut Queries) {
    let zone = json!({"zone": "1"});
    for peer in ["", PEERS[0]] {
        all.add::<catalog::CatalogListNodes>(&json!({"PeerName": peer}));
        all.add::<health::ChecksInState>(&json!({"State": "any", "PeerName": peer}));
        // A name, a name that is also the start of IDs, and an ID.
        for node in ["A", "ab", IDS[0]] {
            all.add::<catalog::CatalogNodeServices>(&json!({"Node": node, "PeerName": peer}));
        }
        all.add::<health::HealthNodeChecks>(&json!({"Node": "A", "PeerName": peer}));
        all.add::<catalog::InternalNodeInfo>(&json!({"Node": "A", "PeerName": peer}));
    }
    all.add::<catalog::CatalogListNodes>(&json!({"NodeMetaFilters": zone}));
    all.add::<health::ChecksInState>(&json!({"State": "critical", "NodeMetaFilters": zone}));
    all.add::<catalog::CatalogNodeServiceList>(&json!({"Node": "a", "MergeCentralConfig": true}));
    all.add::<catalog::InternalNodeDump>(&json!({}));
    all.add::<catalog::NodeListing>(&json!({}));
    all.add::<catalog::InternalCatalogOverview>(&json!({}));
    all.add::<coordinate::CoordinateListNodes>(&json!({}));
    all.add::<coordinate::CoordinateNode>(&json!({"Node": "a"}));
    for (name, id) in [("A", ""), ("", IDS[0])] {
        let lookup = json!({"node_name": name, "node_id": id, "service_id": "i", "merge_central_config": true});
        all.add::<catalog::InstanceLookup>(&lookup);
    }
}

fn services(all: &mut Queries) {
    let zone = json!({"zone": "1"});
    for fields in [
        json!({}),
        json!({"NodeMetaFilters": zone}),
        json!({"Filter": "NodeMeta.zone == `1`"}),
        json!({"PeerName": PEERS[0]}),
    ] {
        all.add::<catalog::CatalogListServices>(&fields);
    }
    all.add::<catalog::CatalogServiceList>(&json!({}));
    all.add::<state::timeline::ServiceTimeline>(&json!({"ServiceName": "Web"}));
    all.add::<state::timeline::VanishedServices>(&json!({}));
    all.add::<catalog::CatalogServiceOwners>(&json!({"ServiceID": "I"}));
    all.add::<catalog::CatalogServiceNodes>(&json!({"ServiceAddress": "10.1.0.1"}));
    for fields in [
        json!({"ServiceName": "Web"}),
        json!({"ServiceName": "web", "NodeMetaFilters": zone}),
        json!({"ServiceName": "web", "PeerName": PEERS[0]}),
    ] {
        all.add::<catalog::CatalogServiceNodes>(&fields);
        all.add::<health::HealthServiceNodes>(&fields);
        all.add::<health::HealthServiceChecks>(&fields);
    }
    for fields in [
        json!({"ServiceName": "web", "TagFilter": true, "ServiceTags": ["v1"], "HealthFilterType": 2}),
        json!({"ServiceName": "Web", "Connect": true}),
        json!({"ServiceName": "db", "Connect": true, "MergeCentralConfig": true}),
        json!({"ServiceName": "proxy", "MergeCentralConfig": true}),
        json!({"ServiceName": "web", "Connect": true, "PeerName": PEERS[0]}),
    ] {
        all.add::<catalog::CatalogServiceNodes>(&fields);
        all.add::<health::HealthServiceNodes>(&fields);
    }
    all.add::<catalog::InternalServiceDump>(&json!({}));
    all.add::<catalog::ServiceListing>(&json!({}));
    for kind in ["", "terminating-gateway"] {
        all.add::<catalog::InternalServiceDump>(&json!({"UseServiceKind": true, "ServiceKind": kind}));
    }
}

fn mesh(all: &mut Queries) {
    let web = json!({"ServiceName": "web"});
    let matching = |side: &str, name: &str| json!({"Match": {"Type": side, "Entries": [{"Name": name}]}});
    all.add::<health::HealthServiceNodes>(&json!({"ServiceName": "web", "Ingress": true}));
    for (gateway, kind) in [("exit", "terminating-gateway"), ("entry", "ingress-gateway")] {
        all.add::<catalog::CatalogGatewayServices>(&json!({"ServiceName": gateway}));
        all.add::<catalog::InternalGatewayServiceDump>(&json!({"ServiceName": gateway}));
        all.add::<catalog::InternalServiceGateways>(&json!({"ServiceName": "web", "ServiceKind": kind}));
        all.add::<intention::GatewayIntentions>(&matching("destination", gateway));
    }
    all.add::<config_entry::ConfigEntryGet>(&json!({"Kind": "service-defaults", "Name": "Web"}));
    all.add::<config_entry::ConfigEntryList>(&json!({}));
    all.add::<config_entry::ConfigEntryList>(&json!({"Kind": "service-defaults"}));
    all.add::<config_entry::ConfigEntryListAll>(&json!({}));
    all.add::<config_entry::ConfigEntryResolvedExports>(&json!({}));
    all.add::<config_entry::ConfigEntryResolveServiceConfig>(
        &json!({"Name": "web", "UpstreamServiceNames": [{"ServiceName": {"Name": "db"}}]}),
    );
    all.add::<discovery_chain::DiscoveryChainGet>(&json!({"Name": "web", "EvaluateInDatacenter": "dc1"}));
    all.add::<virtual_ip::VirtualIpGet>(&web);
    all.add::<ca::CaRoots>(&json!({}));

    let connection = json!({"SourceName": "db", "DestinationName": "web", "SourceType": "consul"});
    all.add::<intention::IntentionList>(&json!({}));
    all.add::<intention::IntentionGet>(&json!({"Exact": connection}));
    all.add::<intention::IntentionCheck>(&json!({"Check": connection}));
    all.add::<intention::IntentionMatch>(&matching("source", "db"));
    all.add::<intention::IntentionMatch>(&matching("destination", "web"));
    all.add::<intention::IntentionUpstreams>(&web);
    all.add::<intention::IntentionDestinations>(&web);
    for (name, kind) in [("web", ""), ("entry", "ingress-gateway")] {
        all.add::<intention::ServiceTopology>(&json!({"ServiceName": name, "ServiceKind": kind, "Datacenter": "dc1"}));
    }
}

fn access(all: &mut Queries) {
    let id = IDS[1];
    all.add::<acl::TokenRead>(&json!({"TokenID": id, "TokenIDType": "accessor", "Expanded": true}));
    all.add::<acl::TokenRead>(&json!({"TokenID": IDS[0], "TokenIDType": "secret"}));
    all.add::<acl::TokenList>(&json!({}));
    all.add::<acl::TokenList>(&json!({"Policy": id}));
    all.add::<acl::TokenBatchRead>(&json!({"AccessorIDs": [id]}));
    all.add::<acl::PolicyRead>(&json!({"PolicyID": id}));
    all.add::<acl::PolicyRead>(&json!({"PolicyName": "One"}));
    all.add::<acl::PolicyList>(&json!({}));
    all.add::<acl::PolicyBatchRead>(&json!({"PolicyIDs": [id]}));
    all.add::<acl::RoleRead>(&json!({"RoleID": id}));
    all.add::<acl::RoleRead>(&json!({"RoleName": "One"}));
    all.add::<acl::RoleList>(&json!({}));
    all.add::<acl::RoleBatchRead>(&json!({"RoleIDs": [id]}));
    all.add::<acl::BindingRuleRead>(&json!({"BindingRuleID": id}));
    all.add::<acl::BindingRuleList>(&json!({"AuthMethod": "One"}));
    all.add::<acl::AuthMethodRead>(&json!({"AuthMethodName": "One"}));
    all.add::<acl::AuthMethodList>(&json!({}));
}

fn peers(all: &mut Queries) {
    let peer = PEERS[0];
    all.add::<peering::PeeringRead>(&json!({"Name": peer}));
    all.add::<peering::PeeringList>(&json!({}));
    all.add::<peering::TrustBundleRead>(&json!({"Name": peer}));
    all.add::<peering::TrustBundles>(&json!({"ServiceName": "web"}));
    all.add::<peering::TrustBundles>(&json!({"Kind": "mesh-gateway"}));
    all.add::<peering::ImportedServices>(&json!({}));
    all.add::<peering::ExportsToPeer>(&json!({"PeerName": peer.to_uppercase()}));
    all.add::<peering::ExportsByPeer>(&json!({}));
    all.add::<virtual_ip::VirtualIpGet>(&json!({"ServiceName": "web", "PeerName": peer}));
    all.add::<federation_state::FederationStateGet>(&json!({"Datacenter": "DC2"}));
    all.add::<federation_state::FederationStateList>(&json!({}));
    all.add::<federation_state::FederatedGateways>(&json!({}));
}

fn operator(all: &mut Queries) {
    all.add::<autopilot::AutopilotGet>(&json!({}));
    all.add::<feature_gate::FeatureGateGet>(&json!({}));
    all.add::<usage::OperatorUsage>(&json!({}));
}
