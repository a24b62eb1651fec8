//! The clocks that the standard library lacks.

use std::time::Duration;

#[cfg(unix)]
use nix::time::ClockId;

/// Monotonic time that goes on while the machine sleeps. `None` if the clock cannot be read.
#[must_use]
pub fn including_sleep() -> Option<Duration> {
    cfg_select! {
        target_os = "linux" => read(ClockId::CLOCK_BOOTTIME),
        // This is `mach_continuous_time`. The clock of `Instant` stops during sleep.
        target_os = "macos" => read(ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW)),
        windows => Some(elapsed()),
    }
}

/// The CPU time of the calling thread. Windows gives the elapsed time instead, which is an upper bound.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    cfg_select! {
        unix => read(ClockId::CLOCK_THREAD_CPUTIME_ID).unwrap_or_default(),
        windows => elapsed(),
    }
}

/// The clock in which systemd expects times.
#[must_use]
pub fn monotonic() -> Duration {
    cfg_select! {
        unix => read(ClockId::CLOCK_MONOTONIC).unwrap_or_default(),
        windows => elapsed(),
    }
}

#[cfg(unix)]
fn read(clock: ClockId) -> Option<Duration> {
    clock.now().ok().map(Duration::from)
}

/// The time since the first call. On Windows, `Instant` counts sleep.
#[cfg(windows)]
fn elapsed() -> Duration {
    static START: std::sync::LazyLock<std::time::Instant> = std::sync::LazyLock::new(std::time::Instant::now);
    START.elapsed()
}
