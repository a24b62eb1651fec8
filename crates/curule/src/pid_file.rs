//! The file that holds the process ID (`pid_file`). It exists for as long as the agent runs.

#![expect(clippy::disallowed_methods, reason = "runs on the main thread")]

/// Removes the file when it is dropped.
pub(crate) struct PidFile(Option<String>);

impl PidFile {
    /// Writes the file. An empty path means that none is wanted.
    pub(crate) fn create(path: &str) -> Result<Self, String> {
        if path.is_empty() {
            return Ok(PidFile(None));
        }
        std::fs::write(path, std::process::id().to_string())
            .map_err(|error| format!("Could not open pid file: open {path}: {}", go::reason(&error)))?;
        Ok(PidFile(Some(path.to_owned())))
    }

    /// Unlike dropping, this does not wait for a hung disk.
    pub(crate) async fn remove(mut self) {
        if let Some(path) = self.0.take() {
            net::blocking::remove_at_exit(path.into()).await;
        }
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            let _ = std::fs::remove_file(path);
        }
    }
}
