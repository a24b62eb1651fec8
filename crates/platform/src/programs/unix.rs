//! Programs on Linux and macOS.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::sys::signal::{Signal as Raw, kill, killpg};
use nix::unistd::{Pid, getppid};
use tokio::process::Command;

use crate::signals::Signal;

/// What the name of a script must end with.
pub const SCRIPT_SUFFIX: &str = "";
/// This binary, if [`become_bound`] has an effect on this system.
pub const BINDING_BINARY: Option<&str> = if cfg!(target_os = "linux") { Some("/proc/self/exe") } else { None };

/// What a program writes to stdout and stderr.
pub type Output = tokio::net::unix::pipe::Receiver;

/// Runs `main` with a stack of the size that is usual on Linux.
pub fn run_main(main: fn() -> u8) -> u8 {
    main()
}

/// The shell for command lines. `chosen` is the value of `SHELL`.
#[must_use]
pub fn shell(chosen: Option<&OsStr>) -> &OsStr {
    chosen.filter(|shell| !shell.is_empty()).unwrap_or("/bin/sh".as_ref())
}

/// Makes a [`shell`] run a command line.
pub fn pass_to_shell(shell: &mut Command, line: &OsStr) {
    shell.arg("-c").arg(line);
}

/// The command line that runs this file.
#[must_use]
pub fn shell_quoted(path: &Path) -> OsString {
    format!("'{}'", path.to_string_lossy().replace('\'', r"'\''")).into()
}

/// The program that opens the web address in its next argument.
#[must_use]
pub fn browser() -> std::process::Command {
    std::process::Command::new(if cfg!(target_os = "macos") { "open" } else { "xdg-open" })
}

/// Starts a program. On macOS, no other program is started meanwhile.
pub fn spawn(command: &mut Command) -> io::Result<tokio::process::Child> {
    let _turn = take_turn();
    command.spawn()
}

/// macOS sets close-on-exec on a new pipe in a second call. A program that started in between would keep the pipe open.
fn take_turn() -> Option<MutexGuard<'static, ()>> {
    static STARTING: Mutex<()> = Mutex::new(());
    cfg!(target_os = "macos").then(|| STARTING.lock().unwrap_or_else(PoisonError::into_inner))
}

/// A running program.
#[derive(Debug)]
pub struct Child(tokio::process::Child);

impl Child {
    /// Starts a program without input, in a [`Group`] of its own.
    ///
    /// The command is consumed because it holds the write ends of the pipe: until it is dropped, the output never ends.
    pub fn with_output(mut command: Command) -> io::Result<(Child, Output)> {
        let _turn = take_turn();
        let (reader, writer) = io::pipe()?;
        let output = Output::from_owned_fd(reader.into())?;
        let child = command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).process_group(0).spawn()?;
        Ok((Child(child), output))
    }

    /// Starts a program that shares our terminal. On Windows, it ends with this process; on Linux, that takes
    /// [`become_bound`].
    pub fn dependent(mut command: Command) -> io::Result<Child> {
        spawn(&mut command).map(Child)
    }

    /// `None` once it was waited for.
    #[must_use]
    pub fn id(&self) -> Option<u32> {
        self.0.id()
    }

    /// Waits for the program itself, not for those that it has started.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.0.wait().await
    }

    /// Asks the program to end. Windows cannot ask, and kills it.
    pub fn terminate(&mut self) -> io::Result<()> {
        self.id().map_or(Ok(()), |id| forward(id, Signal::Terminate))
    }

    pub fn kill(&mut self) -> io::Result<()> {
        self.0.start_kill()
    }

    /// Call this before the program is waited for. Its ID may be reused afterwards.
    #[must_use]
    pub fn group(&self) -> Option<Group> {
        self.id().map(|id| Group(Pid::from_raw(id.cast_signed())))
    }
}

/// A program of [`Child::with_output`], and all that it has started.
#[derive(Debug)]
pub struct Group(Pid);

impl Group {
    /// Fails if the group has ended by itself.
    pub fn kill(&self) -> io::Result<()> {
        Ok(killpg(self.0, Raw::SIGKILL)?)
    }
}

/// Passes a signal on to a child that has not been waited for.
pub fn forward(id: u32, signal: Signal) -> io::Result<()> {
    Ok(kill(Pid::from_raw(i32::try_from(id).map_err(io::Error::other)?), signal.raw())?)
}

/// Replaces this process with a program, which gets SIGTERM when `parent` ends. Returns only if that fails: with the
/// error, or with `None` if the parent has ended already.
pub fn become_bound(parent: u64, mut program: std::process::Command) -> Option<io::Error> {
    // If the kernel does not support this, the program runs without it.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_pdeathsig(Raw::SIGTERM);
    (u64::try_from(getppid().as_raw()) == Ok(parent)).then(|| program.exec())
}

/// Replaces this process with the command that `with_path` returns. That path leads to `content`, and no other user can
/// open it. Returns only if that fails.
pub fn exec_with_secret_file(content: &[u8], with_path: impl FnOnce(&str) -> std::process::Command) -> io::Error {
    match inheritable_file().and_then(|mut file| file.write_all(content).and(file.rewind()).map(|()| file)) {
        Ok(file) => with_path(&format!("/dev/fd/{}", file.as_raw_fd())).exec(),
        Err(error) => error,
    }
}

/// A file without a name that stays open in the next program. On Linux, it is on no disk.
fn inheritable_file() -> io::Result<File> {
    let descriptor = cfg_select! {
        target_os = "linux" => nix::sys::memfd::memfd_create(c"bootstrap.json", nix::sys::memfd::MFdFlags::empty()),
        _ => nix::unistd::dup(tempfile::tempfile()?),
    };
    Ok(descriptor?.into())
}

/// The exit code as a shell reports it.
#[must_use]
pub fn exit_code(status: ExitStatus) -> i32 {
    status.code().or_else(|| Some(super::init::SIGNALED + status.signal()?)).unwrap_or(1)
}

pub(super) fn signal_that_ended(status: ExitStatus) -> Option<String> {
    let core = if status.core_dumped() { " (core dumped)" } else { "" };
    Some(format!("signal: {}{core}", signal_name(status.signal()?)))
}

fn signal_name(number: i32) -> String {
    let name = match Raw::try_from(number) {
        Ok(Raw::SIGHUP) => "hangup",
        Ok(Raw::SIGINT) => "interrupt",
        Ok(Raw::SIGQUIT) => "quit",
        Ok(Raw::SIGILL) => "illegal instruction",
        Ok(Raw::SIGTRAP) => "trace/breakpoint trap",
        Ok(Raw::SIGABRT) => "aborted",
        Ok(Raw::SIGBUS) => "bus error",
        Ok(Raw::SIGFPE) => "floating point exception",
        Ok(Raw::SIGKILL) => "killed",
        Ok(Raw::SIGUSR1) => "user defined signal 1",
        Ok(Raw::SIGSEGV) => "segmentation fault",
        Ok(Raw::SIGUSR2) => "user defined signal 2",
        Ok(Raw::SIGPIPE) => "broken pipe",
        Ok(Raw::SIGALRM) => "alarm clock",
        Ok(Raw::SIGTERM) => "terminated",
        _ => return format!("signal {number}"),
    };
    name.to_owned()
}
