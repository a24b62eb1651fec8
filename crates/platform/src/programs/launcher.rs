//! The settings of an agent's process, and those of the programs that it starts.
//!
//! The agent raises its limit of open files and turns huge pages off. Programs would inherit both, and some cannot
//! cope: `select` supports only 1024 descriptors, others close every file up to the limit. So a program is started
//! through this binary again ([`run_as_launcher`]), which restores the original settings and then executes the program. Doing
//! that between `fork` and `exec` would need unsafe code, and a fork, which is slow for a server with a large state.
//!
//! Invariants: `NOTIFY_SOCKET` is removed from a program's environment, or it could send messages to systemd in the
//! agent's name; starting a program that does not exist fails with the system's own error.
//! Not here: programs started by the command line (`lock`, `watch`): that process does not change its own settings.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::{AccessFlags, access};
use tokio::process::Command;

use crate::service::NOTIFY_SOCKET;

/// The name (`argv[0]`) under which this binary is to call [`launch`].
const LAUNCHER: &str = "curule: starting a program";
/// macOS may refuse a higher limit of open files (`OPEN_MAX`).
const OPEN_FILES_MAX: Option<u64> = if cfg!(target_os = "macos") { Some(10240) } else { None };
/// The search path if `PATH` is not set.
const DEFAULT_PATH: &str = "/bin:/usr/bin";
/// The exit code that shells use for a file that cannot be executed.
const NOT_A_PROGRAM: u8 = 126;

/// The original settings of this process.
#[derive(Debug)]
struct Inherited {
    open_files: u64,
    are_huge_pages_off: bool,
}

static INHERITED: OnceLock<Inherited> = OnceLock::new();

/// How many files this process may have open.
#[must_use]
pub fn open_files_limit() -> Option<u64> {
    getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft)
}

/// Raises the soft limit of open files to the hard one, as every Go program does.
pub fn raise_open_files() {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        // The agent also works with the lower limit.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, OPEN_FILES_MAX.unwrap_or(hard).clamp(soft, hard), hard);
    }
}

/// Changes the settings of this process to what an agent needs. Programs are started with the original ones.
pub fn prepare_process() {
    // Huge pages would make each of the allocator's arenas fully resident: 40 MiB for an idle agent that uses 5.
    let are_huge_pages_off = turn_huge_pages_off(true);
    let _ = INHERITED.set(Inherited { open_files: open_files_limit().unwrap_or(0), are_huge_pages_off });
    raise_open_files();
}

/// A command that runs a program with the settings that this process was started with.
#[must_use]
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let program = program.as_ref();
    let Some(inherited) = INHERITED.get() else { return Command::new(program) };
    let mut command = if let Some(own) = own_binary().filter(|own| is_startable(program) && own.exists()) {
        let mut launcher = Command::new(own);
        launcher.arg0(LAUNCHER).arg(inherited.open_files.to_string());
        launcher.arg(inherited.are_huge_pages_off.to_string()).arg(program);
        launcher
    } else {
        Command::new(program)
    };
    command.env_remove(NOTIFY_SOCKET);
    command
}

/// On Linux, it is this binary also after an upgrade has replaced its file.
fn own_binary() -> Option<PathBuf> {
    if cfg!(target_os = "linux") { Some("/proc/self/exe".into()) } else { std::env::current_exe().ok() }
}

/// Returns the former setting. If the kernel does not support this, the only cost is memory.
#[cfg(target_os = "linux")]
fn turn_huge_pages_off(off: bool) -> bool {
    let before = nix::sys::prctl::get_thp_disable().unwrap_or(false);
    let _ = nix::sys::prctl::set_thp_disable(off);
    before
}

#[cfg(target_os = "macos")]
fn turn_huge_pages_off(_: bool) -> bool {
    false
}

/// Whether this is an executable file, or the name of one in `PATH`.
#[must_use]
pub fn is_startable(program: &OsStr) -> bool {
    let is_executable = |path: &Path| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
    if program.as_bytes().contains(&b'/') {
        return is_executable(Path::new(program));
    }
    let path = std::env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
    std::env::split_paths(&path).any(|directory| is_executable(&directory.join(program)))
}

/// If [`command`] has started this process, replaces it with the program. Returns an exit code if that fails, and `None`
/// in any other process.
#[must_use]
pub fn run_as_launcher() -> Option<u8> {
    let mut arguments = std::env::args_os();
    (arguments.next()? == LAUNCHER).then(|| launch(arguments))
}

fn launch(mut arguments: impl Iterator<Item = OsString>) -> u8 {
    let mut setting = || arguments.next()?.into_string().ok();
    let (open_files, are_huge_pages_off) = (setting(), setting());
    if let (Some(Ok(soft)), Ok((_, hard))) =
        (open_files.map(|files| files.parse::<u64>()), getrlimit(Resource::RLIMIT_NOFILE))
    {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, soft.min(hard), hard);
    }
    turn_huge_pages_off(are_huge_pages_off.as_deref() == Some("true"));
    let program = arguments.next().unwrap_or_default();
    let error = std::process::Command::new(&program).args(arguments).exec();
    eprint!("fork/exec {}: {}", program.display(), go::reason(&error));
    NOT_A_PROGRAM
}
