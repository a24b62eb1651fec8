//! The server in this process, together with the parts that serve the cluster's methods.
//!
//! Not here: the route to it (`call.rs`). These functions execute a request that has arrived.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use acl::Authorizer;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use server::{CacheableResult, QueryResult, ReadOptions, Registration, Server};
use state::{Command, Outcome, ReadSet, State};

use super::endpoint::Endpoint;
use super::federation::{Federation, FederationSettings};
use super::router::{Leader, View};
use super::servers::Vetter;
use crate::Error;
use crate::features::backups::{BackupSettings, Backups};
use crate::features::ca::{Ca, CaSettings};
use crate::features::coordinates::{CoordinateBatches, Coordinates};
use crate::features::deregistration::Orders;
use crate::features::external::External;
use crate::features::migration::Migration;
use crate::features::mirror::{Mirror, Mirrors};
use crate::features::peering::{PeeringSettings, Peerings};
use crate::features::{replication, streaming};
use crate::rpc::audit::{self, Object};
use crate::rpc::{self, AnyRpcQuery, RpcClient, RpcQuery, limits};
use crate::tokens::auth_method;

/// The settings of a server's part in the cluster.
#[derive(Default)]
pub struct Settings {
    pub federation: FederationSettings,
    /// Keys that are copied from other datacenters.
    pub mirrors: Vec<Mirror>,
    pub ca: CaSettings,
    pub coordinates: CoordinateBatches,
    pub peering: PeeringSettings,
    pub backups: BackupSettings,
}

/// The server in this process. Clones are handles to the same one.
#[derive(Clone)]
pub struct LocalServer {
    pub(crate) parts: Arc<Parts>,
}

pub(crate) struct Parts {
    pub server: Server,
    /// For calls to the other servers of this datacenter.
    pub client: RpcClient,
    pub vetter: Vetter,
    /// Whether this server has left the cluster and is about to stop.
    has_left: AtomicBool,
    pub times_all_calls: AtomicBool,
    pub request_limiter: limits::RequestLimiter,
    pub verifier: auth_method::Verifier,
    pub feeds: streaming::Feeds,
    pub federation: Federation,
    /// The progress of replication from the primary datacenter.
    pub replicated: replication::Replicated,
    pub mirrors: Mirrors,
    pub ca: Ca,
    pub coordinates: Coordinates,
    pub migration: Migration,
    pub peerings: Peerings,
    pub orders: Orders,
    pub backups: Backups,
    pub external: External,
    pub unsynced: parking_lot::Mutex<crate::features::unsynced::Inquiry>,
}

impl Deref for LocalServer {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.parts.server
    }
}

impl LocalServer {
    #[must_use]
    pub fn new(server: Server, client: RpcClient, settings: Settings) -> Self {
        let parts = Parts {
            vetter: Vetter::default(),
            has_left: AtomicBool::new(false),
            times_all_calls: AtomicBool::new(false),
            request_limiter: limits::RequestLimiter::default(),
            verifier: auth_method::Verifier::default(),
            feeds: streaming::Feeds::default(),
            migration: Migration::new(server.config(), settings.federation.lookups.another()),
            federation: Federation::new(settings.federation, client.clone()),
            replicated: replication::Replicated::default(),
            mirrors: Mirrors::new(settings.mirrors),
            ca: Ca::new(settings.ca),
            coordinates: Coordinates::new(server.clone(), settings.coordinates),
            peerings: Peerings::new(settings.peering),
            orders: Orders::default(),
            external: External::default(),
            unsynced: parking_lot::Mutex::default(),
            backups: Backups::new(settings.backups),
            server,
            client,
        };
        LocalServer { parts: Arc::new(parts) }
    }

    /// Notes that this server has left the cluster. Calls stop waiting for a leader here, so that their agents can repeat
    /// them at another server.
    pub fn mark_left(&self) {
        self.parts.has_left.store(true, Ordering::Relaxed);
    }

