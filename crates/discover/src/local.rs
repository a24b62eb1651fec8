//! Credentials on this machine: in files, and from programs that print them.
//!
//! Invariants: both are limited in size, and programs in time. Errors show nothing of what was read.

use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use net::blocking::{CREDENTIALS, PROGRAMS};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

/// Far above a kubeconfig with hundreds of clusters.
const BYTES_MAX: u64 = 16 << 20;
const PROGRAM_WAIT: Duration = Duration::from_secs(60);

/// Reads UTF-8 or UTF-16, without a byte-order mark. Invalid bytes are replaced, since they may be only in a comment.
pub(crate) async fn read(path: impl AsRef<Path>) -> Result<String, String> {
    let bytes = read_bytes(path).await?;
    let text = hcl::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
async fn read_bytes(path: impl AsRef<Path>) -> Result<Vec<u8>, String> {
    let path = path.as_ref().to_owned();
    let read = move || {
        let mut bytes = Vec::new();
        let read = std::fs::File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
        read.map(|_| bytes).map_err(|error| format!("open {}: {error}", path.display()))
    };
    CREDENTIALS.run(read).await
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
pub(crate) async fn exists(path: impl AsRef<Path>) -> bool {
    let path = path.as_ref().to_owned();
    CREDENTIALS.run(move || path.exists()).await
}

/// Runs a program and returns its standard output. `name` stands for it in errors.
#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
pub(crate) async fn output(name: &str, mut command: Command) -> Result<Vec<u8>, String> {
    command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let run = async {
        let mut child = PROGRAMS.run(move || platform::programs::spawn(command.kill_on_drop(true))).await?;
        let mut printed = Vec::new();
        child.stdout.take().expect("it is piped").take(BYTES_MAX).read_to_end(&mut printed).await?;
        std::io::Result::Ok((child.wait().await?, printed))
    };
    match tokio::time::timeout(PROGRAM_WAIT, run).await {
        Ok(Ok((status, printed))) if status.success() => Ok(printed),
        Ok(Ok((status, _))) => Err(format!("{name}: {status}")),
        Ok(Err(error)) => Err(format!("{name}: {error}")),
        Err(_) => Err(format!("{name}: timed out")),
    }
}
