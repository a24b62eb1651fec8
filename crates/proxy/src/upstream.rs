//! Connects to a healthy instance of an upstream, and verifies that it is the expected service.

use ca::{SpiffeId, Subject};
use cli::client::{Client, Failure, Path, Request};
use net::dial::{self, Stream};
use rand::seq::SliceRandom as _;
use serde::Deserialize;
use tokio_rustls::TlsStream;

use super::Proxy;
use super::identity::identify;
use super::listener::within;
use super::settings::{Destination, host_and_port};

/// How many instances are tried for one connection. No data has been sent yet, so trying another is safe.
const ATTEMPTS_MAX: usize = 3;

/// The result of a prepared query; health queries are put into the same form.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Instances {
    service: String,
    nodes: Vec<Instance>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Location,
    service: Location,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Location {
    address: String,
    port: u16,
    datacenter: String,
}

pub(super) async fn connect(proxy: &Proxy, destination: &Destination) -> Result<TlsStream<Stream>, String> {
    let mut found = within(destination.connect_timeout, resolve(&proxy.client, destination)).await?;
    found.nodes.shuffle(&mut rand::rng());
    let mut failure = "no healthy instances found".to_owned();
    for Instance { node, service } in found.nodes.iter().take(ATTEMPTS_MAX) {
        let address =
            host_and_port(if service.address.is_empty() { &node.address } else { &service.address }, service.port);
        match within(destination.connect_timeout, connect_to(proxy, &address, &found.service, &node.datacenter)).await {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = format!("{address}: {error}"),
        }
    }
    Err(failure)
}

async fn resolve(client: &Client, destination: &Destination) -> Result<Instances, Failure> {
    let get = |path| Request::get(path).with("stale", "").with_some("dc", &destination.datacenter);
    if destination.is_query {
        let request = get(Path::to("/v1/query/", &destination.name).then("/execute")).with("connect", "true");
        return client.ask(request).await?.json();
    }
    let request = get(Path::to("/v1/health/connect/", &destination.name)).with("passing", "1").with("cached", "");
    Ok(Instances { service: destination.name.clone(), nodes: client.ask(request).await?.json()? })
}

async fn connect_to(
    proxy: &Proxy,
    address: &str,
    service: &str,
    expected_datacenter: &str,
) -> Result<TlsStream<Stream>, String> {
    let stream = dial::tcp(address, None).await.map_err(|error| error.to_string())?;
    let (stream, certificate) = proxy.identity.tls().connect(stream).await.map_err(|error| error.to_string())?;
    let (uri, _) = identify(&certificate)?;
    match SpiffeId::parse(&uri).map(|id| id.subject) {
        Ok(Subject::Service { name, datacenter, .. }) if name == service && datacenter == expected_datacenter => {
            Ok(stream)
        }
        _ => Err(format!("peer certificate mismatch: got {uri}, want service {service} in {expected_datacenter}")),
    }
}
