//! What resolv.conf(5) says about the name servers and the search list.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

const DNS_PORT: u16 = 53;
/// The limits of resolv.conf(5).
const ATTEMPTS_MAX: u32 = 5;
const TIMEOUT_MAX_S: u32 = 30;
const NDOTS_MAX: u32 = 15;

/// The settings for DNS lookups.
#[derive(Debug, Clone)]
pub struct Resolver {
    /// At least one.
    pub(super) servers: Vec<SocketAddr>,
    pub(super) timeout: Duration,
    pub(super) attempts: usize,
    /// `use-vc`: UDP may be blocked.
    pub(super) needs_tcp: bool,
    /// `rotate`: each lookup begins with another server.
    pub(super) rotates: bool,
    /// `single-request`: the second of two queries from one port may be lost.
    pub(super) needs_single_queries: bool,
    search: Vec<String>,
    ndots: usize,
}

impl Default for Resolver {
    fn default() -> Self {
        Resolver::parse(b"")
    }
}

impl Resolver {
    /// Like Go, this skips the lines that it cannot read, and asks this machine if the file names no server.
    #[must_use]
    pub fn parse(file: &[u8]) -> Resolver {
        let (parsed, _) = resolv_conf::Config::parse_with_errors(file);
        let mut search: Vec<String> = parsed.get_last_search_or_domain().cloned().collect();
        if search.is_empty() {
            search.extend(parsed.get_system_domain());
        }

        let mut servers: Vec<IpAddr> = parsed.nameservers.iter().map(IpAddr::from).collect();
        if servers.is_empty() {
            servers = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        }

        Resolver {
            servers: servers.into_iter().map(|server| SocketAddr::new(server, DNS_PORT)).collect(),
            timeout: Duration::from_secs(parsed.timeout.clamp(1, TIMEOUT_MAX_S).into()),
            attempts: parsed.attempts.clamp(1, ATTEMPTS_MAX) as usize,
            needs_tcp: parsed.use_vc,
            rotates: parsed.rotate,
            needs_single_queries: parsed.single_request || parsed.single_request_reopen,
            search: search.into_iter().filter(|domain| domain != ".").collect(),
            ndots: parsed.ndots.min(NDOTS_MAX) as usize,
        }
    }

    #[must_use]
    pub fn servers(&self) -> &[SocketAddr] {
        &self.servers
    }

    /// The full names that a host may stand for, in the order in which they are tried.
    pub(super) fn candidates(&self, host: &str) -> Vec<String> {
        let search = self.search.iter().filter(|_| !host.ends_with('.'));
        let mut names: Vec<String> = search.map(|domain| format!("{host}.{domain}")).collect();

        let place = if host.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(place, host.to_owned());
        names
    }
}

#[cfg(test)]
mod tests {
    use super::Resolver;

    #[test]
    fn the_search_list_comes_first_for_names_with_few_dots() {
        let resolver = Resolver::parse(b"search a.test b.test\noptions ndots:2\n");

        assert_eq!(resolver.candidates("db.x"), ["db.x.a.test", "db.x.b.test", "db.x"]);
        assert_eq!(resolver.candidates("db.x.y"), ["db.x.y", "db.x.y.a.test", "db.x.y.b.test"]);
        assert_eq!(resolver.candidates("db."), ["db."]);
    }
}
