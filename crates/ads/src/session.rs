//! The stream of one proxy.
//!
//! Invariants: the token is checked before anything is sent, and regularly while nothing is. When a stream ends, the
//! proxy keeps the configuration that it has. A server sends nothing before it has caught up with the leader, because
//! the proxy may have newer intentions from another one.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::time::Duration;

use acl::Secret;
use cluster::Error;
use futures_util::StreamExt as _;
use server::ReadMode;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::{Code, Status, Streaming};
use xds::Version;
use xds::delta::{Fault, Rejection, Stream};
use xds::message::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node};
use xds::plan::Plan;

use crate::registration::{self, Registered, Registrations};
use crate::source::STALE_MAX;
use crate::watches::WatchSet;
use crate::{Discovery, access};

/// How often an idle stream checks its token and its deadlines.
const TICK: Duration = Duration::from_secs(5);
/// How long a stream waits for the first request, and for its proxy to be registered.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(15);
/// Changes within this time after a plan go into one next plan, so that a busy upstream cannot occupy the agent.
pub(crate) const PLAN_PAUSE: Duration = Duration::from_millis(10);
/// The longest proxy ID or node name. They are written to the log.
const ID_BYTES_MAX: usize = 1024;

type Requests = Streaming<DeltaDiscoveryRequest>;
type Responses = mpsc::Sender<Result<DeltaDiscoveryResponse, Status>>;

pub(crate) struct Session<'a> {
    discovery: &'a Discovery,
    proxy_id: String,
    envoy_version: Option<Version>,
    token: Secret,
    /// The node of the catalog that the proxy is on, unless it is registered with this agent.
    foreign_node: Option<String>,
    registration: Registered,
    watches: WatchSet,
    /// `None` if it has to be computed again.
    plan: Option<Plan>,
    /// The warnings of the last plan. Each is logged once.
    warnings: BTreeSet<String>,
    stream: Stream,
    opened: Instant,
    paused_until: Instant,
    has_started: bool,
}

impl<'a> Session<'a> {
    pub(crate) async fn serve(
        discovery: &'a Discovery,
        token: Secret,
        mut requests: Requests,
        responses: &Responses,
    ) -> Result<(), Status> {
        let first = tokio::time::timeout(START_TIMEOUT, next_request(&mut requests)).await;
        let first = first.map_err(|_| Status::new(Code::DeadlineExceeded, "the proxy has sent no request"))?;
        let Some(mut first) = first? else { return Ok(()) };
        let is_short = |node: &Node| node.id.len().max(node.node_name().map_or(0, str::len)) <= ID_BYTES_MAX;
        let node = first.node.take().filter(|node| !node.id.is_empty() && is_short(node));
        let node = node.ok_or_else(|| {
            Status::new(Code::InvalidArgument, "the first request must have the proxy's ID in node.id")
        })?;
        let own_node = &discovery.agent.settings().node_name;
        let mut session = Session {
            discovery,
            proxy_id: node.id.clone(),
            envoy_version: node.envoy_version(),
            token,
            foreign_node: node.node_name().filter(|name| !name.eq_ignore_ascii_case(own_node)).map(str::to_owned),
            registration: None,
            watches: WatchSet::default(),
            plan: None,
            warnings: BTreeSet::new(),
            stream: Stream::default(),
            opened: Instant::now(),
            paused_until: Instant::now(),
            has_started: false,
        };
        let ended = async {
            let registrations = session.admit().await?;
            session.handle(first)?;
            session.run(registrations, requests, responses).await
        };
        ended.await.inspect_err(|status| {
            tracing::warn!(target: "agent.envoy", service_id = session.proxy_id, error = status.message(), "closing xDS stream");
        })
    }

    async fn admit(&self) -> Result<Registrations, Status> {
        let (agent, id, version) = (&self.discovery.agent, self.proxy_id.clone(), self.envoy_version);
        access::authenticate(agent, &self.token).await?;
        version
            .map_or(Ok(()), Version::check_not_too_old)
            .map_err(|error| Status::new(Code::InvalidArgument, error))?;
        if let Some(server) = agent.cluster().answering_server() {
            match server.catch_up_with_leader(ReadMode::Default).await {
                // A leader of an early release cannot tell its index.
                Ok(()) | Err(Error::Unsupported(_) | Error::UnknownMethod(_)) => {}
                Err(error) => return Err(self.out_of_date(error)),
            }
        }
        match (&self.foreign_node, agent.cluster().answering_server()) {
            (None, _) => Ok(registration::at_agent(agent.clone(), id, version)),
            (Some(node), Some(server)) => Ok(registration::in_catalog(server.clone(), node.clone(), id, version)),
            (Some(_), None) => Err(Status::new(
                Code::FailedPrecondition,
                "only servers configure proxies that are registered on another node",
            )),
        }
    }

    /// Consul Dataplane moves to another server after `ResourceExhausted`.
    fn out_of_date(&self, cause: impl std::fmt::Display) -> Status {
        let code = if self.foreign_node.is_some() { Code::ResourceExhausted } else { Code::Unavailable };
        Status::new(code, format!("this server may have old intentions: {cause}"))
    }

