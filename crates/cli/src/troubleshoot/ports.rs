//! `troubleshoot ports`: tells which TCP ports of an agent's host accept connections.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use go::flags::{Flag, Kind};

use crate::{Command, Exit, Invocation};

const PORTS_DEFAULT: &str = "8300,8301,8302,8500,8501,8502,8503,8600";
const TIMEOUT: Duration = Duration::from_secs(5);
/// The number of ports that are tried at once.
const BATCH: usize = 16;

pub(super) const PORTS: Command = Command {
    path: "troubleshoot ports",
    synopsis: "Checks which TCP ports of a host are reachable",
    shape: "[options]",
    about: "Connects to each port once. Gossip and DNS also need UDP, which this does not check.\n\n    \
            $ {name} troubleshoot ports -host server1 -ports 8300,8301",
    flags: &[&[
        Flag::new("host", Kind::Text, "Name or address of the host. By default, the host in CONSUL_HTTP_ADDR."),
        Flag::new("ports", Kind::Text, "Ports, separated by commas. By default, those of a server."),
    ]],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let address = invocation.setting("host", "CONSUL_HTTP_ADDR").ok_or("-host is required, or set CONSUL_HTTP_ADDR")?;
    let (host, listed) = (host_of(&address), invocation.parsed.text("ports"));
    let ports = (if listed.is_empty() { PORTS_DEFAULT } else { listed }).split(',').map(|text| {
        text.trim().parse().ok().filter(|port| *port != 0).ok_or_else(|| format!("-ports: {text:?} is not a port"))
    });
    let ports: Vec<u16> = ports.collect::<Result<_, _>>()?;
    let found = (host, 0).to_socket_addrs().map_err(|error| format!("cannot resolve {host:?}: {error}"))?;
    let ips: Vec<_> = found.map(|address| address.ip()).collect();
    let is_open = |port| ips.iter().any(|ip| TcpStream::connect_timeout(&SocketAddr::new(*ip, port), TIMEOUT).is_ok());
    for batch in ports.chunks(BATCH) {
        std::thread::scope(|scope| {
            let attempts: Vec<_> = batch.iter().map(|port| (port, scope.spawn(|| is_open(*port)))).collect();
            for (port, attempt) in attempts {
                let is_open = attempt.join().unwrap_or_default();
                let state = if is_open { "open" } else { "closed, unreachable, or the connection timed out" };
                invocation.io.say(format_args!("TCP: Port {port} on {host} is {state}."));
            }
        });
    }
    Ok(0)
}

/// Removes a scheme, a port and a path.
fn host_of(address: &str) -> &str {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let authority = rest.split('/').next().unwrap_or(rest);
    match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')).or_else(|| authority.split_once(':')) {
        Some((host, _)) if authority.parse::<std::net::Ipv6Addr>().is_err() => host,
        _ => authority,
    }
}

#[cfg(test)]
mod tests {
    use super::host_of;

    #[test]
    fn the_host_of_an_address() {
        for (address, host) in
            [("a", "a"), ("a:8500", "a"), ("https://a:8501/x", "a"), ("[::1]:8500", "::1"), ("fd00::1", "fd00::1")]
        {
            assert_eq!(host_of(address), host);
        }
    }
}
