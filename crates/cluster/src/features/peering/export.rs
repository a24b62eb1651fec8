//! Sends the peer each resource that it may have, and again whenever that resource changes.
//!
//! Invariants: a service is read from a state in which it is exported. Changes that follow each other faster than the
//! peer reads are sent as one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::{AbortHandle, Abortable, BoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use net::grpc::PEER_MESSAGE_BYTES_MAX;
use prost::Message as _;
use server::wall_clock;
use sha2::{Digest as _, Sha256};
use state::catalog::CheckServiceNode;
use state::peering::PROXY_SUFFIX;
use state::{Index, ReadSet, State};
use tokio::sync::mpsc;
use tonic::Status;

use super::message::{Any, Instances, Kind, Payload, Texts, UPSERT, Update, encode_instance};
use super::session::Session;

/// With a wildcard, each registration may change the list, and reading it walks the catalog.
const LIST_PAUSE: Duration = Duration::from_millis(50);
/// Leaves room for the fields around the instances.
const INSTANCES_BYTES_MAX: usize = PEER_MESSAGE_BYTES_MAX - (64 << 10);
/// The tag and the length of one instance.
const INSTANCE_OVERHEAD: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    List,
    Service(String),
    Proxies(String),
    Roots,
    Addresses,
}

impl Resource {
    fn kind_and_name(&self) -> (Kind, String) {
        match self {
            Resource::List => (Kind::List, "exported-service-list".to_owned()),
            Resource::Service(name) => (Kind::Service, name.clone()),
            Resource::Proxies(name) => (Kind::Service, format!("{name}{PROXY_SUFFIX}")),
            Resource::Roots => (Kind::Roots, "roots".to_owned()),
            Resource::Addresses => (Kind::Addresses, "server-addrs".to_owned()),
        }
    }

    fn of_service(name: &str) -> [Resource; 2] {
        [Resource::Service(name.to_owned()), Resource::Proxies(name.to_owned())]
    }
}

/// A resource that the peer may have.
#[derive(Default)]
struct Offered {
    /// The hash of what was sent last.
    sent: Option<[u8; 32]>,
    watch: Option<AbortHandle>,
}

impl Drop for Offered {
    fn drop(&mut self) {
        self.watch.iter().for_each(AbortHandle::abort);
    }
}

struct Exports<'a> {
    session: &'a Session,
    offered: BTreeMap<Resource, Offered>,
    due: VecDeque<Resource>,
    watches: FuturesUnordered<Abortable<BoxFuture<'static, Resource>>>,
    /// The exported services, and the version of the config entry that they come from.
    names: BTreeSet<String>,
    version: Index,
}