    pub(crate) fn view(&self) -> View<'static> {
        let leads = self.is_leader();
        let leader = match (!leads).then(|| self.leader()) {
            None => Leader::This,
            Some(_) if self.relays() => self.relay_leader(),
            Some(Some(leader)) if leader.id == self.node_id() => Leader::This,
            Some(leader) => {
                leader.and_then(|peer| self.address_of(&peer).parse().ok()).map_or(Leader::Unknown, Leader::Other)
            }
        };
        View::Server { leads, leader, has_left: self.parts.has_left.load(Ordering::Relaxed) }
    }

    /// Like [`Server::write`], but refuses to modify keys that are mirrored from another datacenter. During a
    /// migration, it also refuses what Consul lacks.
    pub(crate) fn write<'a>(
        &'a self,
        command: Command,
        may: &'a dyn Authorizer,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        audit::report(|| Object::of_command(&command));
        let timer = self.time_call(rpc::spec_of(&command), None);
        let permitted = self.require_consul_support(&command).and_then(|()| Ok(self.parts.mirrors.refuse(&command)?));
        let proposed = permitted.map(|()| self.parts.server.write(command, may));
        Box::pin(async move { Ok(proposed?.await.inspect(|_| timer.succeeded())?) })
    }

    /// See [`Server::read`].
    pub(crate) fn read<'a, Q: RpcQuery>(
        &'a self,
        query: &'a Q,
        options: &'a ReadOptions,
        may: &Arc<dyn Authorizer>,
    ) -> impl Future<Output = Result<QueryResult<Q::Answer>, Error>> + Send {
        self.read_shared(query, options, may, None).map_ok(|result| result.uncached().of::<Q>())
    }

    /// See [`Server::read_shared`].
    pub(crate) fn read_shared<'a>(
        &'a self,
        query: &'a dyn AnyRpcQuery,
        options: &'a ReadOptions,
        may: &Arc<dyn Authorizer>,
        key: Option<&'a str>,
    ) -> impl Future<Output = Result<CacheableResult, Error>> + Send + use<'a> {
        let timer = self.time_call(Some(query.spec()), Some(options));
        self.parts.server.read_shared(query, options, may, key).map(|result| Ok(result.inspect(|_| timer.succeeded())?))
    }

    /// Runs an endpoint, or forwards it to the primary datacenter if that owns the affected data.
    pub(crate) async fn run<E: Endpoint>(&self, request: E, may: &Arc<dyn Authorizer>) -> Result<E::Answer, Error> {
        audit::report(|| request.object());
        let Some(primary) = self.remote_primary().filter(|_| request.belongs_to_primary(self, &**may)) else {
            let timer = self.time_call(Some(&E::SPEC), None);
            let answer = request.run(self, may).await?;
            timer.succeeded();
            audit::report(|| E::made(&answer));
            return Ok(answer);
        };
        self.in_datacenter(primary).ask(&E::SPEC, &request, &self.forwarded(may.secret())).await
    }

    /// Reads this server's state, and registers for the next change of what was read.
    pub(crate) fn look<T>(&self, read: impl FnOnce(&State, &mut ReadSet) -> T) -> (T, Registration) {
        let (state, mut seen) = (self.state(), ReadSet::default());
        (read(&state, &mut seen), self.watch(&seen, &state))
    }

    /// Waits until this server's state has something.
    pub(crate) async fn until<T>(&self, find: impl Fn(&State, &mut ReadSet) -> Option<T>) -> T {
        loop {
            match self.look(&find) {
                (Some(found), _) => return found,
                (None, changes) => changes.touched().await,
            }
        }
    }

    /// Whether a read needs no rate limit, no timer and no other server.
    pub(crate) fn reads_plainly(&self) -> bool {
        !self.limits_reads() && !self.parts.times_all_calls.load(Ordering::Relaxed) && self.remote_primary().is_none()
    }
}
