//! DNS: the targets and ports of the SRV records of `_<service>._<proto>.<domain>`.
//!
//! `/etc/resolv.conf` has the search list, `ndots` and the timeout. Its name servers are asked in order, unless
//! `endpoint` names one.

use std::net::SocketAddr;

use hickory_resolver::Resolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{Name, RData};
use hickory_resolver::system_conf::parse_resolv_conf;
use net::dial;

use crate::arguments::Arguments;

pub(crate) const RESOLV_CONF: &str = "/etc/resolv.conf";
const DNS_PORT: u16 = 53;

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
    // Without a name server, Go and the C library ask this machine.
    let parsed = parse_resolv_conf(resolv_conf);
    let parsed = parsed.or_else(|_| parse_resolv_conf(format!("{resolv_conf}\nnameserver 127.0.0.1\n")));
    let (mut config, mut options) = parsed.map_err(|error| format!("{RESOLV_CONF}: {error}"))?;
    // The domain of the host's name counts only if there is no search list.
    config.domain.take_if(|_| !config.search.is_empty());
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
