//! This process, from `/proc/self`.

use std::fs;

use crate::host::Process;

/// Clock ticks in a second as `/proc` counts them; fixed by the kernel's interface.
const TICKS_PER_SECOND: f64 = 100.0;

impl Process {
    /// `None` if the kernel does not tell.
    #[must_use]
    pub fn read() -> Option<Process> {
        let status = fs::read_to_string("/proc/self/status").ok()?;
        let stat = fs::read_to_string("/proc/self/stat").ok()?;
        // The name may hold spaces and parentheses; the numbers begin after its last parenthesis, with field 3.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3).and_then(|text| text.parse::<f64>().ok());
        let bytes = |name: &str| number_after(&status, name).map_or(0.0, |kib| kib * 1024.0);
        let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
        let boot = fs::read_to_string("/proc/stat").unwrap_or_default();
        Some(Process {
            cpu_seconds: (field(14)? + field(15)?) / TICKS_PER_SECOND,
            start_seconds: number_after(&boot, "btime").unwrap_or(0.0) + field(22)? / TICKS_PER_SECOND,
            resident_bytes: bytes("VmRSS:"),
            allocated_bytes: bytes("RssAnon:"),
            virtual_bytes: bytes("VmSize:"),
            threads: field(20),
            open_fds: fs::read_dir("/proc/self/fd").map_or(0.0, |entries| entries.count() as f64),
            max_fds: number_after(&limits, "Max open files").unwrap_or(0.0),
        })
    }

    /// Only the allocated and the resident bytes, which costs less.
    #[must_use]
    pub fn memory() -> Option<(f64, f64)> {
        let status = fs::read_to_string("/proc/self/status").ok()?;
        Some((number_after(&status, "RssAnon:")? * 1024.0, number_after(&status, "VmRSS:")? * 1024.0))
    }
}

/// The first number on the line that starts with the name.
fn number_after(text: &str, name: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{Process, number_after};

    #[test]
    fn this_process_is_known() {
        let process = Process::read().unwrap();
        assert!(process.resident_bytes > 0.0 && process.virtual_bytes >= process.resident_bytes);
        assert!(process.open_fds >= 3.0 && process.max_fds >= process.open_fds);
        assert!(process.start_seconds > 1e9);
        assert_eq!(number_after("VmSize: 3 kB\nVmRSS:\t  12 kB\n", "VmRSS:"), Some(12.0));
        assert_eq!(number_after("VmRSS:\n", "VmRSS:"), None);
    }
}
