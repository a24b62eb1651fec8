//! Joins a secondary datacenter's server to the WAN pool through the primary's mesh gateways.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use cluster::Backoff;
use gossip::io::Peer;
use gossip::serf::consul::wan_name;
use gossip::serf::member::MemberStatus;
use net::gateways::Gateways;

use super::member::Pool;
use super::{JoinSettings, resolve_servers};
use crate::Agent;

const GATEWAY_PORT: u16 = 8443;
const BACKOFF: Backoff = Backoff::millis(200, 10_000);
/// The shortest `primary_gateways_interval`.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

impl Agent {
    /// Joins whenever the pool has no live server of the primary datacenter.
    pub(super) async fn join_through_gateways(self, settings: JoinSettings) {
        let (Some(server), Some(wan)) = (self.cluster().server(), self.pool(true)) else { return };
        let (Some(gateways), Some(primary)) = (server.gateways(), server.remote_primary()) else { return };
        self.may_join_wan().await;
        let (interval, mut failures) = (settings.interval.max(INTERVAL_MIN), 0);
        loop {
            match join(wan, gateways, primary, &settings.addresses).await {
                Ok(()) => failures = 0,
                Err(error) => {
                    failures += 1;
                    if u32::is_power_of_two(failures) {
                        tracing::warn!(target: "agent", error, "failed to join the primary datacenter, will retry");
                    }
                }
            }
            let pause = if failures == 0 { interval } else { BACKOFF.pause(failures, rand::random()).min(interval) };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = wan.stop_token().cancelled() => return,
            }
        }
    }
}

async fn join(wan: &Pool, gateways: &Gateways, primary: &str, configured: &[String]) -> Result<(), String> {
    if wan.view().iter().any(|member| member.status == MemberStatus::Alive && member.tag("dc") == primary) {
        return Ok(());
    }
    let mut errors = Vec::new();
    let found = resolve_servers(configured, GATEWAY_PORT, &mut errors).await;
    if !found.is_empty() {
        gateways.update(|routes| routes.configured = found.iter().map(SocketAddr::to_string).collect());
    }
    // The gateway picks a server, so the address is not used.
    let any = Peer { name: wan_name("*", primary), address: (Ipv4Addr::UNSPECIFIED, 0).into() };
    let joined = wan.join_peers(vec![any]).await?;
    errors.extend(joined.errors.into_iter().map(|(_, line)| line));
    if joined.reached > 0 { Ok(()) } else { Err(errors.join("; ")) }
}
