//! DNS: the targets and ports of the SRV records of `_<service>._<proto>.<domain>`.
//!
//! `/etc/resolv.conf` has the search list, `ndots` and the timeout. Its name servers are asked in order, unless
//! `endpoint` names one.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use hickory_resolver::Resolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{Name, RData};
use net::dial;

use crate::arguments::Arguments;

const DNS_PORT: u16 = 53;

/// The text of that file. It is empty if there is none.
#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
pub(crate) async fn resolv_conf() -> String {
    let read = net::blocking::CREDENTIALS.run(platform::host::network::resolv_conf).await;
    String::from_utf8_lossy(&read.unwrap_or_default()).into_owned()
}

/// `resolv_conf` is the text of that file.
pub(crate) async fn addresses(arguments: &Arguments, resolv_conf: &str) -> Result<Vec<String>, String> {
    let (service, domain) = (arguments.needed("service")?, arguments.needed("domain")?);
    let name = format!("_{service}._{}.{domain}", arguments.get_or("proto", "tcp"));
    let (config, options) = settings(resolv_conf)?;
    let servers = match arguments.get("endpoint") {
        "" => config.name_servers.iter().map(|server| SocketAddr::new(server.ip, DNS_PORT)).collect(),
        endpoint => resolve(endpoint).await.map_err(|error| format!("endpoint {endpoint}: {error}"))?,
    };
    look_up(&name, &servers, &config, &options).await
}

pub(crate) fn settings(resolv_conf: &str) -> Result<(ResolverConfig, ResolverOpts), String> {
    // Like the C library, this skips the lines that it cannot read.
    let (parsed, _) = resolv_conf::Config::parse_with_errors(resolv_conf.as_bytes());
    let mut servers: Vec<IpAddr> = parsed.nameservers.iter().map(IpAddr::from).collect();
    if servers.is_empty() {
        // Go and the C library then ask this machine.
        servers.push(Ipv4Addr::LOCALHOST.into());
    }
    let search = parsed.get_last_search_or_domain().filter(|domain| *domain != "--").map(Name::from_str_relaxed);
    let search: Vec<Name> = search.collect::<Result<_, _>>().map_err(|error| format!("resolv.conf: {error}"))?;
    // The domain of the host's name counts only if there is no search list.
    let domain = parsed.get_system_domain().and_then(|domain| domain.parse().ok()).filter(|_| search.is_empty());
    let config =
        ResolverConfig::from_parts(domain, search, servers.into_iter().map(NameServerConfig::udp_and_tcp).collect());
    let mut options = ResolverOpts::default();
    (options.ndots, options.timeout) = (parsed.ndots as usize, Duration::from_secs(parsed.timeout.into()));
    // The join is retried as a whole.
    (options.attempts, options.edns0, options.use_hosts_file) = (0, true, ResolveHosts::Never);
    Ok((config, options))
}

async fn resolve(endpoint: &str) -> Result<Vec<SocketAddr>, String> {
    let (host, port) = dial::split_host_port(endpoint).map_err(|error| error.to_string())?;
    let port = port.parse().map_err(|_| "invalid port")?;
    let found = dial::lookup(host, None).await.map_err(|error| error.to_string())?;
    Ok(found.into_iter().map(|address| SocketAddr::new(address, port)).collect())
}

/// Each server gets its own resolver. One for all would give up when the first server is silent or refuses.
pub(crate) async fn look_up(
    name: &str,
    servers: &[SocketAddr],
    config: &ResolverConfig,
    options: &ResolverOpts,
) -> Result<Vec<String>, String> {
    let mut failure = format!("lookup {name}: there is no name server");
    for server in servers {
        let reason = match ask(name, *server, config.clone(), options.clone()).await {
            Ok(found) => return Ok(found),
            Err(NetError::Dns(DnsError::NoRecordsFound(none))) if none.response_code == ResponseCode::NXDomain => {
                "NXDOMAIN".to_owned()
            }
            Err(NetError::Dns(DnsError::NoRecordsFound(_))) => "no SRV records".to_owned(),
            Err(NetError::Timeout) => "i/o timeout".to_owned(),
            Err(error) => error.to_string(),
        };
        failure = format!("lookup {name} on {server}: {reason}");
    }
    Err(failure)
}

async fn ask(
    name: &str,
    server: SocketAddr,
    mut config: ResolverConfig,
    options: ResolverOpts,
) -> Result<Vec<String>, NetError> {
    let mut only = NameServerConfig::udp_and_tcp(server.ip());
    only.connections.iter_mut().for_each(|connection| connection.port = server.port());
    config.name_servers = vec![only];
    let resolver = Resolver::builder_with_config(config, TokioRuntimeProvider::new()).with_options(options).build()?;
    let found = resolver.srv_lookup(Name::from_str_relaxed(name)?).await?;
    // The target "." means that the service is not offered.
    let offered = found.answers().iter().filter_map(|record| match &record.data {
        RData::SRV(srv) if !srv.target.is_root() => Some(srv),
        _ => None,
    });
    let mut offered: Vec<_> = offered.collect();
    offered.sort_by_key(|srv| srv.priority);
    Ok(offered.iter().map(|srv| format!("{}:{}", srv.target.to_ascii().trim_end_matches('.'), srv.port)).collect())
}
