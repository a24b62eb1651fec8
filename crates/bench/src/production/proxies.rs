//! Proxies without an agent, as on Kubernetes. Each has its own token, and its own connection to one of the servers.
//!
//! The proxies are simulated: they subscribe and acknowledge as Envoy does, and decode only the names of resources.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use futures_util::stream;
use http::uri::{PathAndQuery, Uri};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::net::TcpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::client::Grpc;
use tonic_prost::ProstCodec;
use xds::Kind;
use xds::message::{DELTA_PATH, DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node};

use super::deployment::{Admin, Deployment};
use super::{Figure, median};
use crate::row::millis;

const PROXIES_DEFAULT: usize = 5000;
const SERVICES: usize = 100;
const PROXIES_PER_NODE: usize = 50;
/// All proxies have this many instances as their upstream.
const BACKENDS: usize = 20;
const CHANGES: usize = 5;
const PATIENCE: Duration = Duration::from_secs(900);

pub(super) type Sender = SendRequest<tonic::body::Body>;

fn node(number: usize) -> String {
    format!("node{}", number / PROXIES_PER_NODE)
}

/// The first backend gets a new address with each change. The proxies look for its text.
fn backend_address(change: usize) -> String {
    format!("10.200.{change}.200")
}

fn proxy(id: &str, node: &str, service: &str, address: &str, upstreams: &[Value]) -> Value {
    let proxy = json!({"DestinationServiceName": service, "LocalServicePort": 8080, "Upstreams": upstreams});
    let service = json!({"ID": id, "Service": format!("{service}-sidecar-proxy"), "Kind": "connect-proxy", "Address": address, "Port": 20000, "Proxy": proxy});
    json!({"Node": node, "Address": "10.0.0.1", "Service": service})
}

async fn register_backend(admin: &mut Admin, number: usize, address: &str) -> Result<()> {
    admin
        .put("/v1/catalog/register", &proxy(&format!("backend{number}"), "backends", "backend", address, &[]))
        .await
        .map(drop)
}

/// Returns the token.
async fn register(admin: &mut Admin, number: usize) -> Result<String> {
    let (service, address) =
        (format!("service{}", number % SERVICES), format!("10.1.{}.{}", number / 250, number % 250 + 1));
    let upstream = json!({"DestinationName": "backend", "LocalBindPort": 9000});
    admin
        .put("/v1/catalog/register", &proxy(&format!("proxy{number}"), &node(number), &service, &address, &[upstream]))
        .await?;
    let token = admin.put("/v1/acl/token", &json!({"ServiceIdentities": [{"ServiceName": service}]})).await?;
    Ok(token["SecretID"].as_str().context("a token without a secret")?.to_owned())
}

/// Reports each change of the backend once, when it also has its public listener.
async fn simulate(mut sender: Sender, number: usize, token: String, reports: mpsc::UnboundedSender<()>) -> Result<()> {
    let (requests, mut queue) = mpsc::unbounded_channel();
    let request = |kind: Kind| DeltaDiscoveryRequest { type_url: kind.type_url(), ..DeltaDiscoveryRequest::default() };
    requests.send(DeltaDiscoveryRequest {
        node: Some(Node::in_catalog(&node(number), &format!("proxy{number}"))),
        ..request(Kind::Cluster)
    })?;
    requests.send(request(Kind::Listener))?;
    let mut call = tonic::Request::new(stream::poll_fn(move |cx| queue.poll_recv(cx)));
    call.metadata_mut().insert("x-consul-token", token.parse()?);
    let mut client = Grpc::with_origin(
        tower::service_fn(move |request| sender.send_request(request)),
        Uri::from_static("http://server"),
    );
    let mut responses =
        client.streaming(call, PathAndQuery::from_static(DELTA_PATH), ProstCodec::default()).await?.into_inner();
    let (mut change, mut has_listener, mut has_change, mut has_subscribed) = (0, false, false, false);
    while let Some(DeltaDiscoveryResponse { resources, type_url, nonce, .. }) = responses.message().await? {
        let names = || resources.iter().map(|resource| resource.name.clone());
        let backends: Vec<String> = names().filter(|name| name.starts_with("backend.")).collect();
        if type_url == Kind::Cluster.type_url() && !backends.is_empty() && !std::mem::replace(&mut has_subscribed, true)
        {
            requests.send(DeltaDiscoveryRequest { resource_names_subscribe: backends, ..request(Kind::Endpoints) })?;
        }
        let address = backend_address(change);
        let mut bodies = resources.iter().filter_map(|resource| resource.resource.as_ref());
        has_change |= bodies.any(|body| body.value.windows(address.len()).any(|text| text == address.as_bytes()));
        has_listener |= names().any(|name| name.starts_with("public_listener"));
        requests.send(DeltaDiscoveryRequest { type_url, response_nonce: nonce, ..DeltaDiscoveryRequest::default() })?;
        if has_listener && std::mem::take(&mut has_change) {
            change += 1;
            reports.send(())?;
        }
    }
    bail!("the server has ended the stream")
}

