//! The hosts file and the settings of the resolver, as they were a few seconds ago.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::blocking::Lane;

/// As in Go.
const READ_INTERVAL: Duration = Duration::from_secs(5);
/// If the disk takes longer, the last content stays in use.
const READ_WAIT: Duration = Duration::from_secs(1);
const DNS_PORT: u16 = 53;
/// The limits of resolv.conf(5).
const SERVERS_MAX: usize = 3;
const ATTEMPTS_MAX: u32 = 5;
const TIMEOUT_MAX_S: u32 = 30;

/// The addresses of hosts(5), by the name in lower case.
#[derive(Default)]
pub(super) struct Hosts(BTreeMap<String, Vec<IpAddr>>);

impl Hosts {
    fn parse(file: &[u8]) -> Hosts {
        let mut hosts = Hosts::default();
        for line in String::from_utf8_lossy(file).trim_start_matches('\u{feff}').lines() {
            let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
            let Some(Ok(address)) = words.next().map(str::parse) else { continue };
            for name in words {
                hosts.0.entry(key(name)).or_default().push(address);
            }
        }
        hosts
    }

    pub(super) fn find(&self, name: &str) -> Option<&[IpAddr]> {
        self.0.get(&key(name)).map(Vec::as_slice)
    }
}

fn key(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// What resolv.conf(5) says.
#[derive(Default)]
pub(super) struct Resolver {
    pub servers: Vec<SocketAddr>,
    pub timeout: Duration,
    pub attempts: u32,
    /// `use-vc`: UDP may be blocked.
    pub needs_tcp: bool,
    search: Vec<String>,
    ndots: usize,
}

impl Resolver {
    pub(super) fn parse(file: &[u8]) -> Resolver {
        // Like the C library, this skips the lines that it cannot read.
        let (parsed, _) = resolv_conf::Config::parse_with_errors(file);
        let mut search: Vec<String> = parsed.get_last_search_or_domain().cloned().collect();
        if search.is_empty() {
            search.extend(parsed.get_system_domain());
        }

        let servers = parsed.nameservers.iter().take(SERVERS_MAX);
        Resolver {
            servers: servers.map(|server| SocketAddr::new(server.into(), DNS_PORT)).collect(),
            timeout: Duration::from_secs(parsed.timeout.clamp(1, TIMEOUT_MAX_S).into()),
            attempts: parsed.attempts.clamp(1, ATTEMPTS_MAX),
            needs_tcp: parsed.use_vc,
            search: search.into_iter().filter(|domain| domain != ".").collect(),
            ndots: parsed.ndots as usize,
        }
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

/// Callers wait for the lock while one of them reads the file.
type Cached<T> = Mutex<Option<(Instant, Arc<T>)>>;

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
pub(super) async fn hosts() -> Arc<Hosts> {
    static CACHED: Cached<Hosts> = Mutex::const_new(None);
    recent(&CACHED, || Ok(Hosts::parse(&platform::host::network::hosts()?))).await
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
pub(super) async fn resolver() -> Arc<Resolver> {
    static CACHED: Cached<Resolver> = Mutex::const_new(None);
    recent(&CACHED, || Ok(Resolver::parse(&platform::host::network::resolv_conf()?))).await
}

async fn recent<T: Default + Send + Sync + 'static>(cached: &Cached<T>, read: fn() -> io::Result<T>) -> Arc<T> {
    static LANE: LazyLock<Lane> = LazyLock::new(|| Lane::new(4));

    let mut cached = cached.lock().await;
    let (due, content) = cached.get_or_insert_with(|| (Instant::now(), Arc::default()));
    if *due <= Instant::now() {
        if let Ok(Ok(new)) = Box::pin(timeout(READ_WAIT, LANE.run(read))).await {
            *content = Arc::new(new);
        }
        *due = Instant::now() + READ_INTERVAL;
    }
    Arc::clone(content)
}

#[cfg(test)]
mod tests {
    use super::{Hosts, Resolver};

    #[test]
    fn the_hosts_file_may_have_any_case_and_line_ending() {
        let hosts = Hosts::parse("\u{feff}10.0.0.1\tDB db.corp. # old\r\nnonsense web\r\n::1 db\r\n".as_bytes());

        let counts = ["db", "DB.corp", "db.corp.", "old", "web"].map(|name| hosts.find(name).map(<[_]>::len));
        assert_eq!(counts, [Some(2), Some(1), Some(1), None, None]);
    }

    #[test]
    fn the_search_list_comes_first_for_names_with_few_dots() {
        let resolver = Resolver::parse(b"search a.test b.test\noptions ndots:2\n");

        assert_eq!(resolver.candidates("db.x"), ["db.x.a.test", "db.x.b.test", "db.x"]);
        assert_eq!(resolver.candidates("db.x.y"), ["db.x.y", "db.x.y.a.test", "db.x.y.b.test"]);
        assert_eq!(resolver.candidates("db."), ["db."]);
    }
}
