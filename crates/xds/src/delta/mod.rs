//! One incremental stream: what the proxy has, and what to send it next.
//!
//! Invariants:
//! - At most one response of each kind is unacknowledged. Changes in the meantime are merged into the next one.
//! - Make before break: listeners and routes are sent after their clusters are acknowledged, and a cluster is removed
//!   after the listeners and routes that used it are replaced.
//! - A resource that the proxy rejects does not hold back other resources. If it has fallbacks, they are offered at once.
//! - A new cluster holds back all other updates until it has its endpoints and secrets. So it gets an answer for each,
//!   also if it has left the plan.
//!
//! Time is the duration since the stream began.

mod subscription;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;

use self::subscription::{Subscription, Unplanned};
use crate::message::{Any, DeltaDiscoveryRequest, DeltaDiscoveryResponse, VersionedResource};
use crate::resource::Resource;
use crate::{Kind, Resources, proto};

/// How long a proxy may take to acknowledge. Envoy does so after it has warmed new clusters, which takes up to 15 s.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of characters that are kept of a proxy's reason for a rejection.
pub(crate) const REASON_MAX: usize = 1000;

/// Why a stream cannot continue.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("type URL is required for ADS")]
    NoType,
    #[error("the proxy has subscribed to too many resources, or their names are too long")]
    TooManyNames,
    #[error("the proxy has not acknowledged a {0:?} update within {ACK_TIMEOUT:?}")]
    Unacknowledged(Kind),
    #[error("failed to encode {name:?}: {cause}")]
    Encoding { name: String, cause: String },
}

/// A resource that the proxy has refused. It is offered again later.
#[derive(Debug, PartialEq, Eq)]
pub struct Rejection {
    pub kind: Kind,
    pub name: String,
    pub reason: String,
}

/// The server's side of a stream.
#[derive(Default)]
pub struct Stream {
    subscriptions: [Option<Subscription>; Kind::ALL.len()],
    responses: u64,
    /// The endpoints of the clusters that were sent and still wait for them. The plan may drop them in the meantime.
    owed: BTreeMap<String, Resource>,
}

impl Stream {
    /// Takes a request in. Requests for unknown types are ignored.
    pub fn handle(&mut self, now: Duration, request: DeltaDiscoveryRequest) -> Result<Option<Rejection>, Fault> {
        if request.type_url.is_empty() {
            return Err(Fault::NoType);
        }
        let Some(kind) = Kind::of(&request.type_url) else { return Ok(None) };
        let slot = &mut self.subscriptions[kind as usize];
        let Some(subscription) = slot else {
            *slot =
                Some(Subscription::open(kind, request.resource_names_subscribe, request.initial_resource_versions)?);
            return Ok(None);
        };
        let is_accepted = request.error_detail.is_none();
        let has_new_listener =
            kind == Kind::Listener && is_accepted && subscription.is_replacing(&request.response_nonce);
        let rejected = subscription.acknowledge(now, &request.response_nonce, is_accepted);
        subscription.change(request.resource_names_subscribe, &request.resource_names_unsubscribe)?;
        // A changed listener may wait for filters and routes that the old one has, and does not ask for them.
        for kind in [Kind::Filter, Kind::Route].into_iter().filter(|_| has_new_listener) {
            self.subscriptions[kind as usize].iter_mut().for_each(Subscription::repeat);
        }
        Ok(rejected.zip(request.error_detail).map(|(name, detail)| {
            // The reason may quote the resource, and so a private key.
            let reason = detail.message.split("-----BEGIN").next().unwrap_or_default();
            Rejection { kind, name, reason: reason.chars().take(REASON_MAX).collect() }
        }))
    }

    /// The responses to send now, in order. Call it after each request and each change, and every few seconds.
    pub fn poll(&mut self, now: Duration, wanted: &Resources) -> Result<Vec<DeltaDiscoveryResponse>, Fault> {
        let mut responses = Vec::new();
        for kind in Kind::ALL {
            match self.unacknowledged_since(kind) {
                Some(sent) if now >= sent + ACK_TIMEOUT => return Err(Fault::Unacknowledged(kind)),
                Some(_) => {}
                None => responses.extend(self.respond(now, kind, wanted)?),
            }
        }
        Ok(responses)
    }

