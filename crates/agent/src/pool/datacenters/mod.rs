//! The datacenters that the servers see in the WAN pool, and where their servers are in the network.

mod distance;
mod sides;

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::route::router::KnownServer;
use cluster::rpc::LIST_DATACENTERS;
use cluster::{Error, MethodSpec};
use gossip::serf::consul;
use gossip::serf::member::MemberStatus;
use serde::{Deserialize, Serialize};
use state::Level;
use state::coordinate::Coordinate;

use crate::Agent;
use crate::pool::server_versions::advertised;

pub(crate) const DATACENTER_MAPS: MethodSpec =
    MethodSpec::read("Coordinate.ListDatacenters", Level::FIRST).on_any_server().without_token();

/// `structs.DatacenterMap`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DatacenterMap {
    pub datacenter: String,
    #[serde(rename = "AreaID")]
    pub area_id: String,
    /// One for each server.
    pub coordinates: Vec<Coordinate>,
}

/// Distances can change without a member event.
const SORT_INTERVAL: Duration = Duration::from_secs(30);

impl Agent {
    /// Keeps the server's list of datacenters current until the agent stops. Only this task writes that list, because
    /// a second writer could replace it with an older one.
    pub(super) async fn keep_datacenters_current(self) {
        loop {
            tokio::select! {
                () = self.shared.datacenters_changed.notified() => {}
                () = tokio::time::sleep(SORT_INTERVAL) => {}
                () = self.stopped() => return,
            }
            self.follow_datacenters().await;
        }
    }

    /// Tells the server which servers other datacenters have, and which datacenters are near.
    async fn follow_datacenters(&self) {
        let Some(own) = self.cluster().server() else { return };
        let members = self.wan_view().unwrap_or_default();
        let servers = members.iter().filter(|member| member.status != MemberStatus::Left).filter_map(consul::server);
        let names = servers.map(|server| ((server.datacenter, server.address), server.short_name)).collect();

        let known = |server: consul::Server| {
            let is_alive = matches!(server.status, MemberStatus::Alive | MemberStatus::Leaving);
            KnownServer::new(server.name, server.address, is_alive)
        };
        let usable = self.usable_servers(&members).into_iter();
        let datacenters = usable.map(|(name, servers)| (name, servers.into_iter().map(known).collect())).collect();

        let mut called: Vec<_> = members.iter().filter_map(advertised).collect();
        called.retain(|server| server.datacenter != self.settings().datacenter);
        // During an upgrade, this server may forward to an older leader.
        called.extend(self.lan_view().unwrap_or_default().iter().filter_map(advertised));
        self.cluster().versions().follow(&called);
        if let Some(gateways) = own.gateways() {
            gateways.update(|routes| routes.servers = names);
        }
        own.datacenters().follow(datacenters);
        own.datacenters().sort(self.own_datacenters().await);
    }

    /// The datacenters, the nearest first; a client agent asks a server.
    pub async fn datacenters(&self) -> Result<Vec<String>, Error> {
        if self.cluster().answering_server().is_some() {
            Ok(self.own_datacenters().await)
        } else {
            self.cluster().ask_public(&LIST_DATACENTERS).await
        }
    }

    /// The datacenters in this server's WAN pool, nearest first.
    pub(crate) async fn own_datacenters(&self) -> Vec<String> {
        let (own, places) = self.wan_coordinates().await.unwrap_or_default();
        let members = self.wan_view().unwrap_or_default();
        let servers = members.iter().filter(|member| member.status != MemberStatus::Left).filter_map(consul::server);
        let servers: Vec<_> = servers.map(|server| (server.datacenter, places.get(&server.name))).collect();
        distance::nearest_first(&self.settings().datacenter, own.as_ref(), servers)
    }

    /// The datacenters with their servers' coordinates; a client agent asks a server.
    pub async fn datacenter_maps(&self) -> Result<Vec<DatacenterMap>, Error> {
        if self.cluster().answering_server().is_some() {
            Ok(self.own_datacenter_maps().await)
        } else {
            self.cluster().ask_public(&DATACENTER_MAPS).await
        }
    }

    /// The datacenters in this server's WAN pool, with their servers' coordinates.
    pub(crate) async fn own_datacenter_maps(&self) -> Vec<DatacenterMap> {
        let (_, mut places) = self.wan_coordinates().await.unwrap_or_default();
        let mut datacenters: BTreeMap<String, Vec<Coordinate>> = BTreeMap::new();
        let members = self.wan_view().unwrap_or_default();
        let servers = members.iter().filter(|member| member.status != MemberStatus::Left).filter_map(consul::server);
        for server in servers {
            if let Some(coord) = places.remove(&server.name) {
                // Member names in the WAN pool have a datacenter suffix; omit it.
                let coordinate = Coordinate { node: server.short_name, coord: Some(coord), ..Coordinate::default() };
                datacenters.entry(server.datacenter).or_default().push(coordinate);
            }
        }
        let maps = datacenters.into_iter();
        maps.map(|(datacenter, coordinates)| DatacenterMap { datacenter, area_id: "wan".to_owned(), coordinates })
            .collect()
    }
}
