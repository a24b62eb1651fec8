//! Monitoring of a running agent: metrics, the live log, the host.
//!
//! Streams end with their client, with the agent, or when their token loses `agent:read`. What a slow client does not
//! read in time is dropped.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use ::agent::Agent;
use acl::{Access, Secret};
use bytes::Bytes;
use net::blocking::Lane;
use observe::logbook;
use platform::host::Host;
use tokio::sync::mpsc;

use crate::Api;
use crate::http::{Body, Caller, Facts, Failure, Guard, REASON, Reply, Request, Route, indented};

/// How many chunks of a stream are buffered for its client.
const STREAM_PIECES: usize = 16;
/// Log lines are joined into chunks of up to this many bytes.
const PIECE_BYTES: usize = 16 << 10;
/// A stream checks its token at most this often, and waits this long for the result.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

const PROMETHEUS_OFF: &str = "Prometheus is not enabled since its retention time is not positive";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route {
            pattern: "/v1/agent/metrics",
            methods: &["GET"],
            guard: Guard::Agent(Access::Read),
            facts: Facts::AGENT.ignoring_tenancy().for_monitoring(),
            handler: |api, req, caller| Box::pin(metrics(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/metrics/stream",
            methods: &["GET"],
            guard: Guard::Agent(Access::Read),
            facts: Facts::AGENT.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(metrics_stream(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/monitor",
            methods: &["GET"],
            guard: Guard::Agent(Access::Read),
            facts: Facts::AGENT.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(monitor(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/host",
            methods: &["GET"],
            guard: Guard::Operator(Access::Read),
            facts: Facts::AGENT.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(host(api, req, caller)),
        },
    ]
}

/// Whether the text format is asked for, by parameter or by the media types that Prometheus sends.
fn wants_prometheus(req: &Request) -> bool {
    let accepted = req.header("accept").unwrap_or_default();
    let is_text = accepted.split(',').any(|wanted| {
        let mut parts = wanted.split(';').map(str::trim);
        match parts.next() {
            Some("application/openmetrics-text") => true,
            Some("text/plain") => parts.any(|parameter| matches!(parameter, "version=0.4.0" | "version=0.0.4")),
            _ => false,
        }
    });
    is_text || req.param("format") == Some("prometheus")
}

async fn metrics(api: &Api, req: &mut Request, _asker: &Caller) -> Result<Reply, Failure> {
    if !wants_prometheus(req) {
        return Ok(Reply::json(&*api.telemetry.snapshot()));
    }
    Ok(match api.telemetry.prometheus() {
        Some(text) => Reply::bytes("text/plain; version=0.0.4; charset=utf-8", text.into()),
        // Compat: 200 with an empty body, and the reason in a header.
        None => Reply::empty().with_header(REASON, PROMETHEUS_OFF),
    })
}

/// Repeats the permission check of a stream.
struct Recheck {
    agent: Agent,
    /// As it was sent. If it is empty, the agent's current default token counts.
    token: Secret,
    due: Instant,
}

impl Recheck {
    fn new(api: &Api, caller: &Caller) -> Self {
        Recheck { agent: api.agent.clone(), token: Secret::new(&caller.token), due: Instant::now() + RECHECK_INTERVAL }
    }

    /// An outage of the servers does not end a stream, because that is when operators need it.
    async fn is_denied(&mut self) -> bool {
        if Instant::now() < self.due {
            return false;
        }
        let default = || self.agent.with_own_tokens(|own| own.default.clone());
        let token = if self.token.is_empty() { default() } else { self.token.clone() };
        let resolved = tokio::time::timeout(RECHECK_INTERVAL, self.agent.authorizer(&token)).await;
        self.due = Instant::now() + RECHECK_INTERVAL;
        match resolved {
            Ok(Ok(may)) => Guard::Agent(Access::Read).check(&*may, &self.agent.settings().node_name).is_err(),
            Ok(Err(error)) => matches!(error, cluster::Error::Refused(state::Error::Denied(_))),
            Err(_) => false,
        }
    }
}

async fn metrics_stream(api: &Api, _req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let mut recheck = Recheck::new(api, caller);
    let mut intervals = api.telemetry.interval_stream();
    let (pieces, body) = mpsc::channel(STREAM_PIECES);
    tokio::spawn(async move {
        loop {
            let summary = tokio::select! {
                summary = intervals.next() => summary,
                () = pieces.closed() => return,
            };
            let Some(summary) = summary else { return };
            let Ok(json) = wire::json::to_vec(&*summary) else { return };
            if recheck.is_denied().await || pieces.send(Ok(indented(&json, true))).await.is_err() {
                return;
            }
        }
    });
    Ok(Reply { body: Body::Stream(body), ..Reply::empty() })
}

async fn monitor(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let mut recheck = Recheck::new(api, caller);
    let name = req.filled("loglevel").unwrap_or("INFO");
    let level = logbook::level_of(name).ok_or_else(|| Failure::bad_request(format!("Unknown log level: {name}")))?;
    let mut lines = api.logbook.subscribe(level, req.has("logjson"));
    let (pieces, body) = mpsc::channel(STREAM_PIECES);
    tokio::spawn(async move {
        loop {
            let line = tokio::select! {
                line = lines.next() => line,
                () = pieces.closed() => return,
            };
            let Some(line) = line else { return };
            let mut piece = line.to_vec();
            while piece.len() < PIECE_BYTES {
                let Some(line) = lines.try_next() else { break };
                piece.extend_from_slice(&line);
            }
            if recheck.is_denied().await || pieces.send(Ok(Bytes::from(piece))).await.is_err() {
                return;
            }
        }
    });
    Ok(Reply { body: Body::Stream(body), ..Reply::empty() })
}

async fn host(_api: &Api, _req: &mut Request, _asker: &Caller) -> Result<Reply, Failure> {
    static LANE: LazyLock<Lane> = LazyLock::new(|| Lane::new(2));
    #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
    let host = LANE.run(Host::collect).await;
    Ok(Reply::json(&host))
}
