//! Envoy's aggregated discovery service (ADS), in its incremental form.
//!
//! Each call is a task (`session.rs`) that checks the proxy's token (`access.rs`), watches the inputs that its plan names
//! (`watches.rs`, `source.rs`), and sends what has changed. An agent without connected proxies does none of this.
//!
//! Not here: what to send, and in which order (the `xds` crate).

mod access;
mod session;
mod source;
mod watches;

use std::sync::Arc;

use acl::Secret;
use agent::Agent;
use futures_util::stream;
use http::HeaderMap;
use net::grpc::server::Methods;
use net::grpc::{self, Reply, Requests};
use tokio::sync::mpsc;
use xds::Kind;
use xds::message::{DELTA_PATH, SERVICE};
use xds::plan::Settings;

use crate::session::Session;
use crate::watches::Watches;

/// Room for one unacknowledged response of each kind, and for the final status.
const QUEUED_MAX: usize = Kind::ALL.len() + 1;

/// What all sessions share.
struct Discovery {
    agent: Agent,
    settings: Settings,
    watches: Arc<Watches>,
}

/// The methods of the gRPC ports.
#[must_use]
pub fn methods(agent: Agent, settings: Settings) -> Methods {
    let discovery = Arc::new(Discovery { watches: Watches::new(agent.clone()), agent, settings });
    Box::new(move |path, metadata, requests| match path {
        DELTA_PATH => open(Arc::clone(&discovery), metadata, requests),
        _ => Err(grpc::unknown(path, &[SERVICE])).into(),
    })
}

/// The session has a task of its own, so that its deadlines also apply to a proxy that has stopped reading.
fn open(discovery: Arc<Discovery>, metadata: &HeaderMap, requests: Requests) -> Reply {
    let token = metadata.get("x-consul-token").map(|token| Secret::new(String::from_utf8_lossy(token.as_bytes())));
    let token = token.unwrap_or_default();
    let (responses, mut queue) = mpsc::channel(QUEUED_MAX);
    tokio::spawn(async move {
        let Ok(last) = responses.reserve().await else { return };
        let mut gauges = vec![metrics::gauge!("consul.xds.server.streams", "version" => "v3")];
        gauges.extend(token.is_empty().then(|| metrics::gauge!("consul.xds.server.streamsUnauthenticated")));
        gauges.iter().for_each(|gauge| gauge.increment(1));
        tokio::select! {
            ended = Session::serve(&discovery, token, requests, &responses) => if let Err(status) = ended {
                last.send(Err(status));
            },
            () = responses.closed() => {}
        }
        gauges.iter().for_each(|gauge| gauge.decrement(1));
    });
    Reply { metadata: HeaderMap::new(), messages: Box::pin(stream::poll_fn(move |cx| queue.poll_recv(cx))) }
}
