//! Loads and saves the file with the last answers.
//!
//! Invariants: no read waits for the disk. One write runs at a time. A file that cannot be used stops nothing.

#![expect(clippy::disallowed_methods, reason = "runs in the lane of the data directory")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use net::blocking::DATA_DIRECTORY;
use parking_lot::Mutex;
use server::wall_clock;
use tokio::time::{sleep, timeout};

use crate::Agent;
use crate::persist::write_private_pieces;

const FILE: &str = "answers";
/// Changes within this time go into one write.
const DELAY: Duration = Duration::from_millis(250);
const PAUSE_MIN: Duration = Duration::from_millis(750);
/// A large file is written less often.
const BYTES_PER_SECOND: f64 = 200_000.0;
/// The file has the age of each answer, so it is also written while they are only confirmed.
const INTERVAL_MAX: Duration = Duration::from_secs(600);
const LOAD_WAIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct AnswersFile {
    /// Held on the blocking thread, because a write goes on when its caller has given up. Set once the file exists.
    exists: Arc<Mutex<bool>>,
    is_failing: AtomicBool,
}

impl Agent {
    pub(super) async fn load_answers(&self) {
        let Some((path, outage)) = self.outage_file(FILE).zip(self.cluster().outage()) else { return };
        let (read_path, exists) = (path.clone(), Arc::clone(&self.shared.answers_file.exists));
        let read = DATA_DIRECTORY.run(move || fs::read(read_path).inspect(|_| *exists.lock() = true));
        let loaded = match timeout(LOAD_WAIT, read).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(file) => outage.load(&file, wall_clock().unix_seconds()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = loaded {
            tracing::warn!(target: "agent.offline", path = %path.display(), error, "ignoring the saved answers");
        }
    }

    pub(super) async fn keep_answers_saved(&self) {
        let Some(outage) = self.cluster().outage() else { return };
        loop {
            let _ = timeout(INTERVAL_MAX, outage.changed()).await;
            sleep(DELAY).await;
            let bytes = self.save_answers().await;
            sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND).max(PAUSE_MIN)).await;
        }
    }

    /// Returns the size of the file.
    pub(crate) async fn save_answers(&self) -> usize {
        let (Some(path), cluster) = (self.outage_file(FILE), self.cluster().clone()) else { return 0 };
        let state = &self.shared.answers_file;
        let exists = Arc::clone(&state.exists);
        let save = move || {
            let mut exists = exists.lock();
            let Some(outage) = cluster.outage().filter(|outage| *exists || outage.has_answers()) else { return Ok(0) };
            let file = outage.save(wall_clock().unix_seconds());
            *exists = true;
            write_private_pieces(&path, &file).map(|()| file.iter().map(bytes::Bytes::len).sum())
        };
        let saved = DATA_DIRECTORY.run(save).await;
        if let (false, Err(error)) = (state.is_failing.swap(saved.is_err(), Ordering::Relaxed), &saved) {
            tracing::warn!(target: "agent.offline", %error, "failed to save the last answers; they will not survive a restart");
        }
        saved.unwrap_or(0)
    }

    /// If the feature is turned on again, the old answers must not come back.
    pub(super) async fn remove_outage_files(&self) {
        let Some(path) = self.outage_file(FILE) else { return };
        // Mostly there is no such file.
        let _ = timeout(LOAD_WAIT, DATA_DIRECTORY.run(move || fs::remove_file(path))).await;
    }
}
