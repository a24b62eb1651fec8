//! DNS: the targets and ports of the SRV records of `_<service>._<proto>.<domain>`.
//!
//! `/etc/resolv.conf` has the search list, `ndots` and the timeout. Its name servers are asked in order, unless
//! `endpoint` names one.

use std::net::SocketAddr;

use net::dial;
use net::names::{Miss, Resolver};

use crate::arguments::Arguments;

pub(crate) async fn addresses(arguments: &Arguments, resolver: &Resolver) -> Result<Vec<String>, String> {
    let service = arguments.needed("service")?;
    let domain = arguments.needed("domain")?;
    let name = format!("_{service}._{}.{domain}", arguments.get_or("proto", "tcp"));

    let servers = match arguments.get("endpoint") {
        "" => resolver.servers().to_vec(),
        endpoint => resolve(endpoint).await.map_err(|error| format!("endpoint {endpoint}: {error}"))?,
    };
    look_up(&name, &servers, resolver).await
}

async fn resolve(endpoint: &str) -> Result<Vec<SocketAddr>, String> {
    let (host, port) = dial::split_host_port(endpoint).map_err(|error| error.to_string())?;
    let port = port.parse().map_err(|_| "invalid port")?;
    let found = dial::lookup(host, None).await.map_err(|error| error.to_string())?;
    Ok(found.into_iter().map(|address| SocketAddr::new(address, port)).collect())
}

/// The next server is asked also if one denies the name.
pub(crate) async fn look_up(name: &str, servers: &[SocketAddr], resolver: &Resolver) -> Result<Vec<String>, String> {
    let mut failure = format!("lookup {name}: there is no name server");
    for server in servers {
        let reason = match resolver.srv_targets(name, *server).await {
            Ok(targets) => {
                return Ok(targets.iter().map(|target| format!("{}:{}", target.host, target.port)).collect());
            }
            Err(Miss::NoRecords) => "no SRV records".to_owned(),
            Err(miss) => miss.to_string(),
        };
        failure = format!("lookup {name} on {server}: {reason}");
    }
    Err(failure)
}
