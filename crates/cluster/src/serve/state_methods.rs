//! The table of RPC methods that read or write the state. Only listed methods can be called.
//!
//! Not here: methods for the agent and its gossip pools, which the agent registers itself.

use bridge::Position;
use serde::Serialize;
use server::{ReadMode, Side};
use state::ca::CaRoots;
use state::prepared_query::PreparedQueryExecute;
use state::{Command, Level};
use wire::duration::GoDuration;
use wire::history_id::continues;
use wire::rpc::Empty;

use super::method::{Call, Method};
use super::serve_query::query;
use crate::features::failover::fail_over;
use crate::features::peering::{self, PeeringQuery};
use crate::features::{autopilot, feature_gate, member, raft, replication};
use crate::route::endpoint::Endpoint;
use crate::route::index;
use crate::route::servers::PeersQuestion;
use crate::rpc::client::Renewal;
use crate::rpc::commands::{self, Decode, assign_new_ids, pack_outcome};
use crate::rpc::envelope::{Meta, pack_answer};
use crate::rpc::query_specs::DeclaredQuery as _;
use crate::rpc::{self, Fields, LEADER, PEERS, PING, RAFT_STATS, RENEW, decode_call, reuse, unreadable};
use crate::tokens::endpoint;
use crate::{Error, Features, MethodSpec, MirrorList, Owner};

const REMOVE_BY_ADDRESS: MethodSpec = MethodSpec { name: "Operator.RaftRemovePeerByAddress", ..raft::RaftRemove::SPEC };
const LEGACY_GET: MethodSpec =
    MethodSpec::query("ACL.Get", Level::CONFIG_ENTRIES).sent_to_older_servers().owned_by(Owner::TokenStore);
const LEGACY_LIST: MethodSpec =
    MethodSpec::query("ACL.List", Level::CONFIG_ENTRIES).sent_to_older_servers().owned_by(Owner::TokenStore);
const LEGACY_POLICY: MethodSpec =
    MethodSpec::read("ACL.GetPolicy", Level::CONFIG_ENTRIES).sent_to_older_servers().without_token();

