//! The `audit` block. A wrong setting is an error, because requests would otherwise go unrecorded.

use std::path::PathBuf;
use std::time::Duration;

use wire::duration::GoDuration;

use crate::runtime::Runtime;

const MODE_DEFAULT: u32 = 0o600;

/// Where and how requests are recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Audit {
    pub path: PathBuf,
    pub mode: u32,
    pub rotate_duration: Duration,
    pub rotate_bytes: u64,
    pub rotate_max_files: i64,
    pub is_enforced: bool,
    pub has_rpc: bool,
}

impl Runtime {
    /// `None` if the audit log is off.
    pub fn audit(&self) -> Result<Option<Audit>, String> {
        if self.merged.bool("audit.enabled") != Some(true) {
            return Ok(None);
        }
        let sinks = self.merged.root.section_map("audit.sink");
        let [(name, sink)] = Vec::from_iter(&sinks)[..] else {
            return Err(format!("audit.enabled needs exactly one sink, and there are {}", sinks.len()));
        };
        let text = |key| sink.text(key).unwrap_or_default();
        let wrong = |key, rule: &str| format!("audit.sink[{name:?}].{key} {rule}");
        for (key, allowed) in
            [("type", &["file"][..]), ("format", &["json"]), ("delivery_guarantee", &["best-effort", "enforced"])]
        {
            if !text(key).is_empty() && !allowed.contains(&text(key)) {
                return Err(wrong(key, &format!("must be {}, not {:?}", allowed.join(" or "), text(key))));
            }
        }
        if text("path").is_empty() || text("path").ends_with('/') {
            return Err(wrong("path", "must name a file"));
        }
        let mode = match text("mode") {
            "" => Some(MODE_DEFAULT),
            octal => u32::from_str_radix(octal, 8).ok().filter(|mode| *mode <= 0o777),
        };
        let rotate_duration = match text("rotate_duration") {
            "" => Some(GoDuration(0)),
            span => GoDuration::parse(span).ok().filter(|span| span.0 >= 0),
        };
        let rotate_bytes = u64::try_from(sink.integer("rotate_bytes").unwrap_or(0));
        Ok(Some(Audit {
            path: text("path").into(),
            mode: mode.ok_or_else(|| wrong("mode", "must be a file mode such as \"0600\""))?,
            rotate_duration: rotate_duration
                .ok_or_else(|| wrong("rotate_duration", "must be a duration such as \"24h\""))?
                .to_std(),
            rotate_bytes: rotate_bytes.map_err(|_| wrong("rotate_bytes", "cannot be negative"))?,
            rotate_max_files: sink.integer("rotate_max_files").unwrap_or(0),
            is_enforced: text("delivery_guarantee") == "enforced",
            has_rpc: self.merged.bool("audit.rpc_enabled").unwrap_or(true),
        }))
    }
}
