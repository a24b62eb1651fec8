//! The aggregated discovery service (ADS): its incremental form for Envoy, and the other one for gRPC (`proxyless/`).
//!
//! Each call of Envoy is a task (`session.rs`) that checks the proxy's token (`access.rs`), watches the inputs that its plan names
//! (`watches.rs`, `source.rs`), and sends what has changed. An agent without connected proxies does none of this.
//! Servers also configure proxies that are only in the catalog (`registration.rs`, `dataplane.rs`, `spread.rs`).
//!
//! Not here: what to send, and in which order (the `xds` crate).

mod access;
mod contact;
mod dataplane;
mod proxyless;
mod registration;
mod session;
mod source;
mod spread;
mod watches;

use std::sync::Arc;

use agent::Agent;
use futures_util::stream;
use net::grpc::{Messages, Method, Port};
use tokio::sync::mpsc;
use tonic::{Request, Streaming};
use xds::Kind;
use xds::message::{DELTA_PATH, DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use xds::plan::Settings;

use crate::session::Session;
use crate::spread::Spread;
use crate::watches::Watches;

/// Room for one unacknowledged response of each kind, and for the final status.
const QUEUED_MAX: usize = Kind::ALL.len() + 1;

/// What all sessions share.
struct Discovery {
    agent: Agent,
    settings: Settings,
    watches: Arc<Watches>,
    spread: Arc<Spread>,
}

/// The rows of these services in the table of gRPC methods.
#[must_use]
pub fn methods(agent: &Agent, settings: Settings) -> Vec<Method> {
    let spread = Arc::new(Spread::default());
    let watches = Watches::new(agent.clone());
    let for_grpc = proxyless::method(agent, &watches);
    let discovery = Discovery { watches, agent: agent.clone(), settings, spread: Arc::clone(&spread) };
    let discovery = Arc::new(discovery);
    let mut methods = vec![
        Method::streaming(DELTA_PATH, Port::Public, move |request| open(Arc::clone(&discovery), request)),
        for_grpc,
    ];
    if let Some(server) = agent.cluster().server() {
        tokio::spawn(spread.run(server.clone()));
        methods.extend(dataplane::methods(server));
    }
    methods
}

/// The session has a task of its own, so that its deadlines also apply to a proxy that has stopped reading.
fn open(
    discovery: Arc<Discovery>,
    request: Request<Streaming<DeltaDiscoveryRequest>>,
) -> Messages<DeltaDiscoveryResponse> {
    let caller = request.extensions().get::<Option<std::net::IpAddr>>().copied().flatten();
    let mut token = cluster::rpc::grpc::token(&request);
    if token.is_empty() && discovery.agent.withholds_default_token(caller) {
        token = acl::Secret::new(state::acl::ANONYMOUS_SECRET);
    }

    let requests = request.into_inner();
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
    Box::pin(stream::poll_fn(move |cx| queue.poll_recv(cx)))
}
