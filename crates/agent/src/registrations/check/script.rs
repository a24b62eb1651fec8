//! Script checks: a program's exit code is the status, what it prints is the output.
//!
//! Invariants: a program runs in its own process group, and the whole group is killed on timeout or when the check is
//! stopped; standard input is empty; the environment and directory are the agent's.
//! Not here: shells (users name one in `Args` if they want it).

use std::time::Duration;

use futures_util::future::BoxFuture;
use local::check::Obstacle;
use net::blocking::PROGRAMS;
use platform::programs::{self, Child, Group, Output};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout_at};
use wire::duration::GoDuration;

use super::output::Tail;
use super::{Status, Verdict};

pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const READ_BYTES: usize = 2048;

#[derive(Clone, Debug)]
pub struct Script {
    pub args: Vec<String>,
    pub timeout: Duration,
    pub output_bytes_max: usize,
}

/// A program that has timed out, and still hangs in its start or has not ended yet. The next run waits for it.
pub struct Lingering(BoxFuture<'static, ()>);

impl Lingering {
    pub async fn end(self) {
        self.0.await;
    }
}

impl Script {
    pub async fn run(&self) -> (Verdict, Option<Lingering>) {
        let (deadline, script) = (Instant::now() + self.timeout, self.clone());
        let mut starting = Box::pin(PROGRAMS.run_at_once(move || script.start()));
        let (group, mut child, mut output) = match timeout_at(deadline, &mut starting).await {
            Ok(Ok(Ok(started))) => started,
            Ok(Ok(Err(failure))) => return (failure, None),
            Ok(Err(error)) => return (self.not_started(&error), None),
            Err(_) => return (at_once(self.timed_out()), Some(Lingering(Box::pin(async { drop(starting.await) })))),
        };
        let mut tail = Tail::new(self.output_bytes_max);
        let finished = timeout_at(deadline, async {
            drain(&mut output, &mut tail).await;
            // Compat: the run lasts until every holder of the output has closed it, background children included.
            // Waiting for the process last keeps its id, and with it the group's id, from being reused.
            child.wait().await
        })
        .await;
        let Ok(exit) = finished else {
            drop(group);
            let mut text = self.timed_out();
            if tail.written() > 0 {
                text.push_str("\n\n");
                text.push_str(&tail.report());
            }
            return (at_once(text), Some(Lingering(Box::pin(async move { drop(child.wait().await) }))));
        };
        group.ended();
        let status = match exit {
            Ok(exit) if exit.success() => Status::Passing,
            Ok(exit) if exit.code() == Some(1) => Status::Warning,
            Ok(_) | Err(_) => Status::Critical,
        };
        (Verdict::new(status, tail.report()), None)
    }

    fn program(&self) -> &str {
        self.args.first().map(String::as_str).unwrap_or_default()
    }

    fn not_started(&self, error: &std::io::Error) -> Verdict {
        let obstacle = platform::files::is_out_of_descriptors(error).then_some(Obstacle::NoFiles);
        Verdict { obstacle, ..at_once(spawn_error(self.program(), error)) }
    }

    fn timed_out(&self) -> String {
        format!("Timed out ({}) running check", GoDuration::from(self.timeout))
    }

    /// The guard is made here, because the check may be stopped while its program starts.
    #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
    fn start(&self) -> Result<(GroupGuard, Child, Output), Verdict> {
        let program = self.program();
        if program.is_empty() {
            return Err(at_once("exec: no command".to_owned()));
        }
        let mut command = programs::command(program);
        command.args(&self.args[1..]).kill_on_drop(true);
        let (child, output) = Child::with_output(command).map_err(|error| self.not_started(&error))?;
        Ok((GroupGuard(child.group()), child, output))
    }
}

/// Compat: timeouts and failed starts are critical regardless of thresholds.
fn at_once(text: String) -> Verdict {
    Verdict { is_final: true, ..Verdict::critical(text) }
}

/// Formats a failure to start a program as Go does.
pub(super) fn spawn_error(program: &str, error: &std::io::Error) -> String {
    if !program.contains(std::path::is_separator) && error.kind() == std::io::ErrorKind::NotFound {
        let program = go::quote(program);
        return format!("exec: {program}: executable file not found in $PATH");
    }
    format!("fork/exec {program}: {}", go::reason(error))
}

async fn drain(output: &mut Output, tail: &mut Tail) {
    let mut buffer = vec![0; READ_BYTES];
    loop {
        match output.read(&mut buffer).await {
            Ok(0) | Err(_) => return,
            Ok(count) => tail.write(&buffer[..count]),
        }
    }
}

/// Kills a process group when dropped, unless told that it ended.
struct GroupGuard(Option<Group>);

impl GroupGuard {
    fn ended(mut self) {
        self.0 = None;
    }
}

impl Drop for GroupGuard {
    fn drop(&mut self) {
        // Fails if the group has just ended by itself.
        let _ = self.0.as_ref().map(Group::kill);
    }
}

#[cfg(test)]
mod tests {
    use super::Script;
    use std::time::{Duration, Instant};

    fn script(args: &[&str]) -> Script {
        Script {
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
            timeout: Duration::from_secs(10),
            output_bytes_max: 4096,
        }
    }

    async fn outcome(script: &Script) -> String {
        let (verdict, lingering) = script.run().await;
        if let Some(lingering) = lingering {
            lingering.end().await;
        }
        format!("{}|{}", verdict.status, verdict.output)
    }

    async fn check(line: &str, expect: &str) {
        assert_eq!(outcome(&script(&["/bin/sh", "-c", line])).await, expect, "running {line:?}");
    }

    /// The expected outputs were recorded from Consul running the same programs.
    #[tokio::test]
    async fn the_exit_code_decides() {
        check("echo hi; echo err >&2", "passing|hi\nerr\n").await;
        check("echo w; exit 1", "warning|w\n").await;
        check("exit 2", "critical|").await;
        check("kill -9 $$", "critical|").await;
        check("printf 'a\\377b'", "passing|a\u{fffd}b").await;
        check("cat; echo done", "passing|done\n").await;
        check(
            "seq 1 3000 | tail -c 5000",
            &format!("passing|Captured 4096 of 5000 bytes\n...\n{}", tail_of_sequence(4096)),
        )
        .await;
    }

    fn tail_of_sequence(bytes: usize) -> String {
        let all: String = (1..=3000).map(|number| format!("{number}\n")).collect();
        all[all.len() - bytes..].to_owned()
    }

    #[tokio::test]
    async fn spawn_errors_are_reported() {
        for (program, expect) in [
            ("/no/such", "critical|fork/exec /no/such: no such file or directory"),
            ("nosuchcmd", "critical|exec: \"nosuchcmd\": executable file not found in $PATH"),
            ("/tmp", "critical|fork/exec /tmp: permission denied"),
            ("", "critical|exec: no command"),
        ] {
            assert_eq!(outcome(&script(&[program])).await, expect);
        }
        let (verdict, _) = script(&["/no/such"]).run().await;
        assert!(verdict.is_final);
    }

    #[tokio::test]
    async fn the_whole_group_is_killed_at_the_timeout() {
        let started = Instant::now();
        let slow = Script {
            timeout: Duration::from_millis(250),
            output_bytes_max: 10,
            ..script(&["/bin/sh", "-c", "sleep 60 & echo $!; echo 1234567890; sleep 60"])
        };
        let (verdict, lingering) = slow.run().await;
        lingering.unwrap().end().await;
        assert!(verdict.is_final);
        assert!(started.elapsed() < Duration::from_secs(30));
        let report = verdict.output.strip_prefix("Timed out (250ms) running check\n\n").unwrap();
        assert!(report.ends_with("\n...\n234567890\n"), "{report}");
        let quiet = Script { timeout: Duration::from_millis(50), ..script(&["sleep", "60"]) };
        assert_eq!(outcome(&quiet).await, "critical|Timed out (50ms) running check");
    }

    #[tokio::test]
    async fn a_background_child_that_holds_the_output_prolongs_the_run() {
        let slow = Script { timeout: Duration::from_millis(250), ..script(&["/bin/sh", "-c", "sleep 60 & echo done"]) };
        assert_eq!(outcome(&slow).await, "critical|Timed out (250ms) running check\n\ndone\n");
    }

    #[tokio::test]
    async fn a_stopped_run_leaves_no_process() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pid");
        let line = format!("echo $$ > {}; sleep 60", file.display());
        let running = script(&["/bin/sh", "-c", &line]);
        let task = tokio::spawn(async move { running.run().await.0 });
        let pid = loop {
            match std::fs::read_to_string(&file).ok().and_then(|text| text.trim().parse::<i32>().ok()) {
                Some(pid) => break pid,
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        };
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
        // A killed process without a reaper stays a zombie; its command line is gone either way.
        let gone = || std::fs::read(format!("/proc/{pid}/cmdline")).map_or(true, |line| line.is_empty());
        for _ in 0..1000 {
            if gone() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("process {pid} still runs");
    }
}
