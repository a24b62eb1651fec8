//! Looks up host names, so that names whose servers are silent delay no others.
//!
//! The system's resolver knows all sources of names, but it takes a thread and cannot be cancelled (`system.rs`). If no
//! thread is free, or if it is slow, we read the hosts file and ask the name servers ourselves (`dns.rs`). That takes
//! only a socket.
//!
//! Invariants: results are not cached.

mod dns;
mod files;
mod system;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use self::dns::Reply;
use self::system::Lookups;
use crate::blocking::Lane;

/// The threads for first attempts, and again for names that DNS does not have.
const THREADS: usize = 64;
/// After this time we also ask by ourselves. If a name server drops AAAA queries, glibc may need 15 s, and Go 10 s.
const PATIENCE: Duration = Duration::from_secs(2);

/// At least one address, with port 0.
type Found = Result<Vec<SocketAddr>, NameError>;

/// Why a lookup has failed. It displays in Go's words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameError {
    NotFound,
    ServerFailed,
    TimedOut,
    TooManyFiles,
    UnknownPort,
}

impl fmt::Display for NameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NameError::NotFound => "no such host",
            NameError::ServerFailed => "server misbehaving",
            NameError::TimedOut => "i/o timeout",
            NameError::TooManyFiles => "too many open files",
            NameError::UnknownPort => "unknown port",
        })
    }
}

#[inline(never)]
pub(crate) fn addresses(host: &str) -> BoxFuture<'_, Found> {
    Box::pin(async move {
        static LOOKUPS: LazyLock<Lookups> = LazyLock::new(|| Lookups::new(THREADS));

        match LOOKUPS.start(host, system::ask) {
            Some(lookup) => with_second_try(lookup.result(), PATIENCE, || ask_directly(host).boxed()).await,
            None => without_thread(host).boxed().await,
        }
    })
}

/// Only the system can say that a name does not exist, so the second try counts only if it finds addresses.
async fn with_second_try<F: Future<Output = Reply>>(
    system: impl Future<Output = Found>,
    patience: Duration,
    ask: impl FnOnce() -> F,
) -> Found {
    let second = async {
        tokio::time::sleep(patience).await;
        ask().await
    };
    tokio::select! {
        biased;
        found = system => found,
        Reply::Addresses(found) = second => Ok(without_port(found)),
    }
}

async fn ask_directly(host: &str) -> Reply {
    match files::hosts().await.find(host) {
        Some(listed) => Reply::Addresses(listed.to_vec()),
        // Only the system knows the number of an IPv6 zone.
        None if host.contains('%') => Reply::Nothing,
        None => dns::ask(host, &*files::resolver().await).await,
    }
}

fn without_port(addresses: Vec<IpAddr>) -> Vec<SocketAddr> {
    addresses.into_iter().map(|address| SocketAddr::new(address, 0)).collect()
}

async fn without_thread(host: &str) -> Found {
    // The name servers have answered for each name in this lane, so a silent zone cannot fill it.
    static OTHER_SOURCES: LazyLock<Lane> = LazyLock::new(|| Lane::new(THREADS));

    match ask_directly(host).await {
        Reply::Addresses(found) => Ok(without_port(found)),
        Reply::Failed(error) => Err(error),
        Reply::Nothing | Reply::Unusable => {
            let host = host.to_owned();
            OTHER_SOURCES.run(move || system::ask(&host)).await
        }
    }
}

/// The name server to mention in a lookup error. We cannot tell which one responded, so use the first.
pub(crate) async fn first_name_server() -> Option<String> {
    files::resolver().await.servers.first().map(SocketAddr::to_string)
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::net::SocketAddr;
    use std::time::Duration;

    use super::{NameError, Reply, with_second_try};

    #[tokio::test]
    async fn a_second_try_overtakes_a_slow_resolver_only_with_addresses() {
        let address = SocketAddr::from(([10, 0, 0, 1], 0));
        let race = async |system_ms, reply| {
            let system = async {
                tokio::time::sleep(Duration::from_millis(system_ms)).await;
                Err(NameError::ServerFailed)
            };
            with_second_try(system, Duration::ZERO, || ready(reply)).await
        };

        assert_eq!(race(20_000, Reply::Addresses(vec![address.ip()])).await, Ok(vec![address]));
        assert_eq!(race(50, Reply::Nothing).await, Err(NameError::ServerFailed));
    }
}