/// Servers limit the connections of each address, so each proxy has its own.
pub(super) async fn connect(server: SocketAddr, number: usize) -> Result<Sender> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::from_bits(0x7f10_0001 + u32::try_from(number)?), 0).into())?;
    let stream = socket.connect(server).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

/// `PROXIES` in the environment changes their number.
pub(super) async fn run(binary: &Path) -> Result<Vec<Figure>> {
    let count = std::env::var("PROXIES").map_or(Ok(PROXIES_DEFAULT), |count| count.parse())?;
    let mesh = json!({
        "ports": {"grpc": 8502}, "connect": {"enabled": true, "ca_config": {"csr_max_per_second": 0, "csr_max_concurrent": 0}},
    });
    let deployment = Deployment::start_with(binary, 0, &mesh).await?;
    let (mut admin, mut tokens) = (deployment.admin().await?, Vec::new());
    for number in 0..BACKENDS {
        let address = if number == 0 { backend_address(0) } else { format!("10.2.0.{number}") };
        register_backend(&mut admin, number, &address).await?;
    }
    for number in 0..count {
        tokens.push(register(&mut admin, number).await?);
    }
    // Consul computes how many streams a server accepts a few seconds after a registration.
    sleep(Duration::from_secs(15)).await;

    let ((reports, mut reported), mut running) = (mpsc::unbounded_channel(), JoinSet::new());
    let (began, cpu_before) = (Instant::now(), deployment.cpu_time()?);
    for (number, token) in tokens.into_iter().enumerate() {
        running.spawn(simulate(connect(deployment.grpc(number), number).await?, number, token, reports.clone()));
    }
    let mut until_all_have_it = async || {
        for _ in 0..count {
            tokio::select! {
                report = timeout(PATIENCE, reported.recv()) => drop(report?),
                Some(ended) = running.join_next() => ended??,
            }
        }
        anyhow::Ok(())
    };
    until_all_have_it().await?;
    let (start, start_cpu) = (began.elapsed(), deployment.cpu_time()?.saturating_sub(cpu_before));
    let (mut delays, mut costs) = (Vec::new(), Vec::new());
    for change in 1..=CHANGES {
        sleep(Duration::from_secs(1)).await;
        let (began, cpu_before) = (Instant::now(), deployment.cpu_time()?);
        register_backend(&mut deployment.admin().await?, 0, &backend_address(change)).await?;
        until_all_have_it().await?;
        delays.push(millis(began.elapsed()));
        costs.push(millis(deployment.cpu_time()?.saturating_sub(cpu_before)));
    }
    let figure = |name, unit, value, goal| Figure::new(format!("{count} proxies: {name}"), unit, value, goal);
    Ok(vec![
        figure("until all are configured", "ms", millis(start), ""),
        figure("CPU for that", "ms", millis(start_cpu), "≤ 0.20"),
        figure("until all have a changed endpoint", "ms", median(delays), "≤ 0.20"),
        figure("CPU per change", "ms", median(costs), "≤ 0.20"),
        figure("memory of the largest server", "MB", deployment.server_memory()?, "≤ 0.20"),
    ])
}
