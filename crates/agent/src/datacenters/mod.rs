//! The datacenters that the servers see in the WAN pool, and where their servers are in the network.

mod distance;

use std::collections::BTreeMap;

use cluster::Error;
use cluster::rpc::WanServer;
use gossip::serf::consul;
use gossip::serf::member::MemberStatus;
use serde::{Deserialize, Serialize};
use state::coordinate::Coordinate;

use crate::Agent;
use crate::server_versions::advertised;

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

impl Agent {
    /// Tells the server which servers other datacenters have, and which datacenters are near.
    pub(crate) async fn follow_datacenters(&self) {
        let Some(federation) = self.cluster().server().and_then(|server| server.federation()) else { return };
        let members = self.wan_view().unwrap_or_default();
        let mut datacenters: BTreeMap<String, Vec<WanServer>> = BTreeMap::new();
        let servers = members.iter().filter(|member| member.status != MemberStatus::Left).filter_map(consul::server);
        for server in servers {
            let is_alive = matches!(server.status, MemberStatus::Alive | MemberStatus::Leaving);
            let known = WanServer { name: server.name, address: server.address, is_alive };
            datacenters.entry(server.datacenter).or_default().push(known);
        }
        let mut foreign: Vec<_> = members.iter().filter_map(advertised).collect();
        foreign.retain(|server| server.datacenter != self.settings().datacenter);
        self.cluster().far().versions.follow(&foreign);
        federation.datacenters.follow(datacenters);
        federation.datacenters.sort(self.own_datacenters().await);
    }

    /// The datacenters, the nearest first; a client agent asks a server.
    pub async fn datacenters(&self) -> Result<Vec<String>, Error> {
        if self.cluster().server().is_some() {
            Ok(self.own_datacenters().await)
        } else {
            self.cluster().call_any("Catalog.ListDatacenters").await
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
        if self.cluster().server().is_some() {
            Ok(self.own_datacenter_maps().await)
        } else {
            self.cluster().call_any("Coordinate.ListDatacenters").await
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
