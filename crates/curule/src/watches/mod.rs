//! The `watches` of the configuration, run by the agent over its own HTTP API, without a socket.
//!
//! Invariants: errors in any watch are reported before the first one starts; watches end when [`Running`] is dropped.
//! Not here: what a watch is (`cli::watch`).

mod run;

use std::sync::Arc;

use api::Api;
use api::http::Connection;
use cli::Io;
use cli::client::Connector;
use cli::watch::Configured;
use config::runtime::Runtime;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

const PIPE_BYTES: usize = 64 << 10;

/// Valid watches.
pub(crate) struct Compiled {
    watches: Vec<Configured>,
}

/// Watches that run; they stop when this is dropped.
pub(crate) struct Running {
    _stop: DropGuard,
}

pub(crate) fn compile(runtime: &Runtime) -> Result<Compiled, String> {
    // Compat: Consul's watches need a listener.
    if !runtime.watches.is_empty() && runtime.addresses.http.is_empty() && runtime.addresses.https.is_empty() {
        return Err("watch plans require an HTTP or HTTPS endpoint".to_owned());
    }
    let watches = runtime.watches.iter().map(|watch| {
        let watch = Configured::compile(watch.parameters.clone().into_iter().collect())?;
        if watch.is_old_style {
            tracing::warn!(
                target: "agent",
                "The 'handler' field in watches has been deprecated and replaced with the 'args' field. See \
                 https://developer.hashicorp.com/docs/agent/watches"
            );
        }
        Ok(watch)
    });
    Ok(Compiled { watches: watches.collect::<Result<_, String>>()? })
}

impl Compiled {
    pub(crate) fn start(self, api: &Arc<Api>) -> Running {
        let stop = CancellationToken::new();
        if !self.watches.is_empty() {
            let environment = Arc::new(Io::of_process().environment);
            for watch in self.watches {
                let stopped = stop.clone().cancelled_owned();
                tokio::spawn(run::run(watch, connector(api), Arc::clone(&environment), stopped));
            }
        }
        Running { _stop: stop.drop_guard() }
    }
}

/// The API takes such a connection for one from this host, whatever addresses it listens on.
fn connector(api: &Arc<Api>) -> Connector {
    let api = Arc::clone(api);

    Connector(Arc::new(move || {
        let (client, server) = tokio::io::duplex(PIPE_BYTES);
        let api = Arc::clone(&api);
        tokio::spawn(async move {
            // It ends when its watch does.
            let (_open, stop) = watch::channel(false);
            Connection::new(&*api, Box::new(server), None, &stop).serve().await;
        });
        client
    }))
}
