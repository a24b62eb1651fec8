//! Programs on Windows. The other files here describe the functions.
//!
//! A program runs in a job object, which also holds all that it starts. It is suspended until it is in the job.

use std::any::Any;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::windows::io::OwnedHandle;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use process_wrap::tokio::{ChildWrapper, CommandWrap, JobObject, JobObjectChild, JobObjectHandle, KillOnDrop};
use tokio::process::Command;

use crate::Feature;
use crate::signals::Signal;

pub const SCRIPT_SUFFIX: &str = ".cmd";
pub const BINDING_BINARY: Option<&str> = None;
const DEFAULT_EXTENSIONS: &str = ".COM;.EXE;.BAT;.CMD";
/// Windows has no such limit. The shares of listeners and checks are taken from this number instead.
const OPEN_FILES: u64 = 65536;
/// The main thread has only 1 MiB.
const MAIN_STACK_BYTES: usize = 8 << 20;
/// The exit code of a Rust program that has panicked.
const PANICKED: u8 = 101;

/// An anonymous pipe cannot be polled, so each read takes a blocking thread.
pub type Output = tokio::fs::File;

pub fn run_main(main: fn() -> u8) -> u8 {
    let thread = std::thread::Builder::new().name("main".to_owned()).stack_size(MAIN_STACK_BYTES).spawn(main);
    thread.map_or_else(|_| main(), |thread| thread.join().unwrap_or(PANICKED))
}

#[must_use]
pub fn open_files_limit() -> Option<u64> {
    Some(OPEN_FILES)
}

pub fn raise_open_files() {}

pub fn prepare_process() {}

#[must_use]
pub fn run_as_launcher() -> Option<u8> {
    None
}

#[must_use]
pub fn supervise_as_init() -> Option<io::Result<u8>> {
    None
}

#[must_use]
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let program = program.as_ref();
    find_in_path(program).map_or_else(|| Command::new(program), Command::new)
}

/// Whether [`command`] finds this program. After `PATH`, it looks next to this binary and in the folders of Windows.
#[must_use]
pub fn is_startable(program: &OsStr) -> bool {
    let own = std::env::current_exe().ok().and_then(|own| own.parent().map(Path::to_owned));
    let system = std::env::var_os("SystemRoot").map(PathBuf::from).map(|root| [root.join("System32"), root]);
    let mut others = own.into_iter().chain(system.into_iter().flatten());

    find_in_path(program).is_some() || others.any(|folder| find(program, folder.as_os_str(), ".exe").is_some())
}

fn find_in_path(program: &OsStr) -> Option<PathBuf> {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let extensions = std::env::var("PATHEXT").unwrap_or_else(|_| DEFAULT_EXTENSIONS.to_owned());

    find(program, &directories, &extensions)
}

/// Compat: Go tries each extension in each directory. Rust would try only `.exe`, and miss `npm.cmd`.
fn find(program: &OsStr, directories: &OsStr, extensions: &str) -> Option<PathBuf> {
    let program = Path::new(program);
    let places: Vec<PathBuf> = if program.file_name() == Some(program.as_os_str()) {
        std::env::split_paths(directories).filter(|dir| dir.is_absolute()).map(|dir| dir.join(program)).collect()
    } else {
        vec![program.to_owned()]
    };

    let own = program.extension().map(|_| "");
    let suffixes: Vec<&str> = own.into_iter().chain(extensions.split(';').filter(|it| it.starts_with('.'))).collect();
    let with = |place: &Path, suffix: &str| PathBuf::from(OsString::from_iter([place.as_os_str(), suffix.as_ref()]));

    places.iter().flat_map(|place| suffixes.iter().map(move |suffix| with(place, suffix))).find(|path| path.is_file())
}

pub fn spawn(command: &mut Command) -> io::Result<tokio::process::Child> {
    command.spawn()
}

