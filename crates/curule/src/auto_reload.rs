//! `auto_reload_config`: orders a reload when a configuration file, a certificate or a key changes.
//!
//! The files are polled. Unlike inotify, that also works on network file systems, and when Kubernetes replaces a
//! symbolic link further up the path.

#![expect(clippy::disallowed_methods, reason = "runs at start-up, or on a blocking thread")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use config::{Flags, Runtime};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::orders::ControlCommand;

/// Files must also stay the same for this long before they are read, so that a certificate and its key change together.
const POLL: Duration = Duration::from_millis(500);

/// Changes whenever a file is written or replaced.
type Version = [u64; 4];

type Versions = BTreeMap<PathBuf, Version>;

#[derive(Clone)]
struct Watched {
    /// Files and directories.
    paths: Vec<PathBuf>,
    /// With `-config-format`, all files of a directory are configuration.
    any_extension: bool,
}

/// The files of a configuration, with the versions that they had before they were read. A change during or after
/// the reading therefore causes another reload.
pub(crate) struct Files {
    watched: Watched,
    loaded: Versions,
}

impl Files {
    /// Call this before the configuration is read.
    pub(crate) fn of_configuration(flags: &Flags) -> Self {
        let watched = Watched {
            paths: flags.config_paths.iter().map(PathBuf::from).collect(),
            any_extension: flags.config_format.as_ref().is_some_and(|format| !format.is_empty()),
        };
        Files { loaded: watched.versions(), watched }
    }

    /// Adds the certificates and keys. Call this before they are read.
    pub(crate) fn with_identities(mut self, runtime: &Runtime) -> Self {
        let tls = [&runtime.tls.grpc, &runtime.tls.https, &runtime.tls.internal_rpc];
        for file in tls.into_iter().filter_map(|tls| tls.identity.clone()).flat_map(<[PathBuf; 2]>::from) {
            self.loaded.extend(version(&file).map(|version| (file.clone(), version)));
            self.watched.paths.push(file);
        }
        self
    }

    /// Watches the files until the handle is dropped, if the configuration asks for that.
    pub(crate) fn watch(
        self,
        runtime: &Runtime,
        orders: &mpsc::Sender<ControlCommand>,
    ) -> Option<AbortOnDropHandle<()>> {
        let is_enabled = runtime.merged.bool("auto_reload_config") == Some(true);
        is_enabled.then(|| AbortOnDropHandle::new(tokio::spawn(poll(self.watched, self.loaded, orders.clone()))))
    }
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
        self.any_extension
            || file.is_symlink()
            || file.extension().is_some_and(|end| end.eq_ignore_ascii_case("hcl") || end.eq_ignore_ascii_case("json"))
    }
}

fn version(file: &Path) -> Option<Version> {
    fs::metadata(file).ok().filter(fs::Metadata::is_file).as_ref().map(platform::files::change_stamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The agent reads its files and registers their services before it starts to watch.
    #[tokio::test]
    async fn a_file_that_is_removed_before_the_watch_starts_causes_a_reload() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("WEB.HCL");
        fs::write(&file, "").expect("it is writable");
        let flags = Flags::parse(&[format!("-config-dir={}", directory.path().display())]).expect("valid flags");
        let files = Files::of_configuration(&flags);
        fs::remove_file(file).expect("it exists");
        let (orders, mut inbox) = mpsc::channel(1);
        let _polling = AbortOnDropHandle::new(tokio::spawn(poll(files.watched, files.loaded, orders)));
        let order = tokio::time::timeout(Duration::from_secs(60), inbox.recv()).await;
        assert!(matches!(order, Ok(Some(ControlCommand::FilesChanged))));
    }
}
