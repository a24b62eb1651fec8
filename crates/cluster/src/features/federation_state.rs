//! The tasks of WAN federation through mesh gateways. They run only if it is turned on.
//!
//! The leader reports this datacenter's gateways to the primary, and copies the table of all gateways from there. Every
//! server tells its dialer which gateways lead to other datacenters.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, ForwardedToken};
use server::{ReadMode, ReadOptions, wall_clock};
use state::catalog::CheckServiceNode;
use state::federation_state::{FederationState, FederationStateList, FederationStateRequest, server_gateways};
use state::health::{HealthCheck, HealthFilter};
use state::{Command, Level, ReadSet};
use tokio::time::sleep;

use crate::route::endpoint::Endpoint;
use crate::route::follow::{Failure, Follow};
use crate::route::handle::Caller;
use crate::{Backoff, Error, LocalServer, MethodSpec, Owner};

const BACKOFF: Backoff = Backoff::millis(200, 5000);
const WAIT: Duration = Duration::from_secs(60);
/// The pause after a report, so that changes in quick succession are reported together.
const REPORT_PAUSE: Duration = Duration::from_millis(200);
/// How often the primary removes datacenters that have left the WAN pool.
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);

impl Endpoint for FederationStateRequest {
    const SPEC: MethodSpec = MethodSpec::write("FederationState.Apply", Level::PEERING)
        .since_consul([1, 8, 0])
        .owned_by(Owner::Primary)
        .repeatable()
        .timed("consul.federation_state.apply");
    type Part = LocalServer;
    type Answer = bool;

    async fn run(mut self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<bool, Error> {
        if self.state.updated_at.is_zero() {
            Arc::make_mut(&mut self.state).updated_at = wall_clock();
        }
        server.write(Command::FederationState(self), &**may).await.map(|_| true)
    }
}

/// Keeps the dialer's gateways current. Run it on every server.
pub async fn follow_gateways(server: LocalServer) -> Infallible {
    let Some(gateways) = server.gateways() else { std::future::pending().await };
    loop {
        let ((local, primary), changes) = server.look(|state, seen| {
            let primary = server.remote_primary().and_then(|primary| state.federation_state(primary, seen));
            let primary = primary.map(|reported| server_gateways(&reported.mesh_gateways, true));
            (server_gateways(&state.mesh_gateways(seen), false), primary.unwrap_or_default())
        });
        gateways.update(|routes| (routes.local, routes.primary) = (local, primary));
        changes.touched().await;
    }
}

pub(crate) async fn maintain_federation_states(server: LocalServer) {
    if server.gateways().is_none() {
        return;
    }
    match server.remote_primary() {
        Some(primary) => {
            tokio::join!(report_gateways(&server), server.across_restores(|_| copy_states(&server, primary)))
        }
        None => tokio::join!(report_gateways(&server), prune_states(&server)),
    };
}

async fn report_gateways(server: &LocalServer) {
    let (datacenter, mut failures) = (&server.config().datacenter, 0);
    loop {
        let (unreported, changes) = server.look(|state, seen| {
            let (own, stored) = (state.mesh_gateways(seen), state.federation_state(datacenter, seen));
            stored.is_none_or(|stored| !summary(&stored.mesh_gateways).eq(summary(&own))).then_some(own)
        });
        if let Some(gateways) = unreported {
            if let Err(error) = report(server, gateways).await {
                failures += 1;
                if failures == 1 {
                    tracing::warn!(target: "agent.server.federation_state", %error, "failed to report the mesh gateways");
                }
                sleep(BACKOFF.pause(failures, rand::random())).await;
                continue;
            }
            failures = 0;
            sleep(REPORT_PAUSE).await;
        }
        changes.touched().await;
    }
}

async fn report(server: &LocalServer, mut mesh_gateways: Vec<CheckServiceNode>) -> Result<(), Error> {
    // Other datacenters need only the status of a check.
    for check in mesh_gateways.iter_mut().flat_map(|gateway| &mut gateway.checks) {
        *check = Arc::new(HealthCheck { output: String::new(), ..HealthCheck::clone(check) });
    }
    let state =
        FederationState { datacenter: server.config().datacenter.clone(), mesh_gateways, ..FederationState::default() };
    let may: Arc<dyn Authorizer> = match server.remote_primary() {
        Some(_) => Arc::new(ForwardedToken::granting(server.replication_token())),
        None => Arc::new(AllowAll),
    };
    server.route_for(Caller::Task).run(&FederationStateRequest::upsert(Arc::new(state)), &may).await.map(drop)
}

async fn copy_states(server: &LocalServer, primary: &str) {
    let mut follow = Follow::new(BACKOFF);
    loop {
        let copy = async |known| {
            server.require_level(Level::PEERING).await?;
            let options = ReadOptions::blocking(known, Some(WAIT), ReadMode::Default, &mut rand::rng());
            let refusal = "the replication token may not read all federation states";
            let found = server
                .read_all(primary, &FederationStateList {}, &options, server.replication_token(), refusal)
                .await?;
            let changes = server.state().federation_state_changes(&found.answer);
            for change in changes {
                server.write(Command::FederationState(change), &AllowAll).await?;
            }
            Ok((found.meta.index, ()))
        };
        if let Err(Failure { error, is_new: true, .. }) = follow.next(&copy).await {
            tracing::warn!(target: "agent.server.federation_state", %error, "failed to copy the federation states");
        }
    }
}

async fn prune_states(server: &LocalServer) {
    loop {
        sleep(PRUNE_INTERVAL).await;
        let mut known = server.datacenters().names();
        known.push(server.config().datacenter.clone());
        let stored: Vec<_> = server.state().federation_states(&mut ReadSet::default()).cloned().collect();
        for gone in stored.iter().filter(|stored| !known.contains(&stored.datacenter)) {
            // If this fails, the next round repeats it.
            let _ = server
                .write(Command::FederationState(FederationStateRequest::delete(&gone.datacenter)), &AllowAll)
                .await;
        }
    }
}

/// What other datacenters use of the gateways. The rest may change on its way through another version.
fn summary(gateways: &[CheckServiceNode]) -> impl Iterator<Item = impl PartialEq> {
    gateways.iter().map(|gateway| {
        let meta = gateway.service.meta.clone().unwrap_or_default();
        (
            gateway.socket_address(false),
            gateway.socket_address(true),
            meta,
            gateway.passes(HealthFilter::NotCritical, &[]),
        )
    })
}
