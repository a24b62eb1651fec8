//! Keeps one input current, with blocking queries where there are any.
//!
//! Invariants: a value stays while the servers cannot be reached. Subscribers wake only if the value has changed.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Secret};
use agent::{Agent, LeafRequest, Watched};
use cluster::follow::{Failure, Follow};
use cluster::rpc::RpcQuery;
use cluster::{Backoff, Cluster, Error};
use futures_util::future::BoxFuture;
use server::{ReadMode, ReadOptions};
use state::Index;
use state::catalog::{
    CatalogGatewayServices, CatalogServiceList, CompoundName, DumpQuery, InternalServiceDump, MeshGateway, NodesQuery,
    ServiceQuery,
};
use state::config_entry::{ConfigEntryGet, ConfigEntryResolveServiceConfig, UpstreamName};
use state::discovery_chain::{DiscoveryChainGet, Overrides};
use state::health::HealthServiceNodes;
use state::intention::{IntentionMatch, IntentionUpstreams};
use state::prepared_query::PreparedQueryExecute;
use tokio::sync::watch;
use wire::duration::GoDuration;
use xds::input::{Content, Input, Reading};

/// How long a query blocks. This bounds how long a server that is cut off from its leader can hide a change.
const WAIT: Duration = Duration::from_secs(60);
/// Once there is a value, only a server that has heard from the leader within this time may replace it.
const STALE_MAX: Duration = Duration::from_secs(10);
/// The interval for inputs without blocking queries.
const POLL: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff { min: Duration::from_millis(100), max: POLL };

/// Runs until it is dropped.
type Following<'a> = BoxFuture<'a, Infallible>;

pub(crate) struct Source {
    pub agent: Agent,
    pub token: Secret,
    pub input: Input,
    pub reading: watch::Sender<Reading>,
}

impl Source {
    pub(crate) fn follow(&self) -> Following<'_> {
        let of = |service_name, connect| ServiceQuery { service_name, connect, ..ServiceQuery::default() };
        match self.input.clone() {
            Input::Roots => self.mirror(self.agent.watch_roots(), |roots| Content::Roots {
                trust_domain: roots.trust_domain.clone(),
                pem: roots.trust_bundle(),
            }),
            Input::Leaf { service, dns_names } => {
                let leaf = self
                    .agent
                    .watch_leaf(LeafRequest { dns_names, ..LeafRequest::service(&service, self.token.clone()) });
                self.mirror(leaf, |leaf| Content::Leaf {
                    certificate: leaf.cert_pem.clone(),
                    key: leaf.private_key_pem.clone(),
                })
            }
            Input::Defaults { service, mode, gateway_mode, upstreams } => {
                let named = |name| UpstreamName { service_name: CompoundName { name }, peer: String::new() };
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
            Input::AllowedUpstreams { service } => self
                .block(IntentionUpstreams { service_name: service }, |services| {
                    Content::Names(services.into_iter().map(|service| service.name).collect())
                }),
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
            Input::PreparedQuery { name, .. } => self.repeat(POLL, move |_| self.execute(name.clone())),
            Input::Datacenters => self.repeat(POLL, |_| async {
                let mut names = self.agent.datacenters().await?;
                names.sort();
                Ok((Index(0), Content::Names(names)))
            }),
        }
    }

    /// The cluster that has the input, and the authorizer to ask it with.
    async fn cluster(&self) -> Result<(Cluster, Arc<dyn Authorizer>), Error> {
        let cluster = self.agent.cluster();
        match self.other_datacenter() {
            Some(datacenter) => Ok(cluster.forward_to(datacenter, &self.token)),
            None => Ok((cluster.clone(), cluster.on_behalf_of(&self.token).await?)),
        }
    }

    fn other_datacenter(&self) -> Option<&String> {
        match &self.input {
            Input::MeshInstances { datacenter, .. }
            | Input::MeshGateways { datacenter }
            | Input::PreparedQuery { datacenter, .. } => {
                Some(datacenter).filter(|name| **name != self.agent.settings().datacenter)
            }
            _ => None,
        }
    }

    fn block<Q: RpcQuery>(&self, query: Q, content: fn(Q::Answer) -> Content) -> Following<'_> {
        self.repeat(Duration::ZERO, move |index| {
            let query = query.clone();
            let mut options = ReadOptions::blocking(index, Some(WAIT), ReadMode::Stale, &mut rand::rng());
            options.max_stale =
                matches!(*self.reading.borrow(), Reading::Known(_) | Reading::Stale(_)).then_some(STALE_MAX);
            async move {
                let (cluster, may) = self.cluster().await?;
                match (cluster.read(&query, &options, &may).await, &self.input) {
                    // Servers that do not know a kind have no such entry.
                    (Err(Error::Unsupported(_)), Input::Entry { .. }) => Ok((Index(0), Content::Entry(None))),
                    (found, _) => found.map(|found| (found.meta.index, content(found.answer))),
                }
            }
        })
    }

    async fn execute(&self, name: String) -> Result<(Index, Content), Error> {
        let mut query =
            PreparedQueryExecute { query_id_or_name: name, connect: true, ..PreparedQueryExecute::default() };
        query.agent.node.clone_from(&self.agent.settings().node_name);
        query.agent.datacenter.clone_from(&self.agent.settings().datacenter);
        let (cluster, may) = self.cluster().await?;
        let mut rows = match cluster.execute(&query, &ReadOptions::default(), &may).await {
            Err(Error::Refused(state::Error::NotFound(_))) => Vec::new(),
            found => found?.answer.nodes,
        };
        // Results are shuffled.
        rows.sort_by(|one, other| (&one.node.node, &one.service.id).cmp(&(&other.node.node, &other.service.id)));
        Ok((Index(0), Content::Instances(rows)))
    }

    /// Calls `read` again and again, with the index that it returned last, and with this pause between results.
    fn repeat<'a, F>(&'a self, pause: Duration, read: impl Fn(Index) -> F + Send + Sync + 'a) -> Following<'a>
    where
        F: Future<Output = Result<(Index, Content), Error>> + Send,
    {
        Box::pin(async move {
            let mut follow = Follow::new(BACKOFF).pausing(pause);
            loop {
                match follow.next(&read).await {
                    Ok(content) => self.publish(Reading::Known(Arc::new(content))),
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
                    Ok(value) => self.publish(Reading::Known(Arc::new(content(value)))),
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
        if is_first {
            tracing::warn!(target: "agent.envoy", input = ?self.input, %error, "failed to read data for a proxy");
        }
        let last = self.reading.borrow().clone();
        self.publish(match last {
            _ if error.lacks_permission() => Reading::Denied,
            Reading::Pending | Reading::Failed if error.is_broken_chain() => Reading::Broken,
            Reading::Pending => Reading::Failed,
            Reading::Known(content) if self.other_datacenter().is_some() => Reading::Stale(content),
            _ => return,
        });
    }

    fn publish(&self, new: Reading) {
        self.reading.send_if_modified(|reading| std::mem::replace(reading, new) != *reading);
    }
}
