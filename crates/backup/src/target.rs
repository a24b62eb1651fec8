//! One destination of backups, and the steps of a backup: write, verify, store, prune.

use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;

use age::x25519::Recipient;
use net::blocking::Lane;
use wire::time::GoTime;

use crate::archive::{Pieces, write_verified};
use crate::bucket::Bucket;
use crate::config::{Aws, Azure, Google};
use crate::directory::{self, failed};
use crate::name::{Backup, surplus};

#[derive(Clone)]
pub(crate) enum Place {
    Directory(PathBuf),
    Aws(Box<Aws>),
    Azure(Box<Azure>),
    Google(Google),
    #[cfg(test)]
    Store(std::sync::Arc<dyn object_store::ObjectStore>),
}

/// A place that is ready for use.
enum Open {
    Directory(PathBuf),
    Bucket(Bucket),
}

/// A directory or a bucket, with the rules for its backups.
#[derive(Clone)]
pub struct Target {
    pub(crate) place: Place,
    pub(crate) retain: usize,
    pub(crate) recipients: Vec<Recipient>,
    pub(crate) scratch: PathBuf,
    /// Its own, so that a hung directory does not hold up other targets.
    pub(crate) lane: Lane,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Place::Directory(path) => path.display().fmt(f),
            Place::Aws(aws) => write!(f, "s3://{}/{}", aws.s3_bucket, aws.folder()),
            Place::Azure(azure) => write!(f, "azure://{}/{}", azure.account_name, azure.container_name),
            Place::Google(google) => write!(f, "gs://{}", google.bucket),
            #[cfg(test)]
            Place::Store(store) => store.fmt(f),
        }
    }
}

impl Target {
    async fn open(&self) -> Result<Open, String> {
        Ok(Open::Bucket(match &self.place {
            Place::Directory(path) => return Ok(Open::Directory(path.clone())),
            Place::Aws(aws) => Bucket::of_aws(aws).await?,
            Place::Azure(azure) => Bucket::of_azure(azure)?,
            Place::Google(google) => {
                // The library reads the file with the credentials.
                let google = google.clone();
                self.lane.run(move || Bucket::of_google(&google)).await?
            }
            #[cfg(test)]
            Place::Store(store) => Bucket { store: store.clone(), prefix: "backups".into() },
        }))
    }

    fn static_name(&self) -> Option<&str> {
        if let Place::Aws(aws) = &self.place { aws.static_name() } else { None }
    }

    /// Stores the archive of the state at `time`, and reads it back. It deletes nothing.
    pub async fn save(&self, archive: Pieces, time: GoTime) -> Result<Backup, String> {
        let (mut backup, recipients) = (Backup::new(time, !self.recipients.is_empty()), self.recipients.clone());
        if let Some(name) = self.static_name() {
            name.clone_into(&mut backup.name);
        }
        match self.open().await? {
            Open::Directory(path) => {
                let name = backup.name.clone();
                backup.bytes = self.lane.run(move || directory::save(&path, &name, archive, &recipients)).await?;
            }
            Open::Bucket(bucket) => {
                let scratch = self.scratch.clone();
                #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
                let write = move || {
                    // The file has no name, so nothing is left of it after a crash.
                    let file = tempfile::tempfile_in(&scratch).map_err(failed("write to", &scratch))?;
                    write_verified(archive, &file, &recipients).map(|bytes| (bytes, file))
                };
                let (bytes, file) = self.lane.run(write).await?;
                backup.bytes = bytes;
                let mut file = tokio::fs::File::from_std(file);
                let saved = bucket.save(&backup, &mut file).await;
                // Closing the file frees its blocks.
                self.lane.run(move || drop(file)).await;
                saved?;
            }
        }
        Ok(backup)
    }

    /// Deletes the oldest backups beyond `retain`. `saved` is what [`Target::save`] has just returned.
    pub async fn prune(&self, saved: &Backup) -> Result<(), String> {
        if self.retain == 0 || self.static_name().is_some() {
            return Ok(());
        }
        let open = self.open().await?;
        for old in surplus(&self.list_in(&open).await?, saved, self.retain) {
            match &open {
                Open::Directory(path) => {
                    let path = path.join(&old.name);
                    self.lane.run(move || directory::remove(&path)).await?;
                }
                Open::Bucket(bucket) => bucket.delete(&old.name).await?,
            }
        }
        Ok(())
    }

    /// The stored backups, oldest first.
    pub async fn list(&self) -> Result<Vec<Backup>, String> {
        self.list_in(&self.open().await?).await
    }

    async fn list_in(&self, open: &Open) -> Result<Vec<Backup>, String> {
        let mut backups = match (open, self.static_name()) {
            (Open::Directory(path), _) => {
                let path = path.clone();
                self.lane.run(move || directory::list(&path)).await?
            }
            (Open::Bucket(bucket), Some(name)) => bucket.find(name).await?.into_iter().collect(),
            (Open::Bucket(bucket), None) => bucket.list().await?,
        };
        backups.sort();
        Ok(backups)
    }

    /// Copies a backup as it is stored. Writing to `out` blocks the caller.
    #[expect(clippy::disallowed_methods, reason = "only the command line fetches backups")]
    pub async fn fetch(&self, backup: &Backup, out: &mut (dyn Write + Send)) -> Result<(), String> {
        match self.open().await? {
            Open::Directory(path) => {
                let path = path.join(&backup.name);
                std::fs::File::open(&path)
                    .and_then(|mut file| io::copy(&mut file, out))
                    .map(drop)
                    .map_err(failed("copy", &path))
            }
            Open::Bucket(bucket) => bucket.fetch(backup, out).await,
        }
    }
}
