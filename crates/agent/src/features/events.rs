//! Fires user events, and stores received events that apply to this node.

use std::sync::Arc;

use acl::Authorizer;
use cluster::{Cluster, Error};
use gossip::serf::consul::{self, ConsulEvent, EventPayload};
use parking_lot::Mutex;
use state::Found;
use state::event::{Ring, SIZE_MAX, UserEvent, validate};
use state::kv::Octets;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use wire::rpc::Empty;

use crate::Agent;
use crate::features::exec;
use crate::features::rpc_methods::{EventFire, FIRE_EVENT};

/// The version of the payload that is written.
const PAYLOAD_VERSION: u64 = 1;

#[derive(Default)]
pub(crate) struct Events {
    ring: Mutex<Ring>,
    fired: Arc<Notify>,
    jobs: exec::Jobs,
}

/// Rejects an event that exceeds the size limit.
fn fits(event: &UserEvent) -> Result<(), String> {
    validate(event)?;
    let size = event.name.len() + event.payload.0.len();
    if size > SIZE_MAX {
        return Err(format!(
            "error broadcasting event: user event exceeds configured limit of {SIZE_MAX} bytes before encoding"
        ));
    }
    Ok(())
}

fn encoded(event: &UserEvent) -> bytes::Bytes {
    let payload = EventPayload {
        id: event.id.clone(),
        name: event.name.clone(),
        payload: event.payload.0.clone(),
        node_filter: event.node_filter.clone(),
        service_filter: event.service_filter.clone(),
        tag_filter: event.tag_filter.clone(),
        version: PAYLOAD_VERSION,
    };
    payload.encode()
}

impl Agent {
    /// Fires an event in another datacenter through one of its servers.
    pub async fn fire_remote_event(
        cluster: &Cluster,
        event: &UserEvent,
        may: &Arc<dyn Authorizer>,
    ) -> Result<(), Error> {
        fits(event).map_err(|error| Error::Refused(state::Error::failed(error)))?;
        let asked = &EventFire { name: event.name.clone(), payload: Octets(encoded(event)) };
        cluster.ask(&FIRE_EVENT, asked, may).await.map(|Empty {}| ())
    }

    /// Broadcasts an event to all members of the LAN pool, including this one.
    pub async fn fire_event(&self, mut event: UserEvent) -> Result<(), String> {
        fits(&event)?;
        if self.shared.pools.get().is_some() {
            return self.gossip_event(consul::event_name(&event.name), encoded(&event)).await;
        }
        event.lamport_time = self.shared.events.ring.lock().next_time();
        self.remember(event);
        Ok(())
    }

    /// Handles an event received through gossip, including events that this agent fired.
    pub(crate) fn take_user_event(&self, told: &gossip::serf::UserEvent) {
        match consul::classify_event(&told.name) {
            ConsulEvent::User(_) => {}
            ConsulEvent::NewLeader => {
                let payload = String::from_utf8_lossy(&told.payload);
                tracing::info!(target: "agent", %payload, "New leader elected");
                if let Some(servers) = self.cluster().servers() {
                    servers.doubt_leader();
                }
                return;
            }
            ConsulEvent::Foreign if told.name == crate::registrations::deregistration::EVENT => {
                return self.take_ticket(&told.payload);
            }
            ConsulEvent::Foreign if told.name == crate::trust::member::HINT => {
                return self.take_key_hint(&told.payload);
            }
            // As after a server's return, the agents spread their comparisons over some seconds.
            ConsulEvent::Foreign if told.name == crate::registrations::sync::RESTORED => {
                return self.shared.server_up.notify_one();
            }
            ConsulEvent::Unknown | ConsulEvent::Foreign => return,
        }
        match EventPayload::decode(&told.payload) {
            Ok(payload) => self.remember(UserEvent {
                id: payload.id,
                name: payload.name,
                payload: Octets(payload.payload),
                node_filter: payload.node_filter,
                service_filter: payload.service_filter,
                tag_filter: payload.tag_filter,
                version: payload.version,
                lamport_time: told.time.0,
            }),
            Err(error) => tracing::error!(target: "agent", %error, "Failed to decode event"),
        }
    }

    /// Keeps an event, or starts its remote execution job, if it concerns this node.
    fn remember(&self, event: UserEvent) {
        let local = self.local();
        // Compat: Consul documents the service filter for names, but applies it to IDs. Both match here.
        let services = local.services().map(|own| &own.service);
        let services =
            services.flat_map(|service| [&service.service, &service.id].map(|name| (name.as_str(), &service.tags[..])));
        if !event.concerns(&self.settings().node_name, services) {
            return;
        }
        if event.name == exec::EVENT {
            return self.shared.events.jobs.start(self, event);
        }
        self.shared.events.ring.lock().push(event);
        self.shared.events.fired.notify_waiters();
    }

    /// Resolves at the next event. Call this before reading the list, so that none is missed.
    pub fn event_fired(&self) -> OwnedNotified {
        Arc::clone(&self.shared.events.fired).notified_owned()
    }

    /// The stored events with this name (`""`: all) that the token may see, and their index.
    #[must_use]
    pub fn events(&self, name: &str, may: &dyn Authorizer) -> Found<Vec<UserEvent>> {
        self.shared.events.ring.lock().list(name, may)
    }
}
