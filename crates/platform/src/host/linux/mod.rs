//! Facts about a Linux machine, from its files.

mod cpu;
mod disk;
mod memory;
mod platform;
mod process;

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use super::{Cpu, Memory, Platform};

/// The directory above `/proc`, `/etc` and `/sys`. Tests use their own.
#[derive(Debug)]
pub struct Machine(PathBuf);

impl Machine {
    #[must_use]
    pub fn this() -> Machine {
        Machine::new(Path::new("/"))
    }

    pub(super) fn platform(&self, now: SystemTime) -> io::Result<Platform> {
        Platform::read(self, now)
    }

    pub fn memory(&self) -> io::Result<Memory> {
        Memory::read(self)
    }

    pub(super) fn cpus(&self) -> io::Result<Option<Vec<Cpu>>> {
        cpu::read(self)
    }

    /// In seconds.
    #[must_use]
    pub fn uptime(&self) -> f64 {
        platform::uptime(self)
    }

    /// How each CPU has spent its time, in the format of `stat` in proc(5). Only Linux tells that.
    #[must_use]
    pub fn cpu_times(&self) -> String {
        self.text("proc/stat")
    }

    fn new(path: &Path) -> Machine {
        Machine(path.to_owned())
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.join(path)
    }

    fn exists(&self, path: &str) -> bool {
        self.path(path).exists()
    }

    fn read(&self, path: &str) -> io::Result<String> {
        fs::read(self.path(path)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The text of a file; empty if it cannot be read.
    fn text(&self, path: &str) -> String {
        self.read(path).unwrap_or_default()
    }

    /// The first line, when it is not empty.
    fn first_line(&self, path: &str) -> Option<String> {
        self.text(path).lines().next().map(str::to_owned).filter(|line| !line.is_empty())
    }
}

#[cfg(test)]
mod tests;
