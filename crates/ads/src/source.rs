//! Keeps one input current, with blocking queries where there are any.
//!
//! Invariants: a value stays while the servers cannot be reached. Subscribers wake only if the value has changed. At a
//! client agent, a value that decides about access is first read from the leader, and is never replaced by an older one.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, Secret};
use agent::{Agent, LeafRequest, LeafSubject, Watched};
use cluster::route::follow::{Failure, Follow};
use cluster::rpc::RpcQuery;
use cluster::{Backoff, Cluster, Error, LocalServer};
use futures_util::future::BoxFuture;
use go::Case as _;
use server::{QueryResult, ReadMode, ReadOptions, Server};
use state::catalog::{
    CatalogGatewayServices, CatalogServiceList, CompoundName, DumpQuery, InternalServiceDump, InternalServiceGateways,
    MeshGateway, NodesQuery, ServiceQuery,
};
use state::config_entry::{ConfigEntryGet, ConfigEntryResolveServiceConfig, UpstreamName};
use state::discovery_chain::{DiscoveryChainGet, Overrides};
use state::federation_state::FederatedGateways;
use state::health::HealthServiceNodes;
use state::intention::{IntentionDestinations, IntentionMatch, IntentionUpstreams};
use state::peering::{ExportsByPeer, ImportedServices, PeeringList, TrustBundleRead, TrustBundles};
use state::prepared_query::PreparedQueryExecute;
use state::{Index, Query};
use tokio::sync::watch;
use wire::duration::GoDuration;
use xds::input::{Content, Input, Reading};

use crate::contact::Contact;

/// How long a query blocks. This bounds how long a server that is cut off from its leader can hide a change from a proxy.
const WAIT: Duration = Duration::from_secs(60);
/// The same for gRPC clients and another datacenter. A probe might reach another server there than the query has.
const REMOTE_WAIT: Duration = Duration::from_secs(10);
/// Once there is a value, only a server that has heard from the leader within this time may replace it.
pub(crate) const STALE_MAX: Duration = Duration::from_secs(10);
/// The interval for inputs without blocking queries.
const POLL: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff { min: Duration::from_millis(100), max: POLL };

/// Runs until it is dropped.
type Following<'a> = BoxFuture<'a, Infallible>;

/// Tells whether a token may read all of a value.
type Permission = Arc<dyn Fn(&dyn Authorizer) -> bool + Send + Sync>;
/// A value that was read without a token comes with its permission.
type Read = (Reading, Option<Permission>);

/// The state of a watch.
#[derive(Clone, Default)]
pub(crate) struct Value {
    pub reading: Reading,
    permission: Option<Permission>,
    /// Counts the changes.
    version: u64,
}

impl Value {
    pub(crate) fn is_pending(&self) -> bool {
        self.version == 0
    }

    /// Only for values of the same watch.
    pub(crate) fn is_same(&self, other: &Value) -> bool {
        self.version == other.version
    }

    pub(crate) fn is_readable(&self, may: &dyn Authorizer) -> bool {
        self.permission.as_ref().is_none_or(|is_granted| is_granted(may))
    }
}

pub(crate) struct Source {
    pub agent: Agent,
    pub contact: Arc<Contact>,
    /// `None` reads for all proxies: see [`Source::can_share`].
    pub token: Option<Secret>,
    pub input: Input,
    pub value: watch::Sender<Value>,
}

impl Source {
    /// Whether this agent can read an input without a token, and tell afterwards which tokens may see the result.
    pub(crate) fn can_share(agent: &Agent, input: &Input) -> bool {
        let is_local = agent.cluster().answering_server().is_some();
        match input {
            Input::Roots => true,
            Input::MeshInstances { datacenter, .. } | Input::MeshGateways { datacenter } => {
                is_local && *datacenter == agent.settings().datacenter
            }
            Input::Defaults { .. }
            | Input::Entry { .. }
            | Input::Intentions { .. }
            | Input::AllowedUpstreams { .. }
            | Input::AllowedDestinations { .. }
            | Input::TerminatingGateways { .. }
            | Input::Chain { .. }
            | Input::Instances { .. }
            | Input::TrustBundles { .. }
            | Input::TrustBundle { .. }
            | Input::PeerInstances { .. }
            | Input::Imports
            | Input::GatewayServices { .. } => is_local,
            Input::GatewayLeaf
            | Input::Exports
            | Input::PeerServers
            | Input::FederatedGateways
            | Input::Leaf { .. }
            | Input::PreparedQuery { .. }
            | Input::ProxylessChain { .. }
            | Input::ProxylessInstances { .. }
            | Input::Services
            | Input::Datacenters => false,
        }
    }