impl Session {
    pub(super) async fn export(&self, mut subscriptions: mpsc::Receiver<Kind>) -> Result<Infallible, Status> {
        let mut exports = Exports {
            session: self,
            offered: BTreeMap::new(),
            due: VecDeque::new(),
            watches: FuturesUnordered::new(),
            names: BTreeSet::new(),
            version: Index(0),
        };
        let mut nonce = 0_u64;
        loop {
            let Some(resource) = exports.due.pop_front() else {
                tokio::select! {
                    Some(kind) = subscriptions.recv() => exports.subscribe(kind),
                    Some(touched) = exports.watches.next() => exports.due.extend(touched),
                    else => std::future::pending().await,
                }
                continue;
            };
            if let Some(update) = exports.evaluate(resource) {
                nonce += 1;
                self.outbox.send(Payload::Update(Update { nonce: format!("{nonce:08x}"), ..update })).await?;
                self.note(|link| link.status.last_send = Some(wall_clock().into()));
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}

impl Exports<'_> {
    fn subscribe(&mut self, kind: Kind) {
        match kind {
            // Compat: the list comes with the services.
            Kind::List => {}
            Kind::Service => self.offer(Resource::List),
            Kind::Roots => self.offer(Resource::Roots),
            Kind::Addresses => self.offer(Resource::Addresses),
        }
    }

    fn offer(&mut self, resource: Resource) {
        self.offered.insert(resource.clone(), Offered::default());
        self.due.push_back(resource);
    }

    /// Reads a resource and watches it. `None` if the peer has this content already, or may not have it.
    fn evaluate(&mut self, mut resource: Resource) -> Option<Update> {
        self.offered.get(&resource)?;
        let (state, mut seen) = (self.session.peerings.server.state(), ReadSet::default());
        if matches!(resource, Resource::Service(_) | Resource::Proxies(_)) && state.exports_version() != self.version {
            self.due.push_front(std::mem::replace(&mut resource, Resource::List));
        }
        let content = self.read(&resource, &state, &mut seen);
        let (changes, touched) = (self.session.peerings.server.watch(&seen, &state), resource.clone());
        let (watch, handle) = abortable(
            async move {
                changes.touched().await;
                if touched == Resource::List {
                    tokio::time::sleep(LIST_PAUSE).await;
                }
                touched
            }
            .boxed(),
        );
        self.watches.push(watch);
        let offered = self.offered.get_mut(&resource)?;
        offered.watch.replace(handle).inspect(AbortHandle::abort);
        let (content, (kind, name)) = (content?, resource.kind_and_name());
        let hash = Sha256::digest(&content).into();
        (offered.sent.replace(hash) != Some(hash)).then(|| Update {
            url: kind.url().to_owned(),
            name,
            content: Some(Any { url: kind.url().to_owned(), value: content.into() }),
            operation: UPSERT,
            ..Update::default()
        })
    }

    fn read(&mut self, resource: &Resource, state: &State, seen: &mut ReadSet) -> Option<Vec<u8>> {
        let (peer, datacenter) = (&self.session.peering.name, &self.session.peerings.server.config().datacenter);
        Some(match resource {
            Resource::List => {
                self.follow_list(state.exported_to(peer, seen).into_iter().map(str::to_owned).collect());
                self.version = state.exports_version();
                Texts { texts: self.names.iter().cloned().collect() }.encode_to_vec()
            }
            Resource::Service(name) => instances(name, &state.exported_instances(name, seen)),
            Resource::Proxies(name) => instances(name, &state.exported_proxies(name, peer, datacenter, seen)),
            Resource::Roots => state.own_trust_bundle(seen)?.encode_to_vec(),
            // Without any address, the peer could never dial again.
            Resource::Addresses => {
                let texts = Some(state.addresses_for_peers(seen)).filter(|all| !all.is_empty())?;
                // During a migration, the list may lack Consul's servers. The peer needs them after a roll-back.
                if state.migration().is_some() && !state.peers_through_gateways(seen) {
                    return None;
                }
                Texts { texts }.encode_to_vec()
            }
        })
    }

    /// The peer removes the services that leave the list.
    fn follow_list(&mut self, names: BTreeSet<String>) {
        let before = std::mem::take(&mut self.names);
        for gone in before.difference(&names).flat_map(|name| Resource::of_service(name)) {
            self.offered.remove(&gone);
        }
        names.difference(&before).flat_map(|name| Resource::of_service(name)).for_each(|new| self.offer(new));
        self.session.note(|link| link.status.exported_services = names.iter().cloned().collect());
        self.names = names;
    }
}

/// As many instances as fit into a message.
fn instances(service: &str, rows: &[CheckServiceNode]) -> Vec<u8> {
    let mut bytes = 0;
    let fitting = rows.iter().map(encode_instance).take_while(|encoded| {
        bytes += encoded.len() + INSTANCE_OVERHEAD;
        bytes <= INSTANCES_BYTES_MAX
    });
    let instances = Instances { encoded: fitting.collect() };
    let left_out = rows.len() - instances.encoded.len();
    if left_out > 0 {
        tracing::error!(target: "agent.server.peering", service, left_out, "a service has too many instances to export");
    }
    instances.encode_to_vec()
}
