//! Where the registration of a proxy comes from: this agent, or the catalog if the proxy has no agent.

use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, Secret};
use agent::Agent;
use cluster::route::follow::Follow;
use cluster::{Backoff, LocalServer};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use server::{ReadMode, ReadOptions, Server};
use state::catalog::InstanceLookup;
use xds::Version;
use xds::plan::Registration;

const BACKOFF: Backoff = Backoff::millis(100, 5000);
/// A node's changes within this time are read together.
const PAUSE: Duration = Duration::from_millis(100);

/// With the token that the proxy was registered with, if an agent has one.
pub(crate) type Registered = Option<(Registration, Option<Secret>)>;
/// The current registration, and then one for each possible change.
pub(crate) type Registrations = BoxStream<'static, Registered>;

pub(crate) fn at_agent(agent: Agent, id: String, envoy_version: Option<Version>) -> Registrations {
    let mut changes = agent.versions();
    changes.mark_changed();
    let changes = stream::unfold(changes, async |mut changes| changes.changed().await.ok().map(|()| ((), changes)));
    let look_up = move |()| {
        let local = agent.local();
        let (service, token) = local.service(&id).map(|own| (Arc::clone(&own.written), Secret::new(&own.token)))?;
        let exposed_checks = local.exposed_paths(&id);
        Some((Registration { service, exposed_checks, envoy_version, is_agentless: false }, Some(token)))
    };
    changes.map(look_up).boxed()
}

/// It reads without a token. The session checks the proxy's token against the result.
pub(crate) fn in_catalog(
    server: LocalServer,
    node_name: String,
    service_id: String,
    envoy_version: Option<Version>,
) -> Registrations {
    let lookup = InstanceLookup { node_name, service_id, ..InstanceLookup::default() };
    let instances =
        stream::unfold((server, lookup, Follow::new(BACKOFF).pausing(PAUSE)), async |(server, lookup, mut follow)| {
            let read = async |known| {
                let options = ReadOptions::blocking(known, None, ReadMode::Stale, &mut rand::rng());
                let may: Arc<dyn Authorizer> = Arc::new(AllowAll);
                let found = Server::read(&server, &lookup, &options, &may).await?;
                Ok((found.meta.index, found.answer))
            };
            Some((follow.next(read).await.ok(), (server, lookup, follow)))
        });
    let registered = move |found: Option<(_, Option<_>)>| {
        Some((Registration { service: found?.1?, exposed_checks: Vec::new(), envoy_version, is_agentless: true }, None))
    };
    instances.filter_map(std::future::ready).map(registered).boxed()
}
