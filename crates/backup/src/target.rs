//! One destination of backups, and what can be done there. It decides nothing.

use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use net::blocking::Lane;
use parking_lot::Mutex;
use tempfile::NamedTempFile;
use tokio::sync::mpsc;
use wire::time::GoTime;

use crate::archive::{Pieces, PiecesReader, verify, write_verified};
use crate::bucket::{Bucket, PART_BYTES};
use crate::config::{Aws, Azure, Google};
use crate::directory::{self, failed};
use crate::encryption::Recipient;
use crate::label::{self, HEAD_BYTES};
use crate::name::Backup;
use crate::origin::{Contents, Origin};
use crate::scheduler::{Rules, Storage};

/// How long a bucket's credentials are used. Temporary ones expire, but one backup takes many steps.
const CREDENTIALS_KEPT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) enum Place {
    Directory(PathBuf),
    Aws(Box<Aws>),
    Azure(Box<Azure>),
    Google(Google),
}

/// A place that is ready for use.
#[derive(Clone)]
pub(crate) enum Open {
    Directory(PathBuf),
    Bucket(Arc<Bucket>),
}

/// A directory or a bucket, with the settings for its backups.
#[derive(Clone)]
pub struct Target {
    pub(crate) place: Place,
    pub(crate) retain: usize,
    pub(crate) recipients: Vec<Recipient>,
    pub(crate) scratch: PathBuf,
    /// Its own, so that a hung directory does not hold up other targets.
    pub(crate) lane: Lane,
    pub(crate) opened: Arc<Mutex<Option<(Instant, Open)>>>,
}

enum Written {
    /// Under a hidden name in the target's directory.
    Partial(NamedTempFile),
    /// It has no name, so nothing is left of it after a crash.
    Scratch(File),
}

/// A verified archive that is not published yet.
pub(crate) struct Draft {
    file: Option<Written>,
    lane: Lane,
}

impl Drop for Draft {
    /// Removing a file and freeing its blocks may block.
    fn drop(&mut self) {
        if let (Some(file), Ok(runtime)) = (self.file.take(), tokio::runtime::Handle::try_current()) {
            let lane = self.lane.clone();
            runtime.spawn(async move { lane.run(move || drop(file)).await });
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Place::Directory(path) => path.display().fmt(f),
            Place::Aws(aws) => write!(f, "s3://{}/{}", aws.s3_bucket, aws.folder()),
            Place::Azure(azure) => write!(f, "azure://{}/{}", azure.account_name, azure.container_name),
            Place::Google(google) => write!(f, "gs://{}", google.bucket),
        }
    }
}

fn gone() -> Contents {
    Contents::Damaged { origin: None, reason: "it is gone".to_owned() }
}

impl Target {
    async fn open(&self) -> Result<Open, String> {
        let kept = self.opened.lock().clone();
        if let Some((_, open)) = kept.filter(|(at, _)| at.elapsed() < CREDENTIALS_KEPT) {
            return Ok(open);
        }
        let open = Open::Bucket(Arc::new(match &self.place {
            Place::Directory(path) => return Ok(Open::Directory(path.clone())),
            Place::Aws(aws) => Bucket::of_aws(aws).await?,
            Place::Azure(azure) => Bucket::of_azure(azure)?,
            Place::Google(google) => Bucket::of_google(google, &self.lane).await?,
        }));
        *self.opened.lock() = Some((Instant::now(), open.clone()));
        Ok(open)
    }

