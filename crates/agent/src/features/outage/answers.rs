//! Loads and saves the files with the last answers.
//!
//! Invariants: no read waits for the disk. One write runs at a time. A file that cannot be used stops nothing.

#![expect(clippy::disallowed_methods, reason = "runs in the lane of the data directory")]

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use answers::Input;
use answers::file::Saved;
use net::blocking::DATA_DIRECTORY;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::Agent;
use crate::node::persist::write_private_pieces;

const FILE: &str = "answers";
const CHANGES: &str = "changes";
const LOAD_WAIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct AnswersFile {
    /// Held on the blocking thread, because a write goes on when its caller has given up.
    /// It has the ID of the whole file, once that exists.
    whole: Mutex<Option<u64>>,
    /// The [`Saved::confirmed_at`] of both files together. It has its own lock, so `doctor` never waits for the disk.
    confirmed_at: Mutex<Option<i64>>,
    /// Why the last write has failed.
    fault: Mutex<Option<String>>,
}

impl Agent {
    pub(super) async fn load_answers(&self) {
        let Some((path, answers)) = self.outage_file(FILE).zip(self.cluster().offline_answers()) else { return };
        let shown = path.display().to_string();
        let files = Arc::clone(&self.shared.answers_file);
        let datacenter = self.settings().datacenter.clone();

        let load = DATA_DIRECTORY.run(move || {
            let file = fs::read(&path)?;
            // A damaged file is replaced too.
            *files.whole.lock() = Some(0);
            let mut saved = Saved::decode(&file, &datacenter).map_err(io::Error::other)?;

            // The whole file is good without them.
            if let Ok(Ok(changes)) =
                fs::read(path.with_file_name(CHANGES)).map(|file| Saved::decode(&file, &datacenter))
            {
                saved.apply(*changes);
            }
            io::Result::Ok(saved)
        });
        match timeout(LOAD_WAIT, load).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(saved) => {
                *self.shared.answers_file.confirmed_at.lock() = saved.confirmed_at();
                answers.handle(Input::Loaded(saved));
                self.lookup_tokens().for_each(|may| answers.note_own_token(&may));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(target: "agent.offline", path = shown, %error, "ignoring the saved answers"),
        }
    }

    pub(super) async fn keep_answers_saved(&self) {
        let Some(answers) = self.cluster().offline_answers() else { return };
        loop {
            answers.handle(tokio::select! {
                () = answers.unsaved.notified() => Input::Saved(self.save_answers(false).await),
                () = answers.unsaved_changes.notified() => Input::ChangesSaved(self.save_changes().await.unwrap_or(0)),
            });
        }
    }

    /// Returns the size of the file, or `None` if it could not be written. `is_last` is set at shutdown.
    pub(crate) async fn save_answers(&self, is_last: bool) -> Option<usize> {
        let Some((path, answers)) = self.outage_file(FILE).zip(self.cluster().offline_answers().cloned()) else {
            return Some(0);
        };
        let files = Arc::clone(&self.shared.answers_file);

        let save = move || {
            let mut whole = files.whole.lock();
            let snapshot = answers.look(|all| all.snapshot(answers.now(), is_last));
            if whole.is_none() && snapshot.is_empty() {
                return Ok(0);
            }

            let id = snapshot.id();
            let newest = snapshot.confirmed_at();
            let bytes = write(&path, snapshot)?;
            *whole = Some(id);
            *files.confirmed_at.lock() = newest;
            // It no longer counts, and mostly does not exist.
            let _ = fs::remove_file(path.with_file_name(CHANGES));
            Ok(bytes)
        };
        self.note_saved(DATA_DIRECTORY.run(save).await)
    }

    async fn save_changes(&self) -> Option<usize> {
        let (path, answers) = self.outage_file(CHANGES).zip(self.cluster().offline_answers().cloned())?;
        let files = Arc::clone(&self.shared.answers_file);

        let save = move || {
            let whole = files.whole.lock();
            let Some(id) = *whole else { return Ok(0) };

            let changes = answers.look(|all| all.changes(answers.now(), id));
            let newest = changes.confirmed_at();
            let bytes = write(&path, changes)?;

            let mut confirmed_at = files.confirmed_at.lock();
            *confirmed_at = newest.max(*confirmed_at);
            Ok(bytes)
        };
        self.note_saved(DATA_DIRECTORY.run(save).await)
    }

    /// The age of the newest answer on disk. Writing it again during an outage makes it no younger.
    pub(crate) fn age_of_saved_answers(&self) -> Option<Duration> {
        let confirmed_at = (*self.shared.answers_file.confirmed_at.lock())?;
        let age_s = self.cluster().offline_answers()?.now().wall.saturating_sub(confirmed_at);

        Some(Duration::from_secs(age_s.try_into().unwrap_or(0)))
    }

    pub(crate) fn fault_of_saved_answers(&self) -> Option<String> {
        self.shared.answers_file.fault.lock().clone()
    }

    /// Returns how many bytes were written.
    fn note_saved(&self, saved: io::Result<usize>) -> Option<usize> {
        let state = &self.shared.answers_file;
        let fault = saved.as_ref().err().map(io::Error::to_string);
        if let (None, Err(error)) = (std::mem::replace(&mut *state.fault.lock(), fault), &saved) {
            tracing::warn!(target: "agent.offline", %error, "failed to save the last answers; they will not survive a restart");
        }
        saved.ok()
    }

    /// If the feature is turned on again, the old answers must not come back.
    pub(super) async fn remove_outage_files(&self) {
        let paths = [FILE, CHANGES].map(|name| self.outage_file(name));
        // Mostly there are no such files.
        let remove = move || paths.into_iter().flatten().for_each(|path| drop(fs::remove_file(path)));
        let _ = timeout(LOAD_WAIT, DATA_DIRECTORY.run(remove)).await;
    }
}

/// Returns the size of the file.
fn write(path: &Path, saved: Saved) -> io::Result<usize> {
    let file = saved.encode();
    write_private_pieces(path, &file).map(|()| file.iter().map(bytes::Bytes::len).sum())
}
