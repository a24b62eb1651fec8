//! The built-in sidecar proxy (`connect proxy`): TCP over mutual TLS, with intentions checked for each connection.
//!
//! It uses only the agent's HTTP API, so it also works with Consul's agents.
//!
//! Invariants: no data passes before the peer's identity is verified; a connection is refused if the agent cannot be
//! asked; open connections survive new certificates, new settings and restarts of the agent.
//! Not here: HTTP routing, the discovery chain and gateways, which need Envoy.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

mod command;
mod follow;
mod identity;
mod listener;
mod register;
mod settings;
mod upstream;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use cli::client::Client;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

pub use self::command::COMMANDS;
use self::follow::Followed;
use self::identity::Identity;
use self::register::Registration;
use self::settings::{Listener, Registered, Settings};

/// How often a listener that could not be opened is tried again.
const LISTEN_RETRY: Duration = Duration::from_secs(5);
/// A connection needs two sockets, and sometimes a third to ask the agent. The rest is a reserve.
const FILES_PER_CONNECTION: u64 = 4;

/// What all connections share.
struct Proxy {
    client: Client,
    service: String,
    identity: Identity,
    connections: Arc<Semaphore>,
}

/// Serves until it is dropped. `updates` follows the proxy's registration, unless flags configure the proxy.
async fn serve(
    client: Client,
    mut settings: Settings,
    mut updates: Option<Followed>,
    registration: Option<&Registration>,
) -> Result<Infallible, String> {
    let identity = Identity::follow(&client, &settings.service).await?;
    let connections = Arc::new(Semaphore::new(net::listen::share_of_open_files(FILES_PER_CONNECTION)));
    let proxy = Arc::new(Proxy { client, service: settings.service.clone(), identity, connections });
    let mut open = BTreeMap::new();
    update_listeners(&proxy, &mut open, &settings.listeners).await?;
    tracing::info!(target: "proxy", "Proxy loaded config and ready to serve");
    let updates = match (&mut updates, registration) {
        (Some(updates), _) => updates,
        (None, Some(registration)) => registration.keep(&proxy.client).await,
        (None, None) => return std::future::pending().await,
    };
    let mut is_complete = true;
    loop {
        tokio::select! {
            registered = updates.next::<Registered>() => match registered.settings() {
                Ok(new) if new.service == proxy.service => settings = new,
                Ok(new) => return Err(format!("the proxy is now registered for another service, {}", new.service)),
                Err(error) => tracing::error!(target: "proxy", error, "keeping the previous configuration"),
            },
            () = tokio::time::sleep(LISTEN_RETRY), if !is_complete => {}
        }
        let updated = update_listeners(&proxy, &mut open, &settings.listeners).await;
        is_complete = updated.inspect_err(|error| tracing::error!(target: "proxy", error, "failed to listen")).is_ok();
    }
}

/// Closes the listeners that are no longer wanted, and opens as many of the new ones as possible.
async fn update_listeners(
    proxy: &Arc<Proxy>,
    open: &mut BTreeMap<Listener, JoinHandle<()>>,
    wanted: &[Listener],
) -> Result<(), String> {
    for (listener, task) in std::mem::take(open) {
        if wanted.contains(&listener) {
            open.insert(listener, task);
        } else {
            task.abort();
            // Its successor may need the same port.
            let _ = task.await;
        }
    }
    let mut result = Ok(());
    for listener in wanted {
        if !open.contains_key(listener) {
            match listener::open(proxy, listener).await {
                Ok(task) => drop(open.insert(listener.clone(), task)),
                Err(error) => result = Err(format!("listen {}: {}", listener.address, go::reason(&error))),
            }
        }
    }
    result
}
