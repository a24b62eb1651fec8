//! Puts a server together. Each feature gets its own state and the route.

use std::sync::Arc;

use server::Server;

use super::views::Views;
use crate::features::backups::{BackupSettings, Backups};
use crate::features::ca::{Ca, CaSettings};
use crate::features::coordinates::{CoordinateBatches, Coordinates};
use crate::features::deregistration::Orders;
use crate::features::external::External;
use crate::features::member::{Joins, Removals};
use crate::features::migration::{Migration, require_consul_support};
use crate::features::mirror::{Mirror, Mirrors, refuse_mirrored};
use crate::features::peering::{PeeringSettings, Peerings};
use crate::features::replication::Replicator;
use crate::features::streaming::Feeds;
use crate::features::unsynced::Unsynced;
use crate::route::local::WriteGuard;
use crate::rpc::RpcClient;
use crate::tokens::endpoint::AuthMethods;
use crate::tokens::lookup::TokenCache;
use crate::tokens::remote::RemoteTokens;
use crate::{FederationSettings, LocalServer};

/// The settings of a server's part in the cluster.
#[derive(Default)]
pub struct Settings {
    pub federation: FederationSettings,
    /// For the tokens that only the primary datacenter stores.
    pub lookups: TokenCache,
    /// Keys that are copied from other datacenters.
    pub mirrors: Vec<Mirror>,
    pub ca: CaSettings,
    pub coordinates: CoordinateBatches,
    pub peering: PeeringSettings,
    pub backups: BackupSettings,
}

/// The server in this process, and what its features keep outside of the replicated state.
pub struct Features {
    pub server: LocalServer,
    pub auth_methods: Arc<AuthMethods>,
    pub backups: Arc<Backups>,
    pub ca: Arc<Ca>,
    pub coordinates: Arc<Coordinates>,
    pub external: Arc<External>,
    pub joins: Arc<Joins>,
    pub migration: Arc<Migration>,
    pub mirrors: Arc<Mirrors>,
    pub orders: Arc<Orders>,
    pub peerings: Arc<Peerings>,
    pub removals: Arc<Removals>,
    pub replicator: Arc<Replicator>,
    pub unsynced: Unsynced,
    pub(super) feeds: Arc<Feeds>,
    pub(super) views: Views,
}

impl Features {
    #[must_use]
    pub fn new(server: Server, client: RpcClient, settings: Settings) -> Arc<Self> {
        let mirrored = settings.mirrors.clone();
        let guard: WriteGuard = Box::new(move |server, command| {
            require_consul_support(server, command)?;
            Ok(refuse_mirrored(&mirrored, command)?)
        });
        let resolver = Box::new(RemoteTokens::new(settings.lookups));
        let server = LocalServer::new(server, client, settings.federation, resolver, guard);

        let auth_methods = Arc::new(AuthMethods::new(server.clone()));
        let ca = Arc::new(Ca::new(server.clone(), settings.ca));
        Arc::new(Features {
            backups: Arc::new(Backups::new(server.clone(), settings.backups)),
            coordinates: Arc::new(Coordinates::new(server.clone(), settings.coordinates)),
            external: Arc::new(External::new(server.clone())),
            joins: Arc::new(Joins::new(server.clone())),
            migration: Arc::new(Migration::new(server.clone())),
            mirrors: Arc::new(Mirrors::new(server.clone(), settings.mirrors)),
            orders: Arc::new(Orders::new(server.clone())),
            peerings: Arc::new(Peerings::new(server.clone(), Arc::clone(&ca), settings.peering)),
            removals: Arc::new(Removals::new(server.clone())),
            replicator: Arc::new(Replicator::new(server.clone(), Arc::clone(&auth_methods))),
            unsynced: Unsynced::new(server.clone()),
            feeds: Arc::default(),
            views: Views::default(),
            auth_methods,
            ca,
            server,
        })
    }
}

/// Lets an endpoint find its part by the type.
macro_rules! parts {
    ($($field:ident: $part:ty),*) => {
        $(impl AsRef<$part> for Features {
            fn as_ref(&self) -> &$part {
                &self.$field
            }
        })*
    };
}

parts! {
    server: LocalServer,
    auth_methods: Arc<AuthMethods>,
    backups: Arc<Backups>,
    ca: Arc<Ca>,
    coordinates: Arc<Coordinates>,
    external: Arc<External>,
    joins: Arc<Joins>,
    migration: Arc<Migration>,
    mirrors: Arc<Mirrors>,
    orders: Arc<Orders>,
    peerings: Arc<Peerings>,
    removals: Arc<Removals>,
    replicator: Arc<Replicator>
}
