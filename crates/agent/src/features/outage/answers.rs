//! Loads and saves the file with the last answers.
//!
//! Invariants: no read waits for the disk. One write runs at a time. A file that cannot be used stops nothing.

#![expect(clippy::disallowed_methods, reason = "runs in the lane of the data directory")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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
const LOAD_WAIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct AnswersFile {
    /// Held on the blocking thread, because a write goes on when its caller has given up. Set once the file exists.
    exists: Arc<Mutex<bool>>,
    is_failing: AtomicBool,
}

impl Agent {
    pub(super) async fn load_answers(&self) {
        let Some((path, answers)) = self.outage_file(FILE).zip(self.cluster().offline_answers()) else { return };
        let shown = path.display().to_string();
        let exists = Arc::clone(&self.shared.answers_file.exists);
        let datacenter = self.settings().datacenter.clone();

        let load = DATA_DIRECTORY.run(move || {
            let file = fs::read(path)?;
            *exists.lock() = true;
            Saved::decode(&file, &datacenter).map_err(io::Error::other)
        });
        match timeout(LOAD_WAIT, load).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(saved) => answers.handle(Input::Loaded(saved)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(target: "agent.offline", path = shown, %error, "ignoring the saved answers"),
        }
    }

    pub(super) async fn keep_answers_saved(&self) {
        let Some(answers) = self.cluster().offline_answers() else { return };
        loop {
            answers.unsaved.notified().await;
            answers.handle(Input::Saved(self.save_answers(false).await));
        }
    }

    /// Returns the size of the file, or `None` if it could not be written. `is_last` is set at shutdown.
    pub(crate) async fn save_answers(&self, is_last: bool) -> Option<usize> {
        let Some((path, answers)) = self.outage_file(FILE).zip(self.cluster().offline_answers().cloned()) else {
            return Some(0);
        };
        let state = &self.shared.answers_file;
        let exists = Arc::clone(&state.exists);

        let save = move || {
            let mut exists = exists.lock();
            let snapshot = answers.look(|all| all.snapshot(answers.now(), is_last));
            *exists |= !snapshot.is_empty();
            if !*exists {
                return Ok(0);
            }

            let file = snapshot.encode();
            write_private_pieces(&path, &file).map(|()| file.iter().map(bytes::Bytes::len).sum())
        };
        let saved = DATA_DIRECTORY.run(save).await;
        if let (false, Err(error)) = (state.is_failing.swap(saved.is_err(), Ordering::Relaxed), &saved) {
            tracing::warn!(target: "agent.offline", %error, "failed to save the last answers; they will not survive a restart");
        }
        saved.ok()
    }

    /// If the feature is turned on again, the old answers must not come back.
    pub(super) async fn remove_outage_files(&self) {
        let Some(path) = self.outage_file(FILE) else { return };
        // Mostly there is no such file.
        let _ = timeout(LOAD_WAIT, DATA_DIRECTORY.run(move || fs::remove_file(path))).await;
    }
}