    /// The directory, unless it is a bucket.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        if let Place::Directory(path) = &self.place { Some(path) } else { None }
    }

    fn static_name(&self) -> Option<&str> {
        if let Place::Aws(aws) = &self.place { aws.static_name() } else { None }
    }

    pub(crate) fn rules(&self, interval: Duration) -> Rules {
        let storage = match (&self.place, self.static_name()) {
            (Place::Directory(_), _) => Storage::Directory,
            (_, None) => Storage::Bucket,
            (_, Some(_)) => Storage::OneObject,
        };
        Rules { interval, retain: self.retain, storage }
    }

    /// Writes and verifies the archive of the state at `time`.
    pub(crate) async fn draft(&self, archive: Pieces, time: GoTime) -> Result<(Draft, Backup, Origin), String> {
        let (place, scratch, recipients) = (self.place.clone(), self.scratch.clone(), self.recipients.clone());
        #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
        let write = move || {
            if let Place::Directory(path) = place {
                let partial = directory::partial(&path)?;
                return write_verified(archive, partial.as_file(), &recipients)
                    .map(|it| (it, Written::Partial(partial)));
            }
            let file = tempfile::tempfile_in(&scratch).map_err(failed("write to", &scratch))?;
            write_verified(archive, &file, &recipients).map(|label| (label, Written::Scratch(file)))
        };
        let (label, file) = self.lane.run(write).await?;
        let mut backup = Backup { bytes: label.bytes, ..Backup::new(time, !self.recipients.is_empty()) };
        if let Some(name) = self.static_name() {
            name.clone_into(&mut backup.name);
        }
        Ok((Draft { file: Some(file), lane: self.lane.clone() }, backup, label.origin))
    }

    /// Gives a draft its name. For a bucket, this can be repeated.
    pub(crate) async fn publish(&self, draft: &mut Draft, backup: &Backup) -> Result<(), String> {
        let open = self.open().await?;
        if let (Open::Bucket(bucket), Some(Written::Scratch(file))) = (&open, &draft.file) {
            let file = file.try_clone().map_err(|error| go::reason(&error))?;
            return bucket.upload(backup, &mut tokio::fs::File::from_std(file)).await;
        }
        let (Open::Directory(path), Some(Written::Partial(partial))) = (open, draft.file.take()) else {
            return Err("the archive is gone".to_owned());
        };
        let name = backup.name.clone();
        self.lane.run(move || directory::publish(partial, &path, &name)).await
    }

    pub(crate) async fn delete(&self, backup: &Backup) -> Result<(), String> {
        match self.open().await? {
            Open::Directory(path) => {
                let path = path.join(&backup.name);
                self.lane.run(move || directory::remove(&path)).await
            }
            Open::Bucket(bucket) => bucket.delete(&backup.name).await,
        }
    }

    /// The files that have the name of a backup, in the order of their times.
    pub async fn list(&self) -> Result<Vec<Backup>, String> {
        let mut backups = match (self.open().await?, self.static_name()) {
            (Open::Directory(path), _) => self.lane.run(move || directory::list(&path)).await?,
            (Open::Bucket(bucket), Some(name)) => bucket.find_static(name).await?.into_iter().collect(),
            (Open::Bucket(bucket), None) => bucket.list().await?,
        };
        backups.sort();
        Ok(backups)
    }

    /// The backup with this name. A bucket is not listed for that.
    pub async fn find(&self, name: &str) -> Result<Option<Backup>, String> {
        match (self.open().await?, Backup::named(name, 0).filter(|_| self.static_name().is_none())) {
            (Open::Bucket(bucket), Some(named)) => {
                Ok(bucket.find(name).await?.map(|found| Backup { bytes: found.bytes, ..named }))
            }
            _ => Ok(self.list().await?.into_iter().find(|backup| backup.name == name)),
        }
    }

    /// Reads the beginning of a backup.
    pub async fn inspect(&self, backup: &Backup) -> Result<Contents, String> {
        let head = match self.open().await? {
            Open::Directory(path) => {
                let path = path.join(&backup.name);
                self.lane.run(move || directory::read(&path, label::read_head)).await?
            }
            Open::Bucket(bucket) => Some(bucket.part(backup, 0, HEAD_BYTES).await?.into()),
        };
        Ok(head.map_or_else(gone, |head| label::inspect(&head, backup.bytes)))
    }

    /// Reads all of a backup, as it is stored now.
    pub(crate) async fn verify(&self, backup: &Backup) -> Result<Contents, String> {
        let bucket = match self.open().await? {
            Open::Directory(path) => {
                let path = path.join(&backup.name);
                return Ok(self.lane.run(move || directory::read(&path, verify)).await?.unwrap_or_else(gone));
            }
            Open::Bucket(bucket) => bucket,
        };
        let Some(stored) = bucket.find(&backup.name).await? else { return Ok(gone()) };
        let (sender, pieces) = mpsc::channel(1);
        let download = async move {
            for start in (0..stored.bytes).step_by(PART_BYTES) {
                let Ok(room) = sender.reserve().await else { return };
                room.send(bucket.part(&stored, start, PART_BYTES).await.map_err(io::Error::other));
            }
        };
        let (contents, ()) = tokio::join!(self.lane.run(move || verify(PiecesReader::new(pieces))), download);
        contents.map_err(|error| error.to_string())
    }

    /// Copies a backup as it is stored. Writing to `out` blocks the caller.
    #[expect(clippy::disallowed_methods, reason = "only the command line fetches backups")]
    pub async fn fetch(&self, backup: &Backup, out: &mut (dyn Write + Send)) -> Result<(), String> {
        match self.open().await? {
            Open::Directory(path) => {
                let path = path.join(&backup.name);
                File::open(&path).and_then(|mut file| io::copy(&mut file, out)).map(drop).map_err(failed("copy", &path))
            }
            Open::Bucket(bucket) => {
                for start in (0..backup.bytes).step_by(PART_BYTES) {
                    out.write_all(&bucket.part(backup, start, PART_BYTES).await?)
                        .map_err(|error| go::reason(&error))?;
                }
                Ok(())
            }
        }
    }
}
