//! Looks up host names by the rules of Go's resolver, so that names whose servers are silent delay no others.
//!
//! We read the hosts file and ask the name servers ourselves (`dns.rs`). That takes only a socket. The system's resolver
//! knows further sources, but it takes a thread and cannot be cancelled (`system.rs`). `sources.rs` has the order.
//!
//! Invariants: results are not cached.

mod dns;
mod exchange;
mod files;
mod hosts;
mod order;
mod ports;
mod resolver;
mod sources;
mod system;

use std::fmt;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

pub use self::dns::{Miss, SrvTarget};
use self::files::Files;
pub(crate) use self::ports::port;
pub use self::resolver::Resolver;
use self::sources::Source;
use self::system::Lookups;
use crate::blocking::Lane;

/// The threads for lookups that may hang, and again for names that DNS has denied.
const THREADS: usize = 64;
/// After this time the sources behind the system's resolver are asked too.
const PATIENCE: Duration = Duration::from_secs(2);

static LOOKUPS: LazyLock<Lookups> = LazyLock::new(|| Lookups::new(THREADS));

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
        // Only the system knows the number of an IPv6 zone.
        if host.contains('%') {
            return ask_system_last(host, NameError::NotFound).await;
        }

        let files = files::recent().await;
        let (before, after) = files.sources.around_system();
        let failure = match ask_directly(host, before, &files).await {
            Ok(found) => return Ok(found),
            Err(failure) => failure,
        };
        if after.is_empty() {
            return ask_system_last(host, failure).await;
        }

        let rest = || ask_directly(host, after, &files);
        match LOOKUPS.start(host, system::ask) {
            Some(lookup) => with_second_try(lookup.result(), PATIENCE, rest).await,
            None => match rest().await {
                Ok(found) => Ok(found),
                Err(NameError::NotFound) => ask_system_last(host, failure).await,
                Err(failure) => Err(failure),
            },
        }
    })
}

/// The addresses from the first of these sources that has any.
fn ask_directly<'a>(host: &'a str, sources: &'a [Source], files: &'a Files) -> BoxFuture<'a, Found> {
    let ask = async move {
        let mut failure = NameError::NotFound;
        for source in sources {
            let found = match source {
                Source::Hosts => files.hosts.find(host).map(<[_]>::to_vec).ok_or(Miss::NoName),
                Source::Dns => files.resolver.addresses(host).await,
                Source::System => continue,
            };
            match found {
                Ok(found) => return Ok(order::sorted(found).await.into_iter().map(|ip| (ip, 0).into()).collect()),
                Err(Miss::Failed(error)) => failure = error,
                Err(Miss::NoName | Miss::NoRecords) => {}
            }
        }
        Err(failure)
    };
    ask.boxed()
}

/// Asks the system about a name that our own sources lack. `failure` is what they have said.
async fn ask_system_last(host: &str, failure: NameError) -> Found {
    // The name servers have answered for each name in this lane, so a silent zone cannot fill it.
    static DENIED_NAMES: LazyLock<Lane> = LazyLock::new(|| Lane::new(THREADS));

    let found = if failure == NameError::NotFound {
        let host = host.to_owned();
        DENIED_NAMES.run(move || system::ask(&host)).await
    } else {
        let lookup = LOOKUPS.start(host, system::ask).ok_or(failure)?;
        // It probably waits for the same silent servers.
        tokio::time::timeout(PATIENCE, lookup.result()).await.unwrap_or(Err(failure))
    };
    found.map_err(|_| failure)
}

/// Starts the second try when the system has failed or is slow. If both fail, the system's error counts.
async fn with_second_try<F: Future<Output = Found>>(
    system: impl Future<Output = Found>,
    patience: Duration,
    ask: impl FnOnce() -> F,
) -> Found {
    let mut system = std::pin::pin!(system);
    match tokio::time::timeout(patience, &mut system).await {
        Ok(Ok(found)) => return Ok(found),
        Ok(Err(failure)) => return ask().await.map_err(|_| failure),
        Err(_) => {}
    }

    let mut second = std::pin::pin!(ask());
    tokio::select! {
        biased;
        found = &mut system => match found {
            Ok(found) => Ok(found),
            Err(failure) => second.await.map_err(|_| failure),
        },
        found = &mut second => match found {
            Ok(found) => Ok(found),
            Err(_) => system.await,
        },
    }
}

/// This machine's settings for DNS.
pub async fn resolver() -> Resolver {
    files::recent().await.resolver.clone()
}

/// The name server to mention in a lookup error. Several may have been asked, so use the first.
pub(crate) async fn first_name_server() -> Option<String> {
    files::recent().await.resolver.servers.first().map(SocketAddr::to_string)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use super::NameError::{NotFound, ServerFailed};
    use super::{Found, with_second_try};

    async fn after(milliseconds: u64, found: Found) -> Found {
        tokio::time::sleep(Duration::from_millis(milliseconds)).await;
        found
    }

    #[tokio::test]
    async fn a_lookup_fails_only_if_the_system_and_the_second_try_fail() {
        let found = || Ok(vec![SocketAddr::from(([10, 0, 0, 1], 0))]);

        for patience in [Duration::ZERO, Duration::from_secs(1)] {
            for (system_ms, second_ms) in [(10, 50), (50, 10)] {
                let race = |system, second| {
                    with_second_try(after(system_ms, system), patience, move || after(second_ms, second))
                };

                assert_eq!(race(Err(NotFound), found()).await, found());
                assert_eq!(race(found(), Err(NotFound)).await, found());
                assert_eq!(race(Err(ServerFailed), Err(NotFound)).await, Err(ServerFailed));
            }
        }
        assert_eq!(with_second_try(std::future::pending(), Duration::ZERO, || after(0, found())).await, found());
    }
}
