//! The `backups` block. A wrong setting stops the agent, which would otherwise run without backups.

use cluster::features::backups::BackupSettings;
use config::runtime::Runtime;
use wire::duration::GoDuration;

pub(crate) fn settings(runtime: &Runtime) -> Result<BackupSettings, String> {
    let written = runtime.merged.root.free("backups");
    if written.is_empty() {
        return Ok(BackupSettings::default());
    }
    let read = || {
        let config = backup::Config::decode(&written.into())?;
        if config.snapshot.interval < GoDuration::from_secs(1) {
            return Err("snapshot.interval must be at least 1s".to_owned());
        }
        // The system's directory for temporary files is often in memory.
        let scratch = crate::settings::data_dir(runtime).unwrap_or_else(std::env::temp_dir);
        Ok(BackupSettings { interval: config.snapshot.interval.to_std(), targets: config.targets(None, scratch)? })
    };
    read().map_err(|error| format!("backups: {error}"))
}