    /// Ends the stream of a proxy that can use another server.
    fn check_contact(&self) -> Result<(), Status> {
        match self.discovery.agent.cluster().answering_server().filter(|_| self.foreign_node.is_some()) {
            Some(server) if !server.is_leader() && server.last_contact() > STALE_MAX => {
                Err(self.out_of_date("it has no contact with a leader"))
            }
            _ => Ok(()),
        }
    }

    async fn run(
        &mut self,
        mut registrations: Registrations,
        mut requests: Requests,
        responses: &Responses,
    ) -> Result<(), Status> {
        let mut surplus = std::pin::pin!(self.discovery.spread.until_surplus());
        let mut ticks = tokio::time::interval_at(self.opened + TICK, TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_paused = Instant::now() < self.paused_until;
            tokio::select! {
                request = next_request(&mut requests) => match request? {
                    Some(request) => self.handle(request)?,
                    None => return Ok(()),
                },
                () = &mut surplus, if self.foreign_node.is_some() => {
                    metrics::counter!("consul.xds.server.streamDrained").increment(1);
                    return Err(Status::new(Code::ResourceExhausted, "this server has more than its share of proxies; try another"));
                }
                Some(registration) = registrations.next() => {
                    if registration == self.registration {
                        continue;
                    }
                    (self.registration, self.plan) = (registration, None);
                }
                () = self.watches.changed(), if !is_paused => {}
                () = tokio::time::sleep_until(self.paused_until), if is_paused => continue,
                _ = ticks.tick() => self.check_contact()?,
            }
            self.update_plan().await?;
            self.send(responses)?;
        }
    }

    fn handle(&mut self, request: DeltaDiscoveryRequest) -> Result<(), Status> {
        if let Some(Rejection { kind, name, reason }) =
            self.stream.handle(self.opened.elapsed(), request).map_err(status)?
        {
            tracing::error!(target: "agent.envoy", service_id = self.proxy_id, ?kind, name, reason, "Envoy rejected a resource");
        }
        Ok(())
    }

    /// Checks the token, and plans again if something has changed.
    async fn update_plan(&mut self) -> Result<(), Status> {
        let Discovery { agent, settings, watches, .. } = self.discovery;
        let Some((registration, registered)) = &self.registration else {
            if !self.has_started && self.opened.elapsed() < START_TIMEOUT {
                return Ok(());
            }
            let place =
                self.foreign_node.as_ref().map_or("with this agent".to_owned(), |node| format!("on node {node:?}"));
            return Err(Status::new(
                Code::Unavailable,
                format!("no proxy with the ID {:?} is registered {place}", self.proxy_id),
            ));
        };
        let (token, may) = access::authorize(agent, &self.token, registered.as_ref(), registration.identity()).await?;
        registration.check_kind().map_err(|error| Status::new(Code::Unimplemented, error))?;
        if token != self.watches.token {
            (self.watches, self.plan) = (WatchSet::new(token), None);
        }
        if Instant::now() >= self.paused_until && self.watches.refresh(watches, may) {
            self.plan = None;
        }
        if self.plan.is_none() {
            let mut plan = Plan::new(settings, registration, &self.watches.readings());
            self.watches.keep(watches, std::mem::take(&mut plan.inputs), plan.is_pending);
            for warning in plan.warnings.difference(&self.warnings) {
                tracing::warn!(target: "agent.envoy", service_id = self.proxy_id, "{warning}");
            }
            self.warnings = std::mem::take(&mut plan.warnings);
            if !plan.is_pending {
                self.paused_until = Instant::now() + PLAN_PAUSE;
            }
            self.plan = Some(plan);
        }
        Ok(())
    }

    fn send(&mut self, responses: &Responses) -> Result<(), Status> {
        let Some(Plan { resources: Some(resources), is_pending, .. }) = &self.plan else { return Ok(()) };
        let now = self.opened.elapsed();
        if !self.has_started {
            // Envoy reports that it is ready after the first responses, so they should have all upstreams.
            if *is_pending && now < TICK {
                return Ok(());
            }
            self.has_started = true;
            metrics::histogram!("consul.xds.server.streamStart").record(now.as_secs_f64() * 1000.0);
        }
        for response in self.stream.poll(now, resources).map_err(status)? {
            if let Err(mpsc::error::TrySendError::Full(_)) = responses.try_send(Ok(response)) {
                return Err(Status::new(Code::ResourceExhausted, "the proxy does not read its updates"));
            }
        }
        Ok(())
    }
}

/// `None` when the proxy has ended the call, or its connection has broken.
pub(crate) async fn next_request<R>(requests: &mut Streaming<R>) -> Result<Option<R>, Status> {
    // Only errors of the transport have a source.
    requests.message().await.or_else(|status| if status.source().is_some() { Ok(None) } else { Err(status) })
}

pub(crate) fn status(fault: Fault) -> Status {
    let code = match fault {
        Fault::NoType => Code::InvalidArgument,
        Fault::TooManyNames => Code::ResourceExhausted,
        Fault::Unacknowledged(_) => Code::DeadlineExceeded,
        Fault::Encoding { .. } => Code::Internal,
    };
    Status::new(code, fault.to_string())
}
