//! The thread that writes the files of services and checks.
//!
//! Invariants: handing it work never waits for the disk. Of several statuses of one check, only the last is written.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use local::store::files::StoredStatus;
use local::store::{Commit, Failure, JOURNAL, Loaded, Store, has_current_files};
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use super::directory::Directory;
use super::health::{Health, Write};
use crate::node::file_names::FileNames;

/// The journal is emptied after this time without a commit.
const IDLE: Duration = Duration::from_secs(1);
/// The pause after that has failed. An error is logged at most once in this time.
const RETRY: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Work {
    statuses: BTreeMap<String, Option<StoredStatus>>,
    /// The owner has one commit under way at a time.
    commit: Option<(Commit, oneshot::Sender<Result<(), Failure>>)>,
    close: Option<oneshot::Sender<()>>,
}

/// A handle to the thread.
#[derive(Clone, Default)]
pub(crate) struct Writer {
    /// A lock that is held only to add or take work.
    shared: Arc<(Mutex<Work>, Condvar)>,
    health: Arc<Mutex<Health>>,
}

impl Writer {
    /// Reads the data directory, and starts the thread. It blocks, so call it only during start-up.
    pub(crate) fn start(data_dir: &Path) -> io::Result<(Writer, Loaded)> {
        // The files of an older Consul would otherwise outlive the removal of their service or check.
        if let Err(error) = FileNames::Sha256.apply(data_dir) {
            tracing::error!(%error, "cannot rename persisted registrations");
        }
        let directory = Directory(data_dir.to_owned());
        if has_current_files(&directory).is_ok_and(|is_current| !is_current) {
            tracing::warn!("the agent was not stopped cleanly; {JOURNAL} replaces files of services and checks");
        }
        let (store, loaded) = Store::open(directory)?;
        for (path, error) in &loaded.damaged {
            tracing::error!(path = %data_dir.join(path).display(), error, "skipping a corrupt persisted registration");
        }
        let writer = Writer::default();
        let own = writer.clone();
        std::thread::Builder::new().name("registrations".to_owned()).spawn(move || own.run(store))?;
        Ok((writer, loaded))
    }

    pub(crate) fn store_status(&self, check_id: String, status: Option<StoredStatus>) {
        self.add(|work| drop(work.statuses.insert(check_id, status)));
    }

    pub(crate) fn commit(&self, commit: Commit) -> impl Future<Output = Result<(), Failure>> + use<> {
        let (done, result) = oneshot::channel();
        self.add(|work| work.commit = Some((commit, done)));
        let ended = || Failure { reason: "the thread that writes files has ended".to_owned(), may_persist: true };
        async move { result.await.unwrap_or_else(|_| Err(ended())) }
    }

    /// Returns when the thread has written everything, emptied the journal, and ended.
    pub(crate) async fn close(&self) {
        let (done, closed) = oneshot::channel();
        self.add(|work| work.close = Some(done));
        let _ = closed.await;
    }

    /// Why the files cannot be written, or only slowly.
    pub(crate) fn fault(&self) -> Option<String> {
        self.health.lock().fault(Instant::now())
    }

    /// Removals work on a full disk too, so their success says nothing.
    fn note(&self, kind: Write, is_removal: bool, error: Option<String>) {
        if !is_removal || error.is_some() {
            self.health.lock().note(kind, error, Instant::now());
        }
    }

    fn add(&self, add: impl FnOnce(&mut Work)) {
        let (work, added) = &*self.shared;
        add(&mut work.lock());
        added.notify_one();
    }

    /// Waits for work, but not beyond `until`.
    fn take(&self, until: Option<Instant>) -> Work {
        let (work, added) = &*self.shared;
        let is_empty = |work: &mut Work| work.statuses.is_empty() && work.commit.is_none() && work.close.is_none();
        let mut work = work.lock();
        match until {
            Some(until) => drop(added.wait_while_until(&mut work, is_empty, until)),
            None => added.wait_while(&mut work, is_empty),
        }
        std::mem::take(&mut work)
    }

    fn run(&self, mut store: Store<Directory>) {
        let (mut settle_at, mut quiet_until) = (Instant::now(), Instant::now());
        loop {
            self.health.lock().busy_since = None;
            let Work { statuses, commit, close } = self.take((!store.is_settled()).then_some(settle_at));
            self.health.lock().busy_since = Some(Instant::now());
            for (check, status) in statuses {
                let stored = store.set_status(&check, status.as_ref());
                self.note(Write::Status, status.is_none(), stored.as_ref().err().map(ToString::to_string));
                if let Err(error) = stored
                    && quiet_until <= Instant::now()
                {
                    tracing::warn!(check, %error, "cannot store the status of a check; it is in effect all the same");
                    quiet_until = Instant::now() + RETRY;
                }
            }
            if let Some((commit, done)) = commit {
                let stored = store.commit(&commit);
                let is_removal = commit.values().all(Option::is_none);
                self.note(Write::Commit, is_removal, stored.as_ref().err().map(|failure| failure.reason.clone()));
                let _ = done.send(stored);
                settle_at = Instant::now() + IDLE;
            }
            // One step at a time, so that the next commit waits for one sync at most.
            let is_due = !store.is_settled() && settle_at <= Instant::now();
            let settled = match &close {
                Some(_) => store.settle(),
                None if is_due => store.settle_one(),
                None => Ok(()),
            };
            if let Err(error) = settled {
                tracing::warn!(%error, "cannot sync the files of registrations; the journal still has them");
                settle_at = Instant::now() + RETRY;
            }
            if let Some(done) = close {
                let _ = done.send(());
                return;
            }
        }
    }
}