#[must_use]
pub fn shell(chosen: Option<&OsStr>) -> &OsStr {
    // Some ports of Unix shells set a path that only they can resolve.
    chosen.filter(|shell| !shell.is_empty() && !shell.as_encoded_bytes().starts_with(b"/")).unwrap_or("cmd".as_ref())
}

pub fn pass_to_shell(shell: &mut Command, line: &OsStr) {
    if Path::new(shell.as_std().get_program()).file_stem().is_some_and(|name| name.eq_ignore_ascii_case("cmd")) {
        // With `/S`, it removes the outer quotes and takes the rest as it is.
        shell.args(["/S", "/C"]).raw_arg(["\"".as_ref(), line, "\"".as_ref()].into_iter().collect::<OsString>());
    } else {
        // PowerShell understands this too.
        shell.arg("-c").arg(line);
    }
}

#[must_use]
pub fn shell_quoted(path: &Path) -> OsString {
    format!("\"{}\"", path.display()).into()
}

#[must_use]
pub fn browser() -> std::process::Command {
    let mut command = std::process::Command::new("rundll32");
    command.arg("url.dll,FileProtocolHandler");
    command
}

#[derive(Debug)]
pub struct Child(Box<dyn ChildWrapper>);

impl Child {
    pub fn with_output(mut command: Command) -> io::Result<(Child, Output)> {
        let (reader, writer) = io::pipe()?;
        command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
        let child = CommandWrap::from(command).wrap(JobObject).spawn()?;
        Ok((Child(child), File::from(OwnedHandle::from(reader)).into()))
    }

    pub fn dependent(command: Command) -> io::Result<Child> {
        CommandWrap::from(command).wrap(KillOnDrop).wrap(JobObject).spawn().map(Child)
    }

    #[must_use]
    pub fn id(&self) -> Option<u32> {
        self.0.id()
    }

    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.0.inner_mut().wait().await
    }

    pub fn terminate(&mut self) -> io::Result<()> {
        self.kill()
    }

    pub fn kill(&mut self) -> io::Result<()> {
        self.0.start_kill()
    }

    #[must_use]
    pub fn group(&self) -> Option<Group> {
        (&*self.0 as &dyn Any).downcast_ref::<JobObjectChild>().map(|child| Group(child.job_handle().clone()))
    }
}

#[derive(Debug)]
pub struct Group(JobObjectHandle);

impl Group {
    pub fn kill(&self) -> io::Result<()> {
        self.0.terminate(1)
    }
}

#[must_use]
pub fn exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or(1)
}

/// The console has sent its event to the child already.
pub fn forward(_: u32, _: Signal) -> io::Result<()> {
    Ok(())
}

pub fn become_bound(_: u64, _: std::process::Command) -> Option<io::Error> {
    Some(io::ErrorKind::Unsupported.into())
}

pub fn exec_with_secret_file(_: &[u8], _: impl FnOnce(&str) -> std::process::Command) -> io::Error {
    Feature::StartingEnvoy.refusal()
}

pub(super) fn signal_that_ended(_: ExitStatus) -> Option<String> {
    None
}

#[cfg(test)]
mod tests {
    use super::{DEFAULT_EXTENSIONS, command, find};

    #[tokio::test]
    async fn a_program_is_found_without_its_extension() {
        let dir = tempfile::tempdir().unwrap();
        // npm also installs a script for Unix shells under the bare name.
        for name in ["npm", "npm.cmd"] {
            std::fs::write(dir.path().join(name), "@exit 3").unwrap();
        }

        let found = |name: &str| find(name.as_ref(), dir.path().as_os_str(), DEFAULT_EXTENSIONS);
        assert_eq!(found("npm"), Some(dir.path().join("npm.CMD")));
        assert_eq!(found("npm.cmd"), Some(dir.path().join("npm.cmd")));
        assert_eq!(found("yarn"), None);
        assert_eq!(command(dir.path().join("npm")).status().await.unwrap().code(), Some(3));
    }
}
