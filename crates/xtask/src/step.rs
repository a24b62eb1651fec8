//! Runs steps in sequence, printing each with the elapsed time.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

/// A run of steps.
pub(crate) struct Steps {
    started: Instant,
    count: usize,
    next: usize,
}

impl Steps {
    pub(crate) fn new(count: usize) -> Self {
        Self { started: Instant::now(), count, next: 1 }
    }

    /// Prints the name of the next step.
    pub(crate) fn announce(&mut self, what: &str) {
        eprintln!("\n==> [{}/{}, {}] {what}", self.next, self.count, clock(self.started.elapsed()));
        self.next += 1;
    }

    /// Announces a command and runs it.
    pub(crate) fn run(&mut self, command: &mut Command) -> Result<()> {
        self.announce(&line(command));
        run(command)
    }

    pub(crate) fn done(&self) {
        eprintln!("\n==> all is well after {}", clock(self.started.elapsed()));
    }
}

/// Runs a command to its end; anything but success is an error that names it.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let line = line(command);
    let status = command.status().with_context(|| format!("`{line}` could not be started"))?;
    if !status.success() {
        bail!("`{line}` failed: {status}");
    }
    Ok(())
}

/// Runs a command and returns its standard output, without the last line break. An error includes all its output.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let line = line(command);
    let output = command.output().with_context(|| format!("`{line}` could not be started"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        bail!("`{line}` failed: {}\n{text}{}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(text.trim_end().to_owned())
}

/// Whether a command can be started and succeeds; its output is not shown.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

/// The cargo that runs this program, with arguments separated by spaces.
pub(crate) fn cargo(arguments: &str) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments.split(' '));
    command
}

/// A line for `sh`.
pub(crate) fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    command
}

/// The debug build of Curule.
pub(crate) fn agent_binary() -> Result<PathBuf> {
    Ok(std::path::absolute("target/debug/curule")?)
}

/// The same program and arguments, with only the CPU time that others leave.
pub(crate) fn at_low_priority(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    nice
}

/// The command as one would type it.
pub(crate) fn line(command: &Command) -> String {
    let program = std::path::Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let words: Vec<_> = std::iter::once(program).chain(command.get_args()).map(OsStr::to_string_lossy).collect();
    words.join(" ")
}

pub(crate) fn clock(elapsed: Duration) -> String {
    let seconds = elapsed.as_secs();
    format!("{}:{:02}", seconds / 60, seconds % 60)
}