pub(super) fn all() -> Vec<Method> {
    let writes = commands::METHODS.iter().map(|(spec, decode)| write(spec, *decode));
    let others = [
        Method::new(&PING, |_| async { Ok(Empty {}) }),
        Method::new(&LEADER, leader),
        Method::new(&PEERS, peers),
        Method::new(&RAFT_STATS, raft_stats),
        Method::packed(&RENEW, renew),
        Method::new(&reuse::SPEC, super::reuse::answer),
        run::<endpoint::BootstrapTokens>(),
        run::<endpoint::TokenSet>(),
        run::<endpoint::TokenClone>(),
        run::<endpoint::TokenDelete>(),
        run::<endpoint::PolicySet>(),
        run::<endpoint::PolicyDelete>(),
        run::<endpoint::PolicyResolve>(),
        run::<endpoint::RoleSet>(),
        run::<endpoint::RoleDelete>(),
        run::<endpoint::RoleResolve>(),
        run::<endpoint::AuthMethodSet>(),
        run::<endpoint::AuthMethodDelete>(),
        run::<endpoint::BindingRuleSet>(),
        run::<endpoint::BindingRuleDelete>(),
        run::<endpoint::Login>(),
        run::<endpoint::OidcBegin>(),
        run::<endpoint::OidcLogin>(),
        run::<endpoint::OidcMethods>(),
        run::<state::coordinate::Coordinate>(),
        run::<endpoint::Logout>(),
        run::<endpoint::Authorize>(),
        run::<replication::ReplicationStatus>(),
        run::<endpoint::Explain>(),
        run::<endpoint::LegacyApply>(),
        Method::new(&LEGACY_GET, super::legacy_acl::get),
        Method::new(&LEGACY_LIST, super::legacy_acl::list),
        Method::new(&LEGACY_POLICY, super::legacy_acl::get_policy),
        run::<index::ChangeTimesOf>(),
        run::<MirrorList>(),
        run::<member::ClusterStatus>(),
        run::<member::Enroll>(),
        run::<member::Expel>(),
        run::<member::Invite>(),
        run::<member::Permit>(),
        run::<member::Retire>(),
        run::<member::Revoke>(),
        run::<member::Rotate>(),
        run::<crate::features::backups::BackupList>(),
        run::<crate::features::digest::StateDigest>(),
        run::<crate::features::migration::MigrationRequest>(),
        run::<index::LeaderIndex>(),
        run::<index::ReceiptIndex>(),
        run::<autopilot::AutopilotState>(),
        run::<autopilot::ServerHealth>(),
        run::<feature_gate::FeatureGateSet>(),
        run::<raft::RaftRead>(),
        run::<raft::RaftRemove>(),
        run_as::<raft::RaftRemove>(&REMOVE_BY_ADDRESS),
        run::<raft::TransferLeader>(),
        run::<crate::features::ca::ConfigurationGet>(),
        run::<crate::features::ca::ConfigurationSet>(),
        run::<crate::features::ca::Sign>(),
        run::<crate::features::ca::SignIntermediate>(),
        Method::packed(&CaRoots::SPEC, ca_roots),
        run::<state::intention::IntentionApply>(),
        run::<state::virtual_ip::AssignManualIps>(),
        query::<state::acl::TokenRead>(),
        query::<state::acl::TokenList>(),
        query::<state::acl::TokenBatchRead>(),
        query::<state::acl::PolicyRead>(),
        query::<state::acl::PolicyList>(),
        query::<state::acl::PolicyBatchRead>(),
        query::<state::acl::RoleRead>(),
        query::<state::acl::RoleList>(),
        query::<state::acl::RoleBatchRead>(),
        query::<state::acl::BindingRuleRead>(),
        query::<state::acl::BindingRuleList>(),
        query::<state::acl::AuthMethodRead>(),
        query::<state::acl::AuthMethodList>(),
        query::<state::catalog::CatalogListNodes>(),
        query::<state::catalog::CatalogListServices>(),
        query::<state::catalog::CatalogServiceList>(),
        query::<state::catalog::CatalogServiceNodes>(),
        query::<state::catalog::CatalogServiceOwners>(),
        run::<crate::features::deregistration::DeregisterAnywhere>(),
        run::<crate::features::deregistration::TakeOrder>(),
        run::<crate::features::external::FetchChecks>(),
        run::<crate::features::external::Heartbeat>(),
        query::<state::catalog::CatalogNodeServices>(),
        query::<state::catalog::CatalogNodeServiceList>(),
        query::<state::catalog::CatalogGatewayServices>(),
        query::<state::catalog::InternalCatalogOverview>(),
        query::<state::catalog::InternalGatewayServiceDump>(),
        query::<state::catalog::InternalNodeInfo>(),
        query::<state::catalog::NodeListing>(),
        query::<state::catalog::ServiceListing>(),
        query::<state::intention::GatewayIntentions>(),
        query::<state::intention::ServiceTopology>(),
        query::<state::peering::ExportsToPeer>(),
        query::<state::catalog::InternalServiceGateways>(),
        query::<state::health::ChecksInState>(),
        query::<state::health::HealthNodeChecks>(),
        query::<state::health::HealthServiceChecks>(),
        query::<state::health::HealthServiceNodes>(),
        query::<state::intention::IntentionList>(),
        query::<state::intention::IntentionGet>(),
        query::<state::intention::IntentionMatch>(),
        query::<state::intention::IntentionCheck>(),
        query::<state::intention::IntentionUpstreams>(),
        query::<state::intention::IntentionDestinations>(),
        query::<state::discovery_chain::DiscoveryChainGet>(),
        query::<state::virtual_ip::VirtualIpGet>(),
        query::<state::peering::ImportedServices>(),
        query::<state::peering::ExportsByPeer>(),
        query::<state::peering::TrustBundleRead>(),
        query::<state::peering::TrustBundles>(),
        peerings::<state::peering::PeeringRead>(),
        peerings::<state::peering::PeeringList>(),
        run::<rpc::peering::GenerateToken>(),
        run::<rpc::peering::Establish>(),
        run::<rpc::peering::PeeringDelete>(),
        run::<rpc::peering::ExchangeSecret>(),
        run::<peering::SignForPeers>(),
        run::<state::federation_state::FederationStateRequest>(),
        query::<state::federation_state::FederationStateGet>(),
        query::<state::federation_state::FederationStateList>(),
        query::<state::federation_state::FederatedGateways>(),
        query::<state::kv::KvGet>(),
        query::<state::kv::KvList>(),
        query::<state::kv::KvKeys>(),
        query::<state::kv::mirror::KvChanges>(),
        query::<state::kv::history::KvAt>(),
        query::<state::kv::history::KvRetentions>(),
        query::<state::kv::history::KvTimeline>(),
        query::<state::kv::history::KvVersions>(),
        run::<state::kv::history::HistoryRequest>(),
        query::<state::timeline::ServiceTimeline>(),
        query::<state::timeline::VanishedServices>(),
        query::<state::session::SessionGet>(),
        query::<state::session::SessionList>(),
        query::<state::session::NodeSessions>(),
        query::<state::coordinate::CoordinateListNodes>(),
        query::<state::coordinate::CoordinateNode>(),
        query::<state::prepared_query::PreparedQueryGet>(),
        query::<state::prepared_query::PreparedQueryList>(),
        Method::packed(&PreparedQueryExecute::SPEC, execute),
        query::<state::prepared_query::PreparedQueryExecuteRemote>(),
        query::<state::prepared_query::PreparedQueryExplain>(),
        query::<state::txn::TxnRead>(),
        query::<state::usage::OperatorUsage>(),
        query::<state::autopilot::AutopilotGet>(),
        query::<state::feature_gate::FeatureGateGet>(),
        query::<state::config_entry::ConfigEntryGet>(),
        query::<state::config_entry::ConfigEntryList>(),
        query::<state::config_entry::ConfigEntryListAll>(),
        query::<state::config_entry::ConfigEntryResolveServiceConfig>(),
        query::<state::config_entry::ConfigEntryResolvedExports>(),
    ];
    writes.chain(others).collect()
}

