//! What the kernel and a sampling timer tell about this process.

use std::time::Duration;
use std::{fs, io};

use crate::Feature;

/// Call stacks, sampled by a timer signal.
pub struct Stacks {
    /// How often each stack was seen. Its innermost frame comes first, and its thread last.
    pub counts: Vec<(Vec<String>, u64)>,
    pub duration: Duration,
    /// All CPU time of the process meanwhile. The kernel and the C library are not sampled.
    pub cpu_time: Duration,
}

/// Samples all threads while `wait` runs. A process has only one timer for this.
#[cfg(unix)]
pub fn sample_stacks(per_second: i32, wait: impl FnOnce()) -> io::Result<Stacks> {
    /// Unwinding from a signal that interrupts these libraries can deadlock.
    const NOT_SAMPLED: [&str; 8] =
        ["libc.so", "libc-", "libgcc", "libpthread", "ld-linux", "vdso", "libsystem_", "libunwind"];
    let cpu_time = || nix::time::ClockId::CLOCK_PROCESS_CPUTIME_ID.now().map(Duration::from);
    find_temporary_directory()?;
    if cfg!(target_env = "musl") {
        load_unwind_tables()?;
    }

    let profiler = pprof::ProfilerGuardBuilder::default().frequency(per_second).blocklist(&NOT_SAMPLED);
    let profiler = profiler.build().map_err(io::Error::other)?;
    let before = cpu_time()?;
    wait();
    let cpu_time = cpu_time()? - before;
    let report = profiler.report().build_unresolved().map_err(io::Error::other)?;
    // Looking up names must not be interrupted by the sampling signal.
    drop(profiler);
    let counts = report.data.into_iter().map(|(frames, count)| (stack(&frames.into()), count.unsigned_abs() as u64));
    Ok(Stacks { counts: counts.collect(), duration: report.timing.duration, cpu_time })
}

/// The profiler needs a temporary file. If it fails to create one, it never tries again.
#[cfg(unix)]
fn find_temporary_directory() -> io::Result<()> {
    /// It is writable even in a container with a read-only root.
    const SHARED_MEMORY: &str = "/dev/shm";

    let Err(error) = tempfile::NamedTempFile::new() else { return Ok(()) };

    // The profiler takes no directory, so this changes the default of the crate `tempfile`.
    let has_moved = tempfile::NamedTempFile::new_in(SHARED_MEMORY).is_ok()
        && tempfile::env::override_temp_dir(SHARED_MEMORY.as_ref()).is_ok();
    if has_moved { Ok(()) } else { Err(error) }
}

/// The unwinder for musl allocates its tables in the first signal handler. That signal must not interrupt the allocator.
#[cfg(unix)]
fn load_unwind_tables() -> io::Result<()> {
    // The timer's own first signal comes only after a second of CPU time.
    let _profiler = pprof::ProfilerGuard::new(1).map_err(io::Error::other)?;
    Ok(nix::sys::signal::raise(nix::sys::signal::SIGPROF)?)
}

#[cfg(windows)]
pub fn sample_stacks(_: i32, _: impl FnOnce()) -> io::Result<Stacks> {
    Err(Feature::CpuProfiles.refusal())
}

/// The names come from the binary's symbol table.
#[cfg(unix)]
fn stack(frames: &pprof::Frames) -> Vec<String> {
    let functions = frames.frames.iter().flatten().map(pprof::Symbol::name);
    let is_profiler =
        |name: &String| ["backtrace::", "pprof::", "perf_signal_handler"].iter().any(|part| name.contains(part));
    functions.skip_while(is_profiler).chain([format!("[{}]", frames.thread_name_or_id())]).collect()
}

/// The memory mappings, in the format of `smaps` in proc(5).
pub fn mappings() -> io::Result<Vec<u8>> {
    Feature::KernelProfiles.require()?;
    fs::read("/proc/self/smaps")
}

/// One of the files that proc(5) has for a thread.
pub struct ThreadFile {
    pub id: String,
    pub name: String,
    /// Empty if this kernel does not have the file.
    pub content: String,
}

pub fn read_for_each_thread(file: &str) -> io::Result<Vec<ThreadFile>> {
    Feature::KernelProfiles.require()?;
    // A thread may end while the list is read.
    let threads = fs::read_dir("/proc/self/task")?.flatten().filter_map(|entry| {
        let read = |file| fs::read_to_string(entry.path().join(file)).ok().map(|text| text.trim().to_owned());
        let id = entry.file_name().into_string().ok()?;
        Some(ThreadFile { id, name: read("comm")?, content: read(file).unwrap_or_default() })
    });
    Ok(threads.collect())
}
