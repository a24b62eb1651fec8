//! Memory, from `/proc/meminfo`.
//!
//! Invariants: sizes are bytes; a line that the kernel does not write is 0.
//! Not here: memory of processes.

use std::collections::HashMap;
use std::io;

use super::Machine;
use crate::host::Memory;

impl Memory {
    pub(super) fn read(root: &Machine) -> io::Result<Memory> {
        let text = root.read("proc/meminfo")?;
        let mut numbers = HashMap::new();
        for line in text.lines() {
            if let Some((key, value)) = line.split_once(':')
                && let Ok(number) = value.trim().trim_end_matches(" kB").parse::<u64>()
            {
                numbers.insert(key.trim(), number);
            }
        }
        let pages = |key: &str| numbers.get(key).copied().unwrap_or(0);
        let bytes = |key: &str| pages(key).saturating_mul(1024);
        let (total, free, buffers) = (bytes("MemTotal"), bytes("MemFree"), bytes("Buffers"));
        let sreclaimable = bytes("SReclaimable");
        // Compat: reclaimable slab memory counts as cache.
        let cached = bytes("Cached").saturating_add(sreclaimable);
        let used = total.saturating_sub(free).saturating_sub(buffers).saturating_sub(cached);
        let available =
            if numbers.contains_key("MemAvailable") { bytes("MemAvailable") } else { cached.saturating_add(free) };
        Ok(Memory {
            total,
            available,
            used,
            used_percent: if total == 0 { 0.0 } else { used as f64 / total as f64 * 100.0 },
            free,
            active: bytes("Active"),
            inactive: bytes("Inactive"),
            buffers,
            cached,
            // Compat: Consul looks for these two under misspelled names, so they are always 0.
            write_back: bytes("WriteBack"),
            write_back_tmp: bytes("WriteBackTmp"),
            dirty: bytes("Dirty"),
            shared: bytes("Shmem"),
            slab: bytes("Slab"),
            sreclaimable,
            sunreclaim: bytes("SUnreclaim"),
            page_tables: bytes("PageTables"),
            swap_cached: bytes("SwapCached"),
            commit_limit: bytes("CommitLimit"),
            committed_as: bytes("Committed_AS"),
            high_total: bytes("HighTotal"),
            high_free: bytes("HighFree"),
            low_total: bytes("LowTotal"),
            low_free: bytes("LowFree"),
            swap_total: bytes("SwapTotal"),
            swap_free: bytes("SwapFree"),
            mapped: bytes("Mapped"),
            vmalloc_total: bytes("VmallocTotal"),
            vmalloc_used: bytes("VmallocUsed"),
            vmalloc_chunk: bytes("VmallocChunk"),
            huge_pages_total: pages("HugePages_Total"),
            huge_pages_free: pages("HugePages_Free"),
            huge_pages_rsvd: pages("HugePages_Rsvd"),
            huge_pages_surp: pages("HugePages_Surp"),
            huge_page_size: bytes("Hugepagesize"),
            // Fields of other systems.
            wired: 0,
            laundry: 0,
        })
    }
}