    pub(crate) fn follow(&self) -> Following<'_> {
        let of = |service_name, connect| ServiceQuery { service_name, connect, ..ServiceQuery::default() };
        match self.input.clone() {
            Input::Roots => self.mirror(self.agent.watch_roots(), |roots| Content::Roots {
                trust_domain: roots.trust_domain.clone(),
                pem: roots.trust_bundle(),
            }),
            Input::Leaf { service, dns_names } => self.leaf(LeafSubject::Service(service), dns_names),
            Input::GatewayLeaf => self.leaf(LeafSubject::MeshGateway, Vec::new()),
            Input::Defaults { service, mode, gateway_mode, upstreams } => {
                let named = |(peer, name)| UpstreamName { service_name: CompoundName { name }, peer };
                let upstream_service_names = upstreams.into_iter().map(named).collect();
                let mesh_gateway = MeshGateway { mode: gateway_mode };
                let query =
                    ConfigEntryResolveServiceConfig { name: service, mesh_gateway, mode, upstream_service_names };
                self.block(query, |defaults| Content::Defaults(Box::new(defaults)))
            }
            Input::Entry { kind, name } => self.block(ConfigEntryGet { kind: kind.to_owned(), name }, Content::Entry),
            Input::Intentions { service } => {
                self.block(IntentionMatch::destination(&service), |lists| Content::Intentions(lists.concat()))
            }
            Input::AllowedUpstreams { service } => self.block(IntentionUpstreams { service_name: service }, names),
            Input::AllowedDestinations { service } => {
                self.block(IntentionDestinations(IntentionUpstreams { service_name: service }), names)
            }
            Input::TerminatingGateways { service } => {
                let service_kind = "terminating-gateway".to_owned();
                self.block(InternalServiceGateways { service_name: service, service_kind }, Content::Instances)
            }
            Input::Chain { service, datacenter, protocol, gateway_mode, connect_timeout_ms } => {
                let connect_timeout = GoDuration(connect_timeout_ms.saturating_mul(1_000_000));
                let overrides =
                    Overrides { mesh_gateway: MeshGateway { mode: gateway_mode }, protocol, connect_timeout };
                self.block(DiscoveryChainGet::new(&service, &datacenter, overrides), |chain| {
                    Content::Chain(Box::new(chain))
                })
            }
            Input::MeshInstances { service, .. } => {
                self.block(HealthServiceNodes(of(service, true)), Content::Instances)
            }
            Input::Instances { service } => self.block(HealthServiceNodes(of(service, false)), Content::Instances),
            Input::ProxylessInstances { service, is_mesh, .. } => {
                self.discover(HealthServiceNodes(of(service.lower_case(), is_mesh)), Content::Instances)
            }
            Input::ProxylessChain { service } => {
                let query = DiscoveryChainGet::new(&service, &self.agent.settings().datacenter, Overrides::default());
                self.discover(query, |chain| Content::Chain(Box::new(chain)))
            }
            Input::MeshGateways { .. } => {
                let query = DumpQuery {
                    service_kind: "mesh-gateway".to_owned(),
                    use_service_kind: true,
                    nodes_only: true,
                    ..DumpQuery::default()
                };
                self.block(InternalServiceDump(query), Content::Instances)
            }
            Input::GatewayServices { gateway } => {
                self.block(CatalogGatewayServices(of(gateway, false)), Content::GatewayServices)
            }
            Input::Services => self
                .block(CatalogServiceList(NodesQuery::default()), |names| Content::Names(names.into_iter().collect())),
            Input::TrustBundles { service } => {
                let query = TrustBundles { service_name: service, kind: String::new() };
                self.block(query, |found| Content::TrustBundles(found.bundles))
            }
            Input::TrustBundle { peer } => {
                self.block(TrustBundleRead { name: peer }, |found| Content::TrustBundles(Vec::from_iter(found.bundle)))
            }
            Input::PeerInstances { service, peer } => self
                .block(HealthServiceNodes(ServiceQuery { peer_name: peer, ..of(service, true) }), Content::Instances),
            Input::Imports => self.block(ImportedServices {}, |services| {
                Content::Pairs(services.iter().map(|own| (own.peer().to_owned(), own.service().to_owned())).collect())
            }),
            Input::Exports => self.block(ExportsByPeer {}, |peers| {
                pairs(peers.into_iter().map(|(peer, services)| (peer, services.into_iter().map(|own| own.name))))
            }),
            Input::PeerServers => self.block(PeeringList {}, |found| {
                let active = found.peerings.iter().filter(|peering| peering.is_active());
                pairs(active.map(|own| (own.peer_server_name.clone(), own.addresses_to_dial().iter().cloned())))
            }),
            Input::FederatedGateways => self.block(FederatedGateways {}, Content::ByDatacenter),
            Input::PreparedQuery { name, .. } => self.repeat(POLL, move |_| self.execute(name.clone())),
            Input::Datacenters => self.repeat(POLL, |_| async {
                let mut names = self.agent.datacenters().await?;
                names.sort();
                Ok((Index(0), (known(Content::Names(names)), None)))
            }),
        }
    }

    fn leaf(&self, subject: LeafSubject, dns_names: Vec<String>) -> Following<'_> {
        let leaf =
            self.agent.watch_leaf(LeafRequest { subject, token: self.token.clone().unwrap_or_default(), dns_names });
        self.mirror(leaf, |leaf| Content::Leaf {
            certificate: leaf.cert_pem.clone(),
            key: leaf.private_key_pem.clone(),
        })
    }

    /// The cluster that has the input, and the authorizer to ask it with.
    async fn cluster(&self) -> Result<(Cluster, Arc<dyn Authorizer>), Error> {
        let cluster = self.agent.cluster();
        match (&self.token, self.other_datacenter()) {
            (None, _) => Ok((cluster.clone(), Arc::new(AllowAll))),
            (Some(token), Some(datacenter)) => Ok(cluster.forward_to(datacenter, token)),
            (Some(token), None) => Ok((cluster.clone(), cluster.on_behalf_of(token).await?)),
        }
    }

    fn other_datacenter(&self) -> Option<&String> {
        match &self.input {
            Input::MeshInstances { datacenter, .. }
            | Input::MeshGateways { datacenter }
            | Input::ProxylessInstances { datacenter, .. }
            | Input::PreparedQuery { datacenter, .. } => {
                Some(datacenter).filter(|name| **name != self.agent.settings().datacenter)
            }
            _ => None,
        }
    }

    fn block<Q: RpcQuery<Answer: Clone>>(&self, query: Q, content: fn(Q::Answer) -> Content) -> Following<'_> {
        self.repeat(Duration::ZERO, move |index| {
            let query = query.clone();
            let mut options = ReadOptions::blocking(index, Some(WAIT), ReadMode::Stale, &mut rand::rng());
            options.max_stale =
                matches!(self.value.borrow().reading, Reading::Known(_) | Reading::Stale(_)).then_some(STALE_MAX);
            async move {
                let (cluster, may) = self.cluster().await?;
                let sharing = cluster.server().filter(|_| self.token.is_none());
                let found = match sharing {
                    // Another server would need a token.
                    Some(server) => Server::read(server, &query, &options, &may).await.map_err(Error::from),
                    None if cluster.answering_server().is_none() && self.input.decides_access() => {
                        read_forward(&cluster, &query, &options, &may).await
                    }
                    None => cluster.read(&query, &options, &may).await,
                };
                match found {
                    Err(error) => Ok((Index(0), (known(self.without_feature(error)?), None))),
                    Ok(found) => {
                        let permission = sharing.map(|server| permission(server.clone(), query, found.answer.clone()));
                        Ok((found.meta.index, (known(content(found.answer)), permission)))
                    }
                }
            }
        })
    }

    /// Like `block`, but a client agent answers from its memory if no server can.
    fn discover<Q: RpcQuery>(&self, query: Q, content: fn(Q::Answer) -> Content) -> Following<'_> {
        let is_remote = self.other_datacenter().is_some();
        let wait = if is_remote { REMOTE_WAIT } else { WAIT };

        self.repeat(Duration::ZERO, move |index| {
            let query = query.clone();
            let options = ReadOptions::blocking(index, Some(wait), ReadMode::Stale, &mut rand::rng());
            async move {
                let (cluster, may) = self.cluster().await?;
                // A client gives up on its first response after 15 s.
                let cluster = if cluster.is_in_outage() { cluster.prompt() } else { cluster };
                let read = cluster::Read { query: &query, options: &options, may: &may, key: None };
                let mut found = match cluster.read_for_client(&read, cluster::Leeway::default()).await {
                    Ok(found) => found.answer.decoded(&query)?.of::<Q>(),
                    Err(error) => return Ok((Index(0), (known(self.without_feature(error)?), None))),
                };

                if is_remote && !found.meta.known_leader && found.meta.index <= index {
                    // That server may be cut off. A read that needs the leader also moves later reads to another one.
                    found = cluster.read(&query, &ReadOptions::default(), &may).await.unwrap_or(found);
                }

                let reading = if found.meta.known_leader { Reading::Known } else { Reading::Stale };
                Ok((found.meta.index, (reading(Arc::new(content(found.answer))), None)))
            }
        })
    }

    /// The empty value of the input, if the error says that the servers lack its feature or have turned it off.
    fn without_feature(&self, error: Error) -> Result<Content, Error> {
        let is_unsupported = matches!(error, Error::Unsupported(_));
        let is_off = is_unsupported || matches!(error, Error::UnknownMethod(_) | Error::PeeringDisabled);
        Ok(match &self.input {
            Input::Entry { .. } if is_unsupported => Content::Entry(None),
            Input::AllowedDestinations { .. } if is_unsupported => Content::Names(Vec::new()),
            Input::TrustBundles { .. } | Input::TrustBundle { .. } if is_off => Content::TrustBundles(Vec::new()),
            Input::Imports | Input::Exports | Input::PeerServers if is_off => Content::Pairs(Vec::new()),
            Input::FederatedGateways if is_off => Content::ByDatacenter(BTreeMap::new()),
            Input::ProxylessChain { service } if is_off || error.is_mesh_disabled() => {
                Content::default_chain(service, &self.agent.settings().datacenter).ok_or(error)?
            }
            _ => return Err(error),
        })
    }

    async fn execute(&self, name: String) -> Result<(Index, Read), Error> {
        let mut query =
            PreparedQueryExecute { query_id_or_name: name, connect: true, ..PreparedQueryExecute::default() };
        query.agent.node.clone_from(&self.agent.settings().node_name);
        query.agent.datacenter.clone_from(&self.agent.settings().datacenter);
        let (cluster, may) = self.cluster().await?;
        let mut rows = match cluster.execute(&query, &ReadOptions::default(), &may, cluster::Leeway::default()).await {
            Err(Error::Refused(state::Error::NotFound(_))) => Vec::new(),
            found => found?.answer.answer.nodes,
        };
        // Results are shuffled.
        rows.sort_by(|one, other| (&one.node.node, &one.service.id).cmp(&(&other.node.node, &other.service.id)));
        Ok((Index(0), (known(Content::Instances(rows)), None)))
    }

    /// Calls `read` again and again, with the index that it returned last, and with this pause between results.
    fn repeat<'a, F>(&'a self, pause: Duration, read: impl Fn(Index) -> F + Send + Sync + 'a) -> Following<'a>
    where
        F: Future<Output = Result<(Index, Read), Error>> + Send,
    {
        Box::pin(async move {
            let mut follow = Follow::new(BACKOFF).pausing(pause);
            let is_probed = self.input.is_discovery() && self.other_datacenter().is_none();
            let mut moves = if is_probed { self.contact.subscribe(self.agent.cluster()) } else { None };

            loop {
                let result = tokio::select! {
                    biased;
                    result = follow.next(&read) => result,
                    Some(()) = async { moves.as_mut()?.changed().await.ok() } => continue,
                };
                match result {
                    Ok((reading, permission)) => self.publish(reading, permission),
                    Err(Failure { error, count, .. }) => self.fail(&error, count == 1),
                }
            }
        })
    }

    /// Follows a value that the agent keeps current.
    fn mirror<T: Send + Sync + 'static>(&self, mut watched: Watched<T>, content: fn(&T) -> Content) -> Following<'_> {
        Box::pin(async move {
            watched.mark_changed();
            let mut has_failed = false;
            while watched.changed().await.is_ok() {
                let Some(result) = watched.borrow_and_update().clone() else { continue };
                match &result {
                    Ok(value) => self.publish(known(content(value)), None),
                    Err(error) => self.fail(error, !has_failed),
                }
                has_failed = result.is_err();
            }
            // The agent is stopping.
            std::future::pending().await
        })
    }

    /// Only the first of a series of failures is logged.
    fn fail(&self, error: &Error, is_first: bool) {
        if is_first && self.input.is_discovery() {
            tracing::warn!(target: "agent.grpc", input = ?self.input, %error, "failed to read data for gRPC clients");
        } else if is_first {
            tracing::warn!(target: "agent.envoy", input = ?self.input, %error, "failed to read data for a proxy");
        }
        let last = self.value.borrow().reading.clone();
        let reading = match last {
            _ if error.lacks_permission() => Reading::Denied,
            // As in DNS, a deleted token finds nothing.
            _ if self.input.is_discovery() && error.is_unknown_token() => Reading::Denied,
            Reading::Pending | Reading::Failed if error.is_broken_chain() => Reading::Broken,
            Reading::Pending => Reading::Failed,
            Reading::Known(content) if self.other_datacenter().is_some() => Reading::Stale(content),
            _ => return,
        };
        self.publish(reading, None);
    }

    fn publish(&self, reading: Reading, permission: Option<Permission>) {
        self.value.send_if_modified(|value| {
            let has_changed = value.reading != reading;
            if has_changed {
                *value = Value { reading, permission, version: value.version + 1 };
            }
            has_changed
        });
    }
}

/// Asks the leader unless another server has at least the index of the last value. The proxy may be older than this watch.
async fn read_forward<Q: RpcQuery>(
    cluster: &Cluster,
    query: &Q,
    options: &ReadOptions,
    may: &Arc<dyn Authorizer>,
) -> Result<QueryResult<Q::Answer>, Error> {
    if !options.min_index.is_zero() {
        let found = cluster.read(query, options, may).await?;
        if found.meta.index >= options.min_index {
            return Ok(found);
        }
    }
    cluster.read(query, &ReadOptions::default(), may).await
}

fn known(content: Content) -> Reading {
    Reading::Known(Arc::new(content))
}

fn pairs(groups: impl Iterator<Item = (String, impl Iterator<Item = String>)>) -> Content {
    Content::Pairs(groups.flat_map(|(key, values)| values.map(move |value| (key.clone(), value))).collect())
}

fn names(services: Vec<CompoundName>) -> Content {
    Content::Names(services.into_iter().map(|service| service.name).collect())
}

fn permission<Q: Query<Answer: Clone>>(server: LocalServer, query: Q, answer: Q::Answer) -> Permission {
    Arc::new(move |may| query.authorize(&server.state(), may).is_ok() && !query.redact(&mut answer.clone(), may))
}
