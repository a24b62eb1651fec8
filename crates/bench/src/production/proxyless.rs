//! gRPC clients that use xDS. Each has its own connection to one of the servers, and all use one service.
//!
//! The clients are simulated: they subscribe and acknowledge as gRPC does, and decode no resources.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures_util::stream;
use http::uri::{PathAndQuery, Uri};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::client::Grpc;
use tonic_prost::ProstCodec;
use xds::Kind;
use xds::message::{DiscoveryRequest, DiscoveryResponse, PROXYLESS_PATH};

use super::deployment::{Admin, Deployment};
use super::proxies::{Sender, connect};
use super::{Figure, median};
use crate::row::millis;

const STREAMS: usize = 5000;
/// These streams run the code once, so that its pages do not count.
const FIRST_STREAMS: usize = 30;
const INSTANCES: usize = 20;
const CHANGES: usize = 5;
const PATIENCE: Duration = Duration::from_secs(120);
const CLUSTER: &str = "greeter.default.default.dc1";

async fn register(admin: &mut Admin, number: usize, port: usize) -> Result<()> {
    let service = json!({"ID": format!("greeter{number}"), "Service": "greeter", "Address": format!("10.2.0.{number}"), "Port": port});
    admin
        .put("/v1/catalog/register", &json!({"Node": "backends", "Address": "10.0.0.1", "Service": service}))
        .await
        .map(drop)
}

/// Reports each response with endpoints.
async fn simulate(mut sender: Sender, reports: mpsc::UnboundedSender<()>) -> Result<()> {
    let (requests, mut queue) = mpsc::unbounded_channel();
    let request = |type_url: String, response_nonce| {
        let name = if type_url == Kind::Listener.type_url() { "greeter" } else { CLUSTER };
        DiscoveryRequest {
            type_url,
            response_nonce,
            resource_names: vec![name.to_owned()],
            ..DiscoveryRequest::default()
        }
    };
    let mut kinds = [Kind::Listener, Kind::Cluster, Kind::Endpoints].into_iter();
    let mut subscribe = || {
        kinds
            .next()
            .into_iter()
            .try_for_each(|kind| anyhow::Ok(requests.send(request(kind.type_url(), String::new()))?))
    };
    subscribe()?;
    let call = tonic::Request::new(stream::poll_fn(move |cx| queue.poll_recv(cx)));
    let mut client = Grpc::with_origin(
        tower::service_fn(move |request| sender.send_request(request)),
        Uri::from_static("http://server"),
    );
    let mut responses =
        client.streaming(call, PathAndQuery::from_static(PROXYLESS_PATH), ProstCodec::default()).await?.into_inner();
    while let Some(DiscoveryResponse { type_url, nonce, .. }) = responses.message().await? {
        if type_url == Kind::Endpoints.type_url() {
            reports.send(())?;
        }
        requests.send(request(type_url, nonce))?;
        subscribe()?;
    }
    bail!("the server has ended the stream")
}

struct Clients {
    running: JoinSet<Result<()>>,
    reported: mpsc::UnboundedReceiver<()>,
}

impl Clients {
    async fn until_reports(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            tokio::select! {
                report = timeout(PATIENCE, self.reported.recv()) => drop(report?),
                Some(ended) = self.running.join_next() => ended??,
            }
        }
        Ok(())
    }
}

pub(super) async fn run(binary: &Path) -> Result<Vec<Figure>> {
    let deployment = Deployment::start_with(binary, 0, &json!({"ports": {"grpc": 8502}})).await?;
    let mut admin = deployment.admin().await?;
    for number in 0..INSTANCES {
        register(&mut admin, number, 8000).await?;
    }
    // The followers must have all instances before the first response.
    sleep(Duration::from_secs(2)).await;
    let (reports, reported) = mpsc::unbounded_channel();
    let (mut clients, mut memory_before) = (Clients { running: JoinSet::new(), reported }, 0.0);
    for numbers in [0..FIRST_STREAMS, FIRST_STREAMS..STREAMS] {
        memory_before = deployment.memory()?;
        for number in numbers.clone() {
            clients.running.spawn(simulate(connect(deployment.grpc(number), number).await?, reports.clone()));
        }
        clients.until_reports(numbers.len()).await?;
    }
    let (mut delays, mut costs) = (Vec::new(), Vec::new());
    for change in 1..=CHANGES {
        sleep(Duration::from_secs(1)).await;
        let (began, cpu_before) = (Instant::now(), deployment.cpu_time()?);
        register(&mut admin, 0, 8000 + change).await?;
        clients.until_reports(STREAMS).await?;
        delays.push(millis(began.elapsed()));
        costs.push(millis(deployment.cpu_time()?.saturating_sub(cpu_before)));
    }
    let each = (deployment.memory()? - memory_before) / (STREAMS - FIRST_STREAMS) as f64;
    let figure = |name, unit, value| Figure::new(format!("5,000 gRPC clients: {name}"), unit, value, "");
    Ok(vec![
        figure("until all have a changed endpoint", "ms", median(delays)),
        figure("CPU per change", "ms", median(costs)),
        figure("memory for each", "kB", each / 1e3),
    ])
}
