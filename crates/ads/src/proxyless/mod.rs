//! The streams of gRPC's own xDS clients. They need no registration, and share their plans (`offers.rs`).
//!
//! Invariants: a stream gets only what its token may read. Without one, it uses the agent's token for DNS. A stream has
//! no task and no queue of its own: its next response is made when the last one was taken.

mod offers;

use std::sync::Arc;

use acl::Secret;
use agent::Agent;
use futures_util::future::select_all;
use futures_util::stream;
use net::grpc::{Messages, Method, Port};
use net::meter::Active;
use tokio::time::timeout;
use tonic::{Code, Request, Status, Streaming};
use xds::message::{DiscoveryRequest, DiscoveryResponse, PROXYLESS_PATH};
use xds::proxyless::Stream;

use self::offers::{Offers, Subscription};
use crate::access;
use crate::session::{START_TIMEOUT, next_request, status};
use crate::watches::Watches;

/// How many characters of a client's ID are logged.
const ID_MAX: usize = 200;
const TOKEN_BYTES_MAX: usize = 1024;

pub(crate) fn method(agent: &Agent, watches: &Arc<Watches>) -> Method {
    let offers = Offers::new(agent.clone(), Arc::clone(watches));
    Method::streaming(PROXYLESS_PATH, Port::Public, move |request| open(Arc::clone(&offers), request))
}

fn open(offers: Arc<Offers>, request: Request<Streaming<DiscoveryRequest>>) -> Messages<DiscoveryResponse> {
    let session = Session {
        offers,
        token: cluster::rpc::grpc::token(&request),
        requests: request.into_inner(),
        id: None,
        stream: Stream::default(),
        listeners: Vec::new(),
        _open: Active::new(metrics::gauge!("curule.xds.proxyless_streams")),
    };
    Box::pin(stream::try_unfold(Box::new(session), async |mut session| {
        Ok(session.next().await?.map(|response| (response, session)))
    }))
}

struct Session {
    offers: Arc<Offers>,
    /// Empty for the agent's token for DNS.
    token: Secret,
    requests: Streaming<DiscoveryRequest>,
    /// Set by the first request.
    id: Option<String>,
    stream: Stream,
    listeners: Vec<(String, Subscription)>,
    _open: Active,
}

impl Session {
    /// `None` when the client has ended the stream.
    async fn next(&mut self) -> Result<Option<DiscoveryResponse>, Status> {
        if self.id.is_none() {
            Box::pin(self.start()).await?;
        }
        loop {
            let offers: Vec<_> =
                self.listeners.iter_mut().map(|(_, offer)| offer.borrow_and_update().clone()).collect();
            if let Some(response) = self.stream.poll(&offers) {
                return Ok(Some(response));
            }
            // A stream that waits must not keep old offers alive.
            drop(offers);
            let has_listeners = !self.listeners.is_empty();
            let changed =
                async { select_all(self.listeners.iter_mut().map(|(_, offer)| Box::pin(offer.changed()))).await.0 };
            let request = tokio::select! {
                request = next_request(&mut self.requests) => request?,
                Ok(()) = changed, if has_listeners => continue,
            };
            match request {
                Some(request) => self.handle(request)?,
                None => return Ok(None),
            }
        }
    }

    async fn start(&mut self) -> Result<(), Status> {
        let first = timeout(START_TIMEOUT, next_request(&mut self.requests)).await.unwrap_or(Ok(None))?;
        let mut first = first.ok_or_else(|| Status::deadline_exceeded("the client has sent no request"))?;
        let node = first.node.take().unwrap_or_default();
        if node.user_agent_name == "envoy" {
            return Err(Status::unimplemented("Envoy must use incremental xDS; set api_type to DELTA_GRPC"));
        }
        if let Some(token) = node.token().filter(|_| self.token.is_empty()) {
            self.token = Secret::new(token);
        }
        if self.token.expose().len() > TOKEN_BYTES_MAX {
            return Err(Status::invalid_argument("the token is too long"));
        }
        let agent = &self.offers.agent;
        // The servers check the token with each read. This only makes the error clear, so it is skipped without them.
        if !self.token.is_empty() && !agent.cluster().is_in_outage() {
            match access::authenticate(agent, &self.token).await {
                Err(status) if status.code() != Code::Unavailable => return Err(status),
                _ => {}
            }
        }
        self.id = Some(node.id.chars().take(ID_MAX).collect());
        self.handle(first)
    }

    fn handle(&mut self, request: DiscoveryRequest) -> Result<(), Status> {
        if let Some(reason) = self.stream.handle(request).map_err(status)? {
            tracing::error!(target: "agent.grpc", node_id = self.id, reason, "a gRPC client rejected a resource");
        }
        if !self.stream.listeners().eq(self.listeners.iter().map(|(name, _)| name)) {
            let subscribe = |name: &String| Ok((name.clone(), self.offers.subscribe(&self.token, name)?));
            self.listeners = self.stream.listeners().map(subscribe).collect::<Result<_, Status>>()?;
        }
        Ok(())
    }
}
