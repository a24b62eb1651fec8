//! `auto_reload_config`: orders a reload when a configuration file, a certificate or a key changes.
//!
//! The files are polled. Unlike inotify, that also works on network file systems, and when Kubernetes replaces a
//! symbolic link further up the path.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use config::{Flags, Runtime};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::orders::ControlCommand;

/// Files must also stay the same for this long before they are read, so that a certificate and its key change together.
const POLL: Duration = Duration::from_millis(500);

/// Changes whenever a file is written or replaced.
#[derive(Clone, PartialEq)]
struct Version {
    inode: u64,
    bytes: u64,
    changed: SystemTime,
}

type Versions = BTreeMap<PathBuf, Version>;

#[derive(Clone)]
struct Watched {
    /// Files and directories.
    paths: Vec<PathBuf>,
    /// With `-config-format`, all files of a directory are configuration.
    any_extension: bool,
}

/// Watches the files of a configuration that was read at `read_at`, if it asks for that, until the handle is dropped.
pub(crate) fn watch(
    arguments: &[String],
    runtime: &Runtime,
    read_at: SystemTime,
    orders: &mpsc::Sender<ControlCommand>,
) -> Option<AbortOnDropHandle<()>> {
    if runtime.merged.bool("auto_reload_config") != Some(true) {
        return None;
    }
    let flags = Flags::parse(arguments).expect("the agent was started with these arguments");
    let tls = [&runtime.tls.grpc, &runtime.tls.https, &runtime.tls.internal_rpc];
    let identities = tls.into_iter().filter_map(|tls| tls.identity.clone()).flat_map(<[PathBuf; 2]>::from);
    let watched = Watched {
        paths: flags.config_paths.iter().map(PathBuf::from).chain(identities).collect(),
        any_extension: flags.config_format.is_some_and(|format| !format.is_empty()),
    };
    let mut loaded = watched.versions();
    // A file that has changed since it was read is not loaded yet.
    loaded.retain(|_, version| !(read_at..=SystemTime::now()).contains(&version.changed));
    Some(AbortOnDropHandle::new(tokio::spawn(poll(watched, loaded, orders.clone()))))
}

async fn poll(watched: Watched, mut loaded: Versions, orders: mpsc::Sender<ControlCommand>) {
    let mut previous = loaded.clone();
    loop {
        tokio::time::sleep(POLL).await;
        let watched = watched.clone();
        let Ok(current) = tokio::task::spawn_blocking(move || watched.versions()).await else { return };
        if current == previous && current != loaded {
            loaded.clone_from(&current);
            if orders.send(ControlCommand::FilesChanged).await.is_err() {
                return;
            }
        }
        previous = current;
    }
}

impl Watched {
    fn versions(&self) -> Versions {
        let files = self.paths.iter().flat_map(|path| match fs::read_dir(path) {
            Ok(entries) => entries.flatten().map(|entry| entry.path()).filter(|file| self.is_read(file)).collect(),
            Err(_) => vec![path.clone()],
        });
        files.filter_map(|file| version(&file).map(|version| (file, version))).collect()
    }

    fn is_read(&self, file: &Path) -> bool {
        self.any_extension || file.is_symlink() || file.extension().is_some_and(|end| end == "hcl" || end == "json")
    }
}

fn version(file: &Path) -> Option<Version> {
    let metadata = fs::metadata(file).ok().filter(fs::Metadata::is_file)?;
    let changed = Duration::new(metadata.ctime().try_into().ok()?, metadata.ctime_nsec().try_into().ok()?);
    Some(Version { inode: metadata.ino(), bytes: metadata.len(), changed: SystemTime::UNIX_EPOCH + changed })
}
