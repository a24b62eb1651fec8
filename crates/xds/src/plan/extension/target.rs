//! The services that extensions call: in the mesh, or on a local port.

use serde::Deserialize;
use serde_json::{Value, json};
use state::catalog::CompoundName;
use wire::duration::GoDuration;

use super::Extensions;
use crate::Kind;
use crate::envoy::{self, duration, host_cluster, if_set, use_http2};
use crate::plan::Builder;
use crate::plan::cluster::{cluster_name, connect_timeout};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Target {
    pub service: CompoundName,
    #[serde(rename = "URI")]
    pub uri: String,
    timeout: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct GrpcService {
    target: Target,
    authority: String,
    initial_metadata: Vec<Header>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Header {
    key: String,
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct RetryPolicy {
    retry_back_off: BackOff,
    num_retries: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct BackOff {
    base_interval: String,
    max_interval: String,
}

/// A duration as Go writes it; `None` if it is empty or not positive.
pub(super) fn span(text: &str) -> Result<Option<GoDuration>, String> {
    let parsed = if_set(text).map(GoDuration::parse).transpose().map_err(|error| error.to_string())?;
    Ok(parsed.filter(|span| span.0 > 0))
}

pub(super) fn headers(written: &[Header]) -> Value {
    written.iter().map(|Header { key, value }| json!({"key": key, "value": value})).collect()
}

impl Target {
    pub(super) fn timeout(&self) -> Result<Option<String>, String> {
        Ok(span(&self.timeout)?.map(duration))
    }

    /// Envoy's `HttpUri`, which must have a timeout.
    pub(super) fn http_uri(&self, uri: &str, cluster: &str) -> Result<Value, String> {
        Ok(json!({"uri": uri, "cluster": cluster, "timeout": self.timeout()?.unwrap_or_else(|| "1s".to_owned())}))
    }
}

impl RetryPolicy {
    pub(super) fn to_envoy(&self) -> Result<Value, String> {
        let (base, max) = (span(&self.retry_back_off.base_interval)?, span(&self.retry_back_off.max_interval)?);
        Ok(envoy::retry_policy(self.num_retries, base.unwrap_or_default(), max.unwrap_or_default()))
    }
}

impl Builder<'_, '_> {
    /// Adds the cluster of a service in the mesh, and returns its name. Routers and splitters do not apply to it.
    pub(super) fn add_called_service(&mut self, service: &str) -> Result<String, String> {
        let unknown = || format!("the proxy cannot read the service {service:?}");
        let chain = self.add_implicit_upstream(service).ok_or_else(unknown)?;
        let target = |node: &&state::discovery_chain::Node| chain.targets.get(&node.resolver.as_ref()?.target);
        let resolvers = chain.nodes.values().filter(|node| node.resolver.is_some());
        let own = resolvers.min_by_key(|node| target(node).map(|own| (own.service != service, &own.service_subset)));
        own.and_then(|node| cluster_name(chain, node)).ok_or_else(unknown)
    }

    /// Adds the cluster of a target and returns its name. That of a local port starts with `local_name`.
    pub(super) fn add_target(
        &mut self,
        target: &Target,
        local_name: &str,
        is_grpc: bool,
        extensions: &mut Extensions,
    ) -> Result<String, String> {
        if !target.service.name.is_empty() {
            return self.add_called_service(&target.service.name);
        }
        let address = target.uri.split_once("://").map_or(&*target.uri, |(_, rest)| rest);
        let (host, port) = address.rsplit_once(':').ok_or("Target.URI has no port")?;
        let host = if_set(host.trim_matches(['[', ']'])).unwrap_or("localhost");
        let port = port.parse().map_err(|error| format!("the port of Target.URI: {error}"))?;
        extensions.local_clusters += 1;
        let name = match extensions.local_clusters {
            1 => local_name.to_owned(),
            number => format!("{local_name}_{number}"),
        };
        let mut cluster = host_cluster(&name, &target.timeout()?.unwrap_or_else(|| connect_timeout(0)), host, port);
        if is_grpc {
            use_http2(&mut cluster);
        }
        self.resources.add(Kind::Cluster, &cluster);
        Ok(name)
    }

    /// Returns Envoy's `GrpcService`.
    pub(super) fn add_grpc_service(
        &mut self,
        service: &GrpcService,
        local_name: &str,
        extensions: &mut Extensions,
    ) -> Result<Value, String> {
        let cluster = self.add_target(&service.target, local_name, true, extensions)?;
        Ok(json!({
            "envoy_grpc": {"cluster_name": cluster, "authority": service.authority},
            "timeout": service.target.timeout()?,
            "initial_metadata": headers(&service.initial_metadata),
        }))
    }
}
