//! Looks up a name in DNS by Go's rules.
//!
//! Each name of the search list gets its turn, also after a failure. For each name, the servers are asked in order until
//! one has records or says that there are none.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};

use domain::base::iana::Rcode;
use domain::base::{Name, Rtype};
use domain::rdata::{A, Aaaa, Srv};

use super::NameError;
use super::exchange::{Exchange, Packet};
use super::resolver::Resolver;

/// The limit of resolv.conf(5).
const SERVERS_MAX: usize = 3;

/// Why DNS has given no records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Miss {
    NoName,
    /// The name has only records of other kinds.
    NoRecords,
    Failed(NameError),
}

impl Miss {
    /// A failure counts more than a "no", because the name may exist.
    fn or(self, later: Miss) -> Miss {
        match (self, later) {
            (Miss::Failed(_), _) | (Miss::NoRecords, Miss::NoName) => self,
            _ => later,
        }
    }
}

impl fmt::Display for Miss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Miss::NoName => f.write_str("NXDOMAIN"),
            Miss::NoRecords => f.write_str("no records of this type"),
            Miss::Failed(error) => error.fmt(f),
        }
    }
}

/// The content of an SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SrvTarget {
    pub priority: u16,
    /// Without the final dot.
    pub host: String,
    pub port: u16,
}

impl Resolver {
    /// At least one address.
    pub(super) async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, Miss> {
        static LOOKUPS: AtomicUsize = AtomicUsize::new(0);

        let mut servers: Vec<SocketAddr> = self.servers.iter().copied().take(SERVERS_MAX).collect();
        if self.rotates {
            let first = LOOKUPS.fetch_add(1, Ordering::Relaxed) % servers.len();
            servers.rotate_left(first);
        }

        let responses = self.search(host, &[Rtype::A, Rtype::AAAA], &servers).await?;
        let found: Vec<IpAddr> = responses.iter().flat_map(addresses_in).collect();
        if found.is_empty() { Err(Miss::Failed(NameError::ServerFailed)) } else { Ok(found) }
    }

    /// The targets that one server has for a name, by priority.
    pub async fn srv_targets(&self, name: &str, server: SocketAddr) -> Result<Vec<SrvTarget>, Miss> {
        let responses = self.search(name, &[Rtype::SRV], &[server]).await?;
        let mut found: Vec<SrvTarget> = responses.iter().flat_map(targets_in).collect();
        found.sort_by_key(|target| target.priority);
        Ok(found)
    }

    /// The responses for the first name of the search list that has records of these kinds.
    async fn search(&self, host: &str, kinds: &[Rtype], servers: &[SocketAddr]) -> Result<Vec<Packet>, Miss> {
        let candidates = self.candidates(host);
        let is_full_name = candidates.first().is_some_and(|first| first == host);

        let mut outcome = Miss::NoName;
        for candidate in candidates {
            // A search domain can make the name too long.
            let Ok(name) = Name::vec_from_str(&candidate) else { continue };
            match self.ask_servers(&name, kinds, servers).await {
                Ok(responses) => return Ok(responses),
                // The search list is only a second guess for a full name, so its failures do not count.
                Err(_) if is_full_name && candidate != host => {}
                Err(miss) => outcome = outcome.or(miss),
            }
        }
        Err(outcome)
    }

    async fn ask_servers(
        &self,
        name: &Name<Vec<u8>>,
        kinds: &[Rtype],
        servers: &[SocketAddr],
    ) -> Result<Vec<Packet>, Miss> {
        let mut progress = Progress::new(kinds);
        for turn in 0..self.attempts * servers.len() {
            let server = servers[turn % servers.len()];
            // Some old servers and firewalls refuse or drop queries with EDNS, so only the first attempt has it.
            let has_edns = turn < servers.len();
            let exchange = Exchange { server, timeout: self.timeout, needs_tcp: self.needs_tcp, has_edns };

            let open = std::mem::take(&mut progress.open);
            for batch in open.chunks(if self.needs_single_queries { 1 } else { kinds.len() }) {
                for (kind, response) in batch.iter().zip(exchange.ask(name, batch).await) {
                    progress.note(*kind, response);
                }
            }

            if progress.is_done() {
                break;
            }
        }
        progress.result()
    }
}

/// What the servers have said about one full name.
struct Progress {
    /// The kinds that no server has answered.
    open: Vec<Rtype>,
    /// The responses with records.
    found: Vec<Packet>,
    denial: Miss,
    last_failure: NameError,
}

impl Progress {
    fn new(kinds: &[Rtype]) -> Progress {
        Progress { open: kinds.to_vec(), found: Vec::new(), denial: Miss::NoName, last_failure: NameError::TimedOut }
    }

    fn note(&mut self, kind: Rtype, response: Result<Packet, NameError>) {
        match response.map_err(Miss::Failed).and_then(|response| with_records(response, kind)) {
            Ok(response) => self.found.push(response),
            Err(Miss::Failed(error)) => {
                self.open.push(kind);
                self.last_failure = error;
            }
            Err(denial) => self.denial = self.denial.or(denial),
        }
    }

    /// Some servers drop all AAAA queries. Go waits for each attempt then, which takes the whole timeout of a check.
    fn is_done(&self) -> bool {
        let drops_ipv6 = self.open == [Rtype::AAAA] && self.last_failure == NameError::TimedOut;
        self.open.is_empty() || drops_ipv6 && !self.found.is_empty()
    }

    fn result(self) -> Result<Vec<Packet>, Miss> {
        if !self.found.is_empty() {
            return Ok(self.found);
        }
        Err(if self.open.is_empty() { self.denial } else { Miss::Failed(self.last_failure) })
    }
}

/// The response, if it has a record of this kind.
fn with_records(response: Packet, kind: Rtype) -> Result<Packet, Miss> {
    const MISBEHAVES: Miss = Miss::Failed(NameError::ServerFailed);

    let header = response.header();
    let counts = response.header_counts();
    // A server that does not recurse has only pointed to others.
    let is_referral = !header.aa() && !header.ra() && counts.ancount() == 0 && counts.arcount() == 0;
    match header.rcode() {
        Rcode::NXDOMAIN => return Err(Miss::NoName),
        Rcode::NOERROR if !is_referral => {}
        _ => return Err(MISBEHAVES),
    }

    let mut has_kind = false;
    for record in response.answer().map_err(|_| MISBEHAVES)? {
        has_kind |= record.map_err(|_| MISBEHAVES)?.rtype() == kind;
    }
    if has_kind { Ok(response) } else { Err(Miss::NoRecords) }
}

/// The server has followed the CNAME records, so the owners of the addresses do not matter.
fn addresses_in(response: &Packet) -> Vec<IpAddr> {
    let Ok(records) = response.answer() else { return Vec::new() };
    let ipv4 = records.limit_to::<A>().map_while(Result::ok).map(|record| IpAddr::V4(record.data().addr()));
    let ipv6 = records.limit_to::<Aaaa>().map_while(Result::ok).map(|record| IpAddr::V6(record.data().addr()));
    ipv4.chain(ipv6).collect()
}

fn targets_in(response: &Packet) -> Vec<SrvTarget> {
    let Ok(records) = response.answer() else { return Vec::new() };
    let mut targets = Vec::new();
    for record in records.limit_to::<Srv<_>>().map_while(Result::ok) {
        let srv = record.data();
        // The target "." means that the service is not offered.
        if !srv.target().is_root() {
            targets.push(SrvTarget { priority: srv.priority(), host: srv.target().to_string(), port: srv.port() });
        }
    }
    targets
}

#[cfg(test)]
mod tests;
