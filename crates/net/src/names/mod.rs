//! Looks up host names, so that names whose servers are silent delay no others.
//!
//! The system's resolver knows all sources of names, but it takes a thread and cannot be cancelled (`system.rs`). If no
//! thread is free, we read the hosts file and ask the name servers ourselves (`dns.rs`). That takes only a socket.
//!
//! Invariants: results are not cached.

mod dns;
mod files;
mod system;

use std::fmt;
use std::net::SocketAddr;
use std::sync::LazyLock;

use futures_util::FutureExt as _;

use self::dns::Reply;
use self::system::Lookups;
use crate::blocking::Lane;

/// The threads for first attempts, and again for names that DNS does not have.
const THREADS: usize = 64;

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

pub(crate) async fn addresses(host: &str) -> Found {
    static LOOKUPS: LazyLock<Lookups> = LazyLock::new(|| Lookups::new(THREADS));

    match LOOKUPS.start(host, system::ask) {
        Some(lookup) => lookup.result().await,
        None => without_thread(host).boxed().await,
    }
}

async fn without_thread(host: &str) -> Found {
    // The name servers have answered for each name in this lane, so a silent zone cannot fill it.
    static OTHER_SOURCES: LazyLock<Lane> = LazyLock::new(|| Lane::new(THREADS));

    let reply = match files::hosts().await.find(host) {
        Some(listed) => Reply::Addresses(listed.to_vec()),
        // Only the system knows the number of an IPv6 zone.
        None if host.contains('%') => Reply::Nothing,
        None => dns::ask(host, &*files::resolver().await).await,
    };

    match reply {
        Reply::Addresses(found) => Ok(found.into_iter().map(|address| SocketAddr::new(address, 0)).collect()),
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
