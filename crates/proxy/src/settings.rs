//! The listeners of a proxy, from its registration or from flags.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use observe::telemetry;
use serde::Deserialize;
use serde_json::{Map, Value};
use state::catalog::{CONNECT_PROXY, Proxy, Upstream};

const LOOPBACK: &str = "127.0.0.1";
const PREPARED_QUERY: &str = "prepared_query";

pub(super) struct Settings {
    pub service: String,
    pub listeners: Vec<Listener>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Listener {
    pub address: Address,
    /// The permissions of a Unix socket.
    pub mode: Option<u32>,
    pub route: Route,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Address {
    /// `host:port`.
    Tcp(String),
    Unix(PathBuf),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Route {
    /// From the mesh to the local service.
    Inbound { local: Address, handshake_timeout: Duration, connect_timeout: Duration },
    /// From the local service into the mesh.
    Upstream(Destination),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Destination {
    pub name: String,
    pub is_query: bool,
    /// Empty for the agent's own.
    pub datacenter: String,
    pub connect_timeout: Duration,
}

/// A proxy as the agent shows it. Flags are translated into the same form.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Registered {
    pub kind: String,
    pub address: String,
    /// Zero if there is no public listener.
    pub port: u16,
    pub proxy: Proxy,
}

impl Registered {
    pub(super) fn settings(&self) -> Result<Settings, String> {
        if self.kind != CONNECT_PROXY {
            return Err("the service is not a connect-proxy".to_owned());
        }
        // Upstreams without an address only carry settings for transparent proxies.
        let is_bound =
            |upstream: &&Upstream| upstream.local_bind_port != 0 || !upstream.local_bind_socket_path.is_empty();
        let upstreams = self.proxy.upstreams.iter().filter(is_bound).map(upstream_listener);
        let listeners = self.public_listener().map(Ok).into_iter().chain(upstreams).collect::<Result<_, _>>()?;
        Ok(Settings { service: self.proxy.destination_service_name.clone(), listeners })
    }

    fn public_listener(&self) -> Option<Listener> {
        let (proxy, config) = (&self.proxy, self.proxy.config.as_ref());
        let host = config.and_then(|config| config.get("bind_address")?.as_str()).unwrap_or(&self.address);
        let port = number(config, "bind_port").unwrap_or(self.port.into());
        let route = Route::Inbound {
            local: Address::local(
                &proxy.local_service_socket_path,
                &proxy.local_service_address,
                proxy.local_service_port,
            ),
            handshake_timeout: Duration::from_millis(number(config, "handshake_timeout_ms").unwrap_or(10_000)),
            connect_timeout: Duration::from_millis(number(config, "local_connect_timeout_ms").unwrap_or(1000)),
        };
        let address = Address::Tcp(host_and_port(if host.is_empty() { "0.0.0.0" } else { host }, port));
        (port != 0).then_some(Listener { address, mode: None, route })
    }

    /// Where to push metrics (`telemetry` in the proxy's `config`).
    pub(super) fn telemetry(&self) -> Option<telemetry::Config> {
        let written = self.proxy.config.as_ref()?.get("telemetry")?;
        // HCL turns a block into a list of one.
        let written = written.get(0).unwrap_or(written);
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let receivers = telemetry::Receivers {
            statsd: text(&written["statsd_address"]).unwrap_or_default(),
            statsite: text(&written["statsite_address"]).unwrap_or_default(),
            dogstatsd: text(&written["dogstatsd_addr"]).unwrap_or_default(),
            dogstatsd_tags: written["dogstatsd_tags"].as_array().into_iter().flatten().filter_map(text).collect(),
        };
        let metrics_prefix = text(&written["metrics_prefix"])
            .unwrap_or_else(|| format!("consul.proxy.{}", self.proxy.destination_service_id));
        Some(telemetry::Config { metrics_prefix, receivers, ..telemetry::Config::default() })
    }
}

fn upstream_listener(upstream: &Upstream) -> Result<Listener, String> {
    let name = upstream.destination_name.clone();
    if !upstream.destination_peer.is_empty() {
        return Err(format!("upstream {name}: peers are not supported yet"));
    }
    let mode = match upstream.local_bind_socket_mode.as_str() {
        "" => None,
        mode => Some(
            u32::from_str_radix(mode, 8).map_err(|_| format!("upstream {name}: socket mode {mode:?} is not octal"))?,
        ),
    };
    let destination = Destination {
        name,
        is_query: upstream.destination_type == PREPARED_QUERY,
        datacenter: upstream.datacenter.clone(),
        connect_timeout: Duration::from_millis(
            number(upstream.config.as_ref(), "connect_timeout_ms").unwrap_or(10_000),
        ),
    };
    let address =
        Address::local(&upstream.local_bind_socket_path, &upstream.local_bind_address, upstream.local_bind_port);
    Ok(Listener { address, mode, route: Route::Upstream(destination) })
}

/// A positive number, which may be written as text.
fn number(config: Option<&Map<String, Value>>, key: &str) -> Option<u64> {
    let value = config?.get(key)?;
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).filter(|number| *number > 0)
}

/// Parses `-upstream`: `name[.service|.query]:[host:]port`.
pub(super) fn parse_upstream(text: &str) -> Result<Upstream, String> {
    let (name, address) = text
        .split_once(':')
        .filter(|(name, _)| !name.is_empty())
        .ok_or_else(|| format!("Upstream value should be name:addr in {text:?}"))?;
    let (name, kind) = name.split_once('.').unwrap_or((name, ""));
    let kind = match kind {
        "" | "service" => "service",
        "query" => PREPARED_QUERY,
        _ => return Err(format!("Upstream type must be blank, 'service', or 'query'. Got: {kind:?}")),
    };
    let (host, port) = parse_address(address)?;
    Ok(Upstream {
        destination_type: kind.to_owned(),
        destination_name: name.to_owned(),
        local_bind_address: host,
        local_bind_port: port.into(),
        ..Upstream::default()
    })
}

/// Parses `[host:]port`.
pub(super) fn parse_address(text: &str) -> Result<(String, u16), String> {
    let (host, port) = text.rsplit_once(':').unwrap_or(("", text));
    let port = port
        .parse()
        .ok()
        .filter(|port| *port != 0)
        .ok_or_else(|| format!("{text:?} does not end in a port from 1 to 65535"))?;
    Ok((host.trim_matches(['[', ']']).to_owned(), port))
}

pub(super) fn host_and_port(host: &str, port: impl fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl Address {
    /// The socket at `path` if there is one, or else the port, on loopback by default.
    fn local(path: &str, host: &str, port: i64) -> Self {
        if path.is_empty() {
            Address::Tcp(host_and_port(if host.is_empty() { LOOPBACK } else { host }, port))
        } else {
            Address::Unix(path.into())
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Tcp(address) => f.write_str(address),
            Address::Unix(path) => path.display().fmt(f),
        }
    }
}
