//! Child processes of `lock`, `watch` and `services run`.
//!
//! Invariants: a child inherits our streams unless the caller changes them; errors are worded as in Go.
//! Not here: when to start or kill one.

use std::ffi::OsStr;
use std::path::is_separator;

use platform::programs;
use tokio::process::Command;

use crate::Environment;

/// The command to run. With `shell`, the words are joined and passed to a shell; otherwise they are a program and its
/// arguments.
pub fn command(words: &[String], shell: bool, environment: &Environment) -> Result<Command, String> {
    if shell {
        let mut command = programs::command(programs::shell(environment.get("SHELL").map(OsStr::new)));
        programs::pass_to_shell(&mut command, words.join(" ").as_ref());
        return Ok(command);
    }
    let (program, arguments) = words.split_first().ok_or("need an executable to run")?;
    let mut command = programs::command(program);
    command.args(arguments);
    Ok(command)
}

/// The arguments that make this binary execute another program: see [`become_bound`].
pub const BOUND: [&str; 2] = ["lock", "-bound-to"];

/// With these, systemd names the process for which its sockets and its watchdog are meant.
const PROCESS_ID_VARIABLES: [&str; 2] = ["LISTEN_PID", "WATCHDOG_PID"];

/// Wraps a command so that its process gets SIGTERM when this one ends, even by `kill -9` or for lack of memory. Only
/// the new process itself can ask the kernel for that signal. So it starts as this binary (`itself`) and then executes
/// the program. `None` if the program cannot be started: starting it directly gives the right error.
pub fn bound(command: &Command, itself: &str) -> Option<Command> {
    let command = command.as_std();
    let program = command.get_program();

    let mut bound = Command::new(itself);
    bound.args(BOUND).arg(std::process::id().to_string()).arg("--").arg(program).args(command.get_args());
    programs::is_startable(program).then_some(bound)
}

/// Replaces this process with another program, which gets SIGTERM when `parent` ends. What systemd has passed to
/// `parent` is passed on. Returns only if that fails, with the reason.
pub fn become_bound(parent: u64, words: &[String]) -> String {
    let Some((program, arguments)) = words.split_first() else { return "need an executable to run".to_owned() };
    let mut command = std::process::Command::new(program);
    command.args(arguments);

    for variable in PROCESS_ID_VARIABLES {
        if std::env::var(variable).is_ok_and(|id| id.parse() == Ok(parent)) {
            command.env(variable, std::process::id().to_string());
        }
    }
    // Newer versions of systemd also name the process by this. It is optional.
    command.env_remove("LISTEN_PIDFDID");

    match programs::become_bound(parent, command) {
        Some(error) => format!("Error starting handler: {}", start_refusal(words, &error)),
        None => "the process that started this one has ended".to_owned(),
    }
}

/// Why a program is not [startable](programs::is_startable).
pub fn lookup_refusal(program: &str) -> String {
    if program.contains(is_separator) {
        let reason = std::fs::metadata(program).map_or_else(|error| go::reason(&error), |_| "permission denied".into());
        format!("fork/exec {program}: {reason}")
    } else {
        start_refusal(&[program.to_owned()], &std::io::ErrorKind::NotFound.into())
    }
}

/// Why a program could not be started.
pub fn start_refusal(words: &[String], error: &std::io::Error) -> String {
    let program = words.first().map(String::as_str).unwrap_or_default();
    if program.contains(is_separator) {
        format!("fork/exec {program}: {}", go::reason(error))
    } else if error.kind() == std::io::ErrorKind::NotFound {
        format!("exec: {}: executable file not found in $PATH", go::quote(program))
    } else {
        format!("exec: {}: {}", go::quote(program), go::reason(error))
    }
}
