//! The files that say where names are found, as they were a few seconds ago.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use platform::host::network;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::hosts::Hosts;
use super::resolver::Resolver;
use super::sources::Sources;
use crate::blocking::Lane;

/// As in Go.
const READ_INTERVAL: Duration = Duration::from_secs(5);
/// If the disk takes longer, the last content stays in use.
const READ_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(super) struct Files {
    pub sources: Sources,
    pub hosts: Arc<Hosts>,
    pub resolver: Resolver,
}

pub(super) async fn recent() -> Arc<Files> {
    /// Callers wait for the lock while one of them reads the files.
    static CACHED: Mutex<Option<(Instant, Arc<Files>)>> = Mutex::const_new(None);

    let mut cached = CACHED.lock().await;
    let (due, files) = cached.get_or_insert_with(|| (Instant::now(), Arc::default()));
    if *due <= Instant::now() {
        // This comes first, so that the next caller does not wait for a hung disk again if this one gives up.
        *due = Instant::now() + READ_INTERVAL;

        let last = Files::clone(files);
        if let Some(new) = in_time(move || read(last)).await {
            *files = Arc::new(new);
        }
    }
    Arc::clone(files)
}

/// `None` if the disk is too slow.
pub(super) async fn in_time<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    static LANE: LazyLock<Lane> = LazyLock::new(|| Lane::new(4));

    Box::pin(timeout(READ_WAIT, LANE.run(read))).await.ok()
}

/// A file that cannot be read keeps its last content.
#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
fn read(last: Files) -> Files {
    Files {
        sources: network::nsswitch_conf().and_then(content).map_or(last.sources, |file| Sources::parse(&file)),
        hosts: content(network::hosts()).map_or(last.hosts, |file| Arc::new(Hosts::parse(&file))),
        resolver: content(network::resolv_conf()).map_or(last.resolver, |file| Resolver::parse(&file)),
    }
}

/// A missing file counts as empty.
pub(super) fn content(read: io::Result<Vec<u8>>) -> Option<Vec<u8>> {
    match read {
        Ok(file) => Some(file),
        Err(error) => (error.kind() == io::ErrorKind::NotFound).then(Vec::new),
    }
}
