//! `-register`: keeps the proxy registered with the agent while it runs.

use std::convert::Infallible;
use std::time::Duration;

use cli::client::{Client, Failure, Path, Request};
use serde_json::{Value, json};

use super::listener::within;
use super::settings::Registered;

const TTL: &str = "30s";
/// The time between heartbeats, and the time limit of each request.
const HEARTBEAT: Duration = Duration::from_secs(10);

pub(super) struct Registration {
    id: String,
    definition: Value,
}

impl Registration {
    pub(super) fn new(proxy: &Registered, suffix: &str) -> Self {
        let service = &proxy.proxy.destination_service_name;
        let name = format!("{service}-proxy");
        let id = if suffix.is_empty() { name.clone() } else { format!("{name}-{suffix}") };
        // A wildcard cannot be dialed. Without an address, the node's is used.
        let address = if matches!(proxy.address.as_str(), "0.0.0.0" | "::") { "" } else { &proxy.address };
        let definition = json!({
            "Kind": proxy.kind, "ID": id, "Name": name, "Address": address, "Port": proxy.port,
            "Proxy": {"DestinationServiceName": service},
            "Check": {"CheckID": format!("{id}-ttl"), "Name": "proxy heartbeat", "TTL": TTL, "Status": "passing"},
        });
        Registration { id, definition }
    }

    /// Registers the proxy and sends heartbeats. If one fails, the agent may have lost the registration.
    pub(super) async fn keep(&self, client: &Client) -> Infallible {
        let mut is_registered = false;
        loop {
            let heartbeat = Request::put(Path::to("/v1/agent/check/pass/", &self.id).then("-ttl"));
            if !is_registered || within(HEARTBEAT, client.ask(heartbeat)).await.is_err() {
                let result = within(HEARTBEAT, self.register(client)).await;
                is_registered =
                    result.inspect_err(|error| tracing::warn!(target: "proxy", error, "failed to register")).is_ok();
            }
            tokio::time::sleep(HEARTBEAT).await;
        }
    }

    async fn register(&self, client: &Client) -> Result<(), Failure> {
        client.ask(Request::put("/v1/agent/service/register").json(&self.definition)?).await?;
        tracing::info!(target: "proxy", service = self.id, "registered Consul service");
        Ok(())
    }

    pub(super) async fn remove(&self, client: &Client) {
        let request = Request::put(Path::to("/v1/agent/service/deregister/", &self.id)).or_missing();
        if let Err(error) = within(HEARTBEAT, client.ask(request)).await {
            tracing::warn!(target: "proxy", error, "failed to deregister");
        }
    }
}
