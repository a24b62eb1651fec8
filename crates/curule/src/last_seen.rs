//! `server_rejoin_age_max`: a server that has been down for too long does not start.
//!
//! Its old peers' addresses may belong to another cluster by now. As in Consul, a running server notes the time in
//! `server_metadata.json`.

#![expect(clippy::disallowed_methods, reason = "reads at start-up, and writes on one blocking thread")]

use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use config::Runtime;
use serde_json::{Value, json};

use crate::settings;

const FIELD: &str = "last_seen_unix";
/// How often the server looks whether the file is still there.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Ten minutes are short compared with the smallest `server_rejoin_age_max`, which is six hours.
const LOOKS_PER_WRITE: u64 = 120;

/// Refuses a server that last ran too long ago. One whose file is missing or damaged may start.
///
/// So may a sole voter: it has no peer to mistake, and no other server has newer data.
pub(crate) fn check(runtime: &Runtime, node_id: &str) -> Result<(), String> {
    let Some(path) = path(runtime) else { return Ok(()) };
    let shown = path.display();
    let last_seen = match fs::read(&path) {
        Ok(json) => serde_json::from_slice::<Value>(&json).ok().and_then(|metadata| metadata[FIELD].as_u64()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(format!("error reading server metadata: open {shown}: {}", go::reason(&error))),
    };
    let Some(last_seen) = last_seen else {
        tracing::warn!(target: "agent", path = %shown, "the server metadata is damaged, and will be replaced");
        return Ok(());
    };
    let max = runtime.server_rejoin_age_max;
    let is_recent = now_s().saturating_sub(last_seen) <= max.to_std().as_secs();
    if is_recent || path.parent().is_some_and(|data_dir| server::is_sole_voter(data_dir, node_id)) {
        return Ok(());
    }
    Err(format!(
        "refusing to rejoin cluster because server has been offline for more than the configured \
         server_rejoin_age_max ({max}) - consider wiping your data dir, or delete only {shown} to start with the old data"
    ))
}

/// Keeps the file up to date for as long as the process runs.
///
/// If the file is gone, the data directory may have been emptied. The server stores its data again, and needs its ID too.
pub(crate) fn keep_writing(runtime: &Runtime, node_id: &str) {
    let (Some(path), node_id) = (path(runtime), node_id.to_owned()) else { return };
    let write = move |round: u64| {
        let is_gone = !path.exists();
        if let Some(dir) = path.parent().filter(|_| is_gone) {
            crate::node_id::restore(dir, &node_id)?;
        }
        if is_gone || round.is_multiple_of(LOOKS_PER_WRITE) {
            agent::node::persist::write_private(&path, json!({ FIELD: now_s() }).to_string().as_bytes())?;
        }
        io::Result::Ok(())
    };
    tokio::spawn(async move {
        for round in 0.. {
            let write = write.clone();
            let Ok(written) = tokio::task::spawn_blocking(move || write(round)).await else { return };
            if let Some(error) = written.err().filter(|_| round.is_multiple_of(LOOKS_PER_WRITE)) {
                tracing::warn!(target: "agent", %error, "failed to write server metadata");
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    });
}

fn path(runtime: &Runtime) -> Option<PathBuf> {
    Some(settings::data_dir(runtime)?.join("server_metadata.json"))
}

fn now_s() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}
