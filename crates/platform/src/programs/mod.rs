//! Starting and ending other programs, and the settings of this process.

#[cfg(unix)]
mod init;
#[cfg(unix)]
mod launcher;
mod supervised;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use std::process::ExitStatus;

#[cfg(unix)]
pub use self::init::supervise_as_init;
#[cfg(unix)]
pub use self::launcher::{command, is_startable, open_files_limit, prepare_process, raise_open_files, run_as_launcher};
pub use self::supervised::{Event, Supervised};
pub use self::system::{
    BINDING_BINARY, Child, Group, Output, SCRIPT_SUFFIX, become_bound, browser, exec_with_secret_file, exit_code,
    forward, pass_to_shell, run_main, shell, shell_quoted, spawn,
};
#[cfg(windows)]
pub use self::system::{
    command, is_startable, open_files_limit, prepare_process, raise_open_files, run_as_launcher, supervise_as_init,
};

/// The error text if a child has failed, as Go words it.
#[must_use]
pub fn ending(status: ExitStatus) -> Option<String> {
    match status.code() {
        Some(0) => None,
        Some(code) => Some(format!("exit status {code}")),
        None => Some(system::signal_that_ended(status).unwrap_or_else(|| "exit status unknown".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;
    use tokio::process::Command;

    use super::{Child, ending, is_startable, pass_to_shell, shell};

    fn line(text: &str) -> Command {
        let mut command = Command::new(shell(None));
        pass_to_shell(&mut command, text.as_ref());
        command
    }

    #[test]
    fn only_a_program_that_exists_is_startable() {
        let own = std::env::current_exe().unwrap();
        let missing = own.with_file_name("missing");
        let programs = [shell(None), own.as_os_str(), "no-such-program".as_ref(), missing.as_os_str()];

        assert_eq!(programs.map(is_startable), [true, true, false, false]);
    }

    #[tokio::test]
    async fn both_streams_and_the_exit_code_arrive() {
        let (mut child, mut output) = Child::with_output(line("echo one&& echo two>&2&& exit 3")).unwrap();
        let mut text = String::new();
        output.read_to_string(&mut text).await.unwrap();
        assert_eq!(text.split_whitespace().collect::<Vec<_>>(), ["one", "two"]);
        assert_eq!(ending(child.wait().await.unwrap()).unwrap(), "exit status 3");
    }
}
