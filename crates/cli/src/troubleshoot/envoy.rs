//! Reads the admin interface of an Envoy, and follows an upstream through its configuration.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use go::flags::{Flag, Kind};
use serde_json::Value;

use crate::Invocation;
use crate::client::{Client, Request, Settings};

const ADDRESS_DEFAULT: &str = "localhost:19000";
const TIMEOUT: Duration = Duration::from_secs(30);
const OUTBOUND_LISTENER: &str = "outbound_listener";

pub(super) const FLAGS: &[Flag] = &[Flag::new(
    "envoy-admin-endpoint",
    Kind::Text,
    "Host and port of Envoy's admin interface. Also ENVOY_ADMIN_ENDPOINT.",
)
.or(ADDRESS_DEFAULT)];

/// Sends one request to the admin interface. It never carries a token.
pub(super) fn ask(invocation: &Invocation<'_>, request: Request) -> Result<Value, String> {
    let address = invocation.setting("envoy-admin-endpoint", "ENVOY_ADMIN_ENDPOINT");
    let address = address.as_deref().unwrap_or(ADDRESS_DEFAULT);
    if address.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
        return Err(format!("Invalid Envoy Admin endpoint: {address:?} is not host:port"));
    }
    let client = Client::new(Settings::plain(address, ""))?;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let answer = runtime.block_on(async { tokio::time::timeout(TIMEOUT, client.ask(request)).await });
    let answer = answer.map_err(|_| format!("Envoy's admin interface at {address} does not answer"))?;
    let failed = |failure| format!("Cannot read Envoy's admin interface at {address}: {failure}");
    answer.and_then(|answer| answer.json()).map_err(failed)
}

/// The items of a list that may be missing.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The resources that Envoy is using.
pub(super) struct Configuration(Value);

impl Configuration {
    pub(super) fn read(invocation: &Invocation<'_>) -> Result<Self, String> {
        let dump = ask(invocation, Request::get("/config_dump"))?;
        if dump["configs"].is_array() {
            Ok(Configuration(dump))
        } else {
            Err("That is not Envoy's admin interface".into())
        }
    }

    fn resources(&self, list: &'static str, pointer: &'static str) -> impl Iterator<Item = &Value> {
        items(&self.0["configs"]).flat_map(move |part| items(&part[list])).filter_map(move |one| one.pointer(pointer))
    }

    /// Each listener with its name, without the address at the end.
    fn listeners(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.resources("dynamic_listeners", "/active_state/listener").filter_map(|listener| {
            let (name, address) = (listener["name"].as_str()?, &listener["address"]);
            let suffix = match address["socket_address"]["address"].as_str() {
                Some(host) => format!(":{host}:{}", address["socket_address"]["port_value"]),
                None => format!(":{}", address["pipe"]["path"].as_str()?),
            };
            Some((name.strip_suffix(&suffix).unwrap_or(name), listener))
        })
    }

    /// The explicit upstreams, each with its ID.
    pub(super) fn upstreams(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.listeners()
            .filter(|(id, listener)| listener["traffic_direction"] == "OUTBOUND" && *id != OUTBOUND_LISTENER)
    }

    /// The filter chains of a transparent proxy that select by address, each with its addresses.
    pub(super) fn addressed_chains(&self) -> impl Iterator<Item = (Vec<IpAddr>, &Value)> {
        let outbound = self.listeners().filter(|(id, _)| *id == OUTBOUND_LISTENER);
        let mut seen = BTreeSet::new();
        outbound.flat_map(|(_, listener)| items(&listener["filter_chains"])).filter_map(move |chain| {
            let ranges = items(&chain["filter_chain_match"]["prefix_ranges"]);
            let ips: Vec<IpAddr> = ranges.filter_map(|range| range["address_prefix"].as_str()?.parse().ok()).collect();
            // A chain may have copies for single ports.
            (!ips.is_empty() && seen.insert(ips.clone())).then_some((ips, chain))
        })
    }

    pub(super) fn cluster(&self, name: &str) -> Option<&Value> {
        self.resources("dynamic_active_clusters", "/cluster").find(|cluster| cluster["name"] == name)
    }

    /// Where a filter chain sends its traffic.
    pub(super) fn path_of<'c>(&'c self, chain: &'c Value) -> Path<'c> {
        let proxy = items(&chain["filters"]).last().map_or(&Value::Null, |filter| &filter["typed_config"]);
        let named =
            |name| self.resources("dynamic_route_configs", "/route_config").find(|routes| routes["name"] == name);
        let wanted = proxy["rds"]["route_config_name"].as_str();
        let routes = wanted.and_then(named).or(proxy.get("route_config"));
        let hosts = routes.into_iter().flat_map(|routes| items(&routes["virtual_hosts"]));
        let actions = hosts.flat_map(|host| items(&host["routes"])).map(|route| &route["route"]).chain([proxy]);
        let names = actions.flat_map(|action| {
            items(&action["weighted_clusters"]["clusters"]).map(|split| &split["name"]).chain([&action["cluster"]])
        });
        Path {
            is_http: wanted.is_some() || routes.is_some(),
            has_routes: routes.is_some(),
            clusters: names.filter_map(Value::as_str).collect(),
        }
    }
}

pub(super) struct Path<'c> {
    pub is_http: bool,
    pub has_routes: bool,
    pub clusters: BTreeSet<&'c str>,
}