/// Replicates a command.
fn write(spec: &'static MethodSpec, decode: Decode) -> Method {
    Method::packed(spec, move |call| async move {
        let mut command = decode_call(&call.args, decode).map_err(|error| unreadable(&error))?;
        let may = &call.may;
        assign_new_ids(&mut command, || uuid::Uuid::new_v4().to_string());
        let id = match &command {
            Command::PreparedQuery(request) => request.query.id.clone(),
            _ => String::new(),
        };

        let outcome = call.server().execute(command, call.options.sync_stamp.as_deref().copied(), &**may).await?;
        pack_outcome(&id, spec, outcome).map_err(|error| unreadable(&error))
    })
}

/// Executes a prepared query, failing over if it is configured to and no local instance is healthy.
async fn execute(call: Call) -> Result<Vec<u8>, Error> {
    let query: PreparedQueryExecute = call.read()?;
    let (may, options) = (&call.may, call.options.read_options());
    let answer = call.server().read(&query, &options, may).await?;
    let answer = fail_over(call.server(), answer, &query, &options, may).await;
    pack_answer(&query, answer, &call.datacenter).map_err(|error| unreadable(&error))
}

/// Runs an [`Endpoint`].
fn run<E: Endpoint>() -> Method
where
    Features: AsRef<E::Part>,
{
    run_as::<E>(&E::SPEC)
}

fn run_as<E: Endpoint>(spec: &'static MethodSpec) -> Method
where
    Features: AsRef<E::Part>,
{
    Method::new(spec, |call| async move {
        call.server().run(call.read::<E>()?, Features::as_ref(&call.features), &call.may).await
    })
}

fn peerings<Q: PeeringQuery>() -> Method {
    Method::packed(&Q::SPEC, |call| async move {
        let query: Q = call.read()?;
        let answer = call.features.peerings.read_peerings(&query, &call.options.read_options(), &call.may).await?;
        pack_answer(&query, answer, &call.datacenter).map_err(|error| unreadable(&error))
    })
}

async fn ca_roots(call: Call) -> Result<Vec<u8>, Error> {
    let answer = call.features.ca.ca_roots(&call.options.read_options()).await?;
    pack_answer(&CaRoots {}, answer, &call.datacenter).map_err(|error| unreadable(&error))
}

async fn renew(call: Call) -> Result<Vec<u8>, Error> {
    let (server, may) = (call.server(), &call.may);
    let renewal: Renewal = call.read()?;
    let id = if renewal.session_id.is_empty() { renewal.session } else { renewal.session_id };
    let session = server.renew_session(&id, &**may).await?;
    let meta = Meta::from(server.meta(server.state().applied(), ReadMode::Default));
    Fields::of("Sessions", &session.map(|session| vec![session]))
        .and_then(|fields| fields.and(Fields::all(&meta)?).encode())
        .map_err(|error| unreadable(&error))
}

async fn leader(call: Call) -> Result<String, Error> {
    Ok(call.server().leader_address().unwrap_or_default())
}

async fn peers(call: Call) -> Result<Vec<String>, Error> {
    let PeersQuestion { side: expected } = call.read().unwrap_or_default();
    let is_other = |expected| {
        let position = call.server().position();
        let view = position.borrow();
        match view.identity.side {
            Side::Of(own) => !continues(own, expected),
            Side::Out => true,
            // A server without a vote announces no history, but passes calls on to its leader.
            Side::Unknown => !continues(view.configuration.history_id(), expected),
        }
    };
    if expected.is_some_and(is_other) {
        return Ok(Vec::new());
    }

    Ok(call.server().raft_configuration().into_iter().map(|peer| peer.address).collect())
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RaftStats {
    last_contact: String,
    last_term: u64,
    last_index: u64,
}

async fn raft_stats(call: Call) -> Result<RaftStats, Error> {
    let stats = call.server().stats();
    let own = || (call.server().last_contact(), Position { term: stats.last_log_term, index: stats.last_log_index });
    let (silence, last) = call.features.migration.raft_stats_for_consul().unwrap_or_else(own);
    Ok(RaftStats { last_contact: GoDuration::from(silence).to_string(), last_term: last.term, last_index: last.index })
}
