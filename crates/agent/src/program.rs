//! Programs that the agent starts: script checks, watch handlers, remote execution jobs, `systemctl`.
//!
//! The agent raises its limit of open files and turns huge pages off. Programs would inherit both, and some cannot
//! cope: `select` supports only 1024 descriptors, others close every file up to the limit. So a program is started
//! through this binary again ([`launch`]), which restores the original settings and then executes the program. Doing
//! that between `fork` and `exec` would need unsafe code, and a fork, which is slow for a server with a large state.
//!
//! Invariants: `NOTIFY_SOCKET` is removed from a program's environment, or it could send messages to systemd in the
//! agent's name; starting a program that does not exist fails with the system's own error.
//! Finding and starting a program reads its file, so call these functions in the lane `net::blocking::PROGRAMS`.
//! Not here: programs started by the command line (`lock`, `watch`): that process does not change its own settings.

#![expect(clippy::disallowed_methods, reason = "its callers use a lane")]

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::OnceLock;

use nix::sys::prctl::{get_thp_disable, set_thp_disable};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::{AccessFlags, access};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};

/// Where systemd listens for the agent's messages.
pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";
/// The name (`argv[0]`) under which this binary is to call [`launch`].
pub const LAUNCHER: &str = "curule: starting a program";
/// The binary of this process, also after an upgrade has replaced its file.
const OWN_BINARY: &str = "/proc/self/exe";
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

/// Raises the soft limit of open files to the hard one, as every Go program does. Returns the former one.
pub fn raise_open_files() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return 0 };
    if soft < hard {
        // The agent also works with the lower limit.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
    soft
}

/// Changes the settings of this process to what an agent needs. Programs are started with the original ones.
pub fn prepare_process() {
    let are_huge_pages_off = get_thp_disable().unwrap_or(false);
    // Huge pages would make each of the allocator's arenas fully resident: 40 MiB for an idle agent that uses 5. If the
    // kernel does not support this, the only cost is memory.
    let _ = set_thp_disable(true);
    let _ = INHERITED.set(Inherited { open_files: raise_open_files(), are_huge_pages_off });
}

/// A command that runs a program with the settings that this process was started with.
#[must_use]
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let program = program.as_ref();
    let Some(inherited) = INHERITED.get() else { return Command::new(program) };
    let mut command = if is_startable(program) && Path::new(OWN_BINARY).exists() {
        let mut launcher = Command::new(OWN_BINARY);
        launcher.arg0(LAUNCHER).arg(inherited.open_files.to_string());
        launcher.arg(inherited.are_huge_pages_off.to_string()).arg(program);
        launcher
    } else {
        Command::new(program)
    };
    command.env_remove(NOTIFY_SOCKET);
    command
}

/// Starts a program without input, in a process group of its own. Its stdout and stderr go to the returned pipe.
///
/// The command is consumed because it holds the write ends of the pipe: until it is dropped, the output never ends.
pub(crate) fn spawn_with_output(mut command: Command) -> std::io::Result<(Child, pipe::Receiver)> {
    let (reader, writer) = std::io::pipe()?;
    let output = pipe::Receiver::from_owned_fd(reader.into())?;
    let child = command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).process_group(0).spawn()?;
    Ok((child, output))
}

fn is_startable(program: &OsStr) -> bool {
    let is_executable = |path: &Path| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
    if program.as_bytes().contains(&b'/') {
        return is_executable(Path::new(program));
    }
    let path = std::env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
    std::env::split_paths(&path).any(|directory| is_executable(&directory.join(program)))
}

/// Replaces this process with the program that [`command`] was given. `arguments` are those of this process. Returns an
/// exit code if the program cannot be started.
#[expect(clippy::disallowed_macros, reason = "runs in another process")]
pub fn launch(mut arguments: impl Iterator<Item = OsString>) -> u8 {
    let mut setting = || arguments.next()?.into_string().ok();
    let (open_files, are_huge_pages_off) = (setting(), setting());
    if let (Some(Ok(soft)), Ok((_, hard))) =
        (open_files.map(|files| files.parse::<u64>()), getrlimit(Resource::RLIMIT_NOFILE))
    {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, soft.min(hard), hard);
    }
    let _ = set_thp_disable(are_huge_pages_off.as_deref() == Some("true"));
    let program = arguments.next().unwrap_or_default();
    let error = std::process::Command::new(&program).args(arguments).exec();
    eprint!("fork/exec {}: {}", program.display(), go::reason(&error));
    NOT_A_PROGRAM
}
