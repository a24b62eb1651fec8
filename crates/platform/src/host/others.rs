//! Facts about a machine with macOS or Windows. `linux/` describes the functions.

use std::io;
use std::time::SystemTime;

use sysinfo::{CpuRefreshKind, DiskRefreshKind, Disks, ProcessRefreshKind, ProcessesToUpdate, Product, System};

use super::facts::percent;
use super::{Cpu, Disk, Memory, Platform, Process};

#[derive(Debug)]
pub struct Machine;

fn system() -> io::Result<System> {
    System::new().map_err(io::Error::other)
}

impl Machine {
    #[must_use]
    pub fn this() -> Machine {
        Machine
    }

    pub(super) fn platform(&self, _: SystemTime) -> io::Result<Platform> {
        let procs = system()?.refresh_processes_specifics(ProcessesToUpdate::All, true, ProcessRefreshKind::nothing());
        // Compat: Go's name of macOS.
        let os = if cfg!(windows) { "windows" } else { "darwin" };
        Ok(Platform {
            hostname: super::network::host_name(),
            uptime: System::uptime().unwrap_or(0),
            boot_time: System::boot_time().unwrap_or(0),
            procs: procs as u64,
            os: os.to_owned(),
            platform: if cfg!(windows) { System::long_os_version().unwrap_or_default() } else { os.to_owned() },
            platform_version: System::os_version().unwrap_or_default(),
            kernel_version: System::kernel_version().unwrap_or_default(),
            kernel_arch: System::cpu_arch(),
            host_id: Product::uuid().unwrap_or_default().to_lowercase(),
            ..Platform::default()
        })
    }

    pub fn memory(&self) -> io::Result<Memory> {
        let mut system = system()?;
        system.refresh_memory();
        Ok(Memory {
            total: system.total_memory(),
            available: system.available_memory(),
            used: system.used_memory(),
            used_percent: percent(system.used_memory(), system.total_memory()),
            free: system.free_memory(),
            swap_total: system.total_swap(),
            swap_free: system.free_swap(),
            ..Memory::default()
        })
    }

    pub(super) fn cpus(&self) -> io::Result<Option<Vec<Cpu>>> {
        let mut system = system()?;
        system.refresh_cpu_list(CpuRefreshKind::nothing().with_frequency());
        let cpus = system.cpus().iter().zip(0..).map(|(found, cpu)| Cpu {
            cpu,
            cores: 1,
            vendor_id: found.vendor_id().to_owned(),
            model_name: found.brand().to_owned(),
            mhz: found.frequency() as f64,
            ..Cpu::default()
        });
        Ok(Some(cpus.collect::<Vec<_>>()).filter(|cpus| !cpus.is_empty()))
    }

    #[must_use]
    pub fn uptime(&self) -> f64 {
        System::uptime().unwrap_or(0) as f64
    }

    #[must_use]
    pub fn cpu_times(&self) -> String {
        String::new()
    }
}

impl Disk {
    pub fn of(path: &str) -> io::Result<Disk> {
        let (space, whole) = (crate::files::space(path.as_ref())?, std::path::absolute(path)?);
        let disks = Disks::new_with_refreshed_list_specifics(DiskRefreshKind::nothing()).ok();
        let holders = disks.iter().flat_map(|disks| disks.iter()).filter(|disk| whole.starts_with(disk.mount_point()));
        let holder = holders.max_by_key(|disk| disk.mount_point().as_os_str().len());
        let used = space.total.saturating_sub(space.free);
        Ok(Disk {
            path: path.to_owned(),
            fstype: holder.map(|disk| disk.file_system().to_string_lossy().into_owned()).unwrap_or_default(),
            total: space.total,
            free: space.free,
            used,
            used_percent: percent(used, space.total),
            ..Disk::default()
        })
    }
}

impl Process {
    #[must_use]
    pub fn read() -> Option<Process> {
        let (mut system, id) = (system().ok()?, sysinfo::get_current_pid().ok()?);
        let wanted = ProcessRefreshKind::nothing().with_memory().with_cpu();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[id]), false, wanted);
        let process = system.process(id)?;
        Some(Process {
            cpu_seconds: process.accumulated_cpu_time() as f64 / 1000.0,
            start_seconds: process.start_time() as f64,
            resident_bytes: process.memory() as f64,
            // These systems do not tell the two apart here.
            allocated_bytes: process.memory() as f64,
            virtual_bytes: process.virtual_memory() as f64,
            open_fds: process.open_files().unwrap_or(0) as f64,
            max_fds: crate::programs::open_files_limit().unwrap_or(0) as f64,
            threads: None,
        })
    }

    #[must_use]
    pub fn memory() -> Option<(f64, f64)> {
        Process::read().map(|process| (process.allocated_bytes, process.resident_bytes))
    }
}