    fn respond(
        &mut self,
        now: Duration,
        kind: Kind,
        wanted: &Resources,
    ) -> Result<Option<DeltaDiscoveryResponse>, Fault> {
        if matches!(kind, Kind::Listener | Kind::Filter | Kind::Route)
            && self.unacknowledged_since(Kind::Cluster).is_some()
        {
            return Ok(None);
        }
        let may_remove = self.may_remove(kind, wanted);
        // Envoy neither acknowledges clusters nor subscribes to them while one is warming.
        let may_be_warming = self.subscription(Kind::Cluster).is_none_or(|own| own.unacknowledged_since().is_some());
        let unplanned = |name: &str| match kind {
            Kind::Endpoints => Unplanned::Empty,
            Kind::Secret if may_be_warming && !wanted.awaited_secrets.contains(name) => Unplanned::Removed,
            _ => Unplanned::Ignored,
        };
        let Some(subscription) = &mut self.subscriptions[kind as usize] else { return Ok(None) };
        let Some(update) = subscription.send(now, self.responses + 1, wanted.of(kind), may_remove, unplanned) else {
            return Ok(None);
        };
        self.responses += 1;
        let resources = update.changed.iter().map(|name| {
            let owed = if kind == Kind::Endpoints { self.owed.remove(name) } else { None };
            match wanted.of(kind).get(name).or(owed.as_ref()) {
                Some(resource) => encode(kind, name, update.fallback.map_or(resource, |at| &resource.fallbacks[at])),
                None => encode(kind, name, &Resource::new(&json!({"cluster_name": name}))),
            }
        });
        let resources = resources.collect::<Result<_, _>>()?;
        let response = DeltaDiscoveryResponse {
            resources,
            type_url: kind.type_url(),
            nonce: update.nonce.clone(),
            removed_resources: update.removed.clone(),
        };
        if kind == Kind::Cluster {
            self.owe_endpoints(&response, wanted);
        }
        Ok(Some(response))
    }

    /// Envoy uses a changed cluster only after it has received the endpoints again, and does not ask for them.
    fn owe_endpoints(&mut self, clusters: &DeltaDiscoveryResponse, wanted: &Resources) {
        for name in &clusters.removed_resources {
            self.owed.remove(name);
        }
        for VersionedResource { name, .. } in &clusters.resources {
            // A cluster that no longer uses endpoints keeps the old ones until Envoy has replaced it.
            let Some(endpoints) = wanted.of(Kind::Endpoints).get(name) else { continue };
            self.owed.insert(name.clone(), endpoints.clone());
            if let Some(subscription) = &mut self.subscriptions[Kind::Endpoints as usize] {
                subscription.forget(name);
            }
        }
    }

    fn may_remove(&self, kind: Kind, wanted: &Resources) -> bool {
        let is_current = |kind| self.subscription(kind).is_none_or(|own| own.is_current(wanted.of(kind)));
        let has_old_listeners = || {
            self.subscription(Kind::Listener).is_some_and(|own| own.surplus(wanted.of(Kind::Listener)).next().is_some())
        };
        match kind {
            _ if wanted.is_partial => false,
            Kind::Listener => true,
            Kind::Cluster => {
                // After a rejection, the proxy keeps its old listener or routes, which may use the old clusters.
                let is_settled = self.subscription(kind).is_none_or(|own| own.is_settled(wanted.of(kind)));
                is_settled
                    && [Kind::Listener, Kind::Filter, Kind::Route].into_iter().all(is_current)
                    && !has_old_listeners()
            }
            // A draining listener may still use these. The proxy unsubscribes when it is done with them.
            Kind::Secret | Kind::Endpoints | Kind::Filter | Kind::Route => false,
        }
    }

    fn subscription(&self, kind: Kind) -> Option<&Subscription> {
        self.subscriptions[kind as usize].as_ref()
    }

    fn unacknowledged_since(&self, kind: Kind) -> Option<Duration> {
        self.subscription(kind)?.unacknowledged_since()
    }
}

fn encode(kind: Kind, name: &str, resource: &Resource) -> Result<VersionedResource, Fault> {
    let name = name.to_owned();
    match proto::encode(kind.message(), &resource.json) {
        Ok(value) => Ok(VersionedResource {
            version: format!("{:016x}", resource.version),
            resource: Some(Any { type_url: kind.type_url(), value }),
            name,
        }),
        Err(cause) => Err(Fault::Encoding { name, cause }),
    }
}
