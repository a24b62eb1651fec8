//! OS service checks: whether the machine's service manager reports a unit as active.
//!
//! Invariants: systemd is queried with `systemctl is-active`, which needs no privilege. If the query fails, the
//! check is a warning with the error text, because the state of the service is unknown.
//!
//! Compat: Consul implements this kind on Windows only and refuses it elsewhere with `not implemented`; texts
//! and statuses are those of its Windows form.

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use net::blocking::PROGRAMS;
use wire::duration::GoDuration;

use super::output::{self, DEFAULT_BYTES_MAX};
use super::script::spawn_error;
use super::{Status, Verdict};

pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub struct OsService {
    pub unit: String,
    pub timeout: Duration,
    /// The program that queries the service manager, and its first arguments.
    pub manager: Vec<OsString>,
}

impl OsService {
    pub async fn run(&self) -> Verdict {
        match tokio::time::timeout(self.timeout, self.ask()).await {
            Ok(verdict) => verdict,
            Err(_) => Verdict::critical(format!("Timed out ({}) running check", GoDuration::from(self.timeout))),
        }
    }

    async fn ask(&self) -> Verdict {
        if let Some(query) = platform::service::QUERY {
            let unit = self.unit.clone();
            return match PROGRAMS.run(move || query(&unit)).await {
                Ok(state) => self.judge(state.as_bytes(), &[]),
                Err(error) => Verdict::new(Status::Warning, go::reason(&error)),
            };
        }
        let Some((program, first)) = self.manager.split_first() else {
            return Verdict::new(Status::Warning, "no service manager");
        };
        let (name, first, unit) = (program.clone(), first.to_vec(), self.unit.clone());
        #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
        let start = move || {
            let mut command = platform::programs::command(name);
            // After `--`, a unit's name cannot be read as an option.
            command.args(first).args(["is-active", "--", &unit]);
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()
        };
        match async { PROGRAMS.run_at_once(start).await??.wait_with_output().await }.await {
            Ok(answer) => self.judge(&answer.stdout, &answer.stderr),
            Err(error) => {
                let program = program.to_string_lossy();
                Verdict::new(Status::Warning, spawn_error(&program, &error))
            }
        }
    }

    fn judge(&self, stdout: &[u8], stderr: &[u8]) -> Verdict {
        let state = String::from_utf8_lossy(stdout);
        match state.trim() {
            "" => {
                let complaint = output::as_text(&stderr[..stderr.len().min(DEFAULT_BYTES_MAX)]);
                Verdict::new(Status::Warning, complaint.trim())
            }
            "active" | "reloading" | "refreshing" => Verdict::passing(format!("Service \"{}\" is healthy", self.unit)),
            state @ ("activating" | "maintenance") => Verdict::new(Status::Warning, format!("service status: {state}")),
            state => Verdict::critical(format!("service status: {state} - OS Service unhealthy")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::OsService;
    use std::time::Duration;

    /// Runs the check against a fake `systemctl` that executes `body`.
    async fn check(body: &str, expect: &str) {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("systemctl");
        std::fs::write(&program, body).unwrap();
        let service = OsService {
            unit: "a.service".to_owned(),
            timeout: Duration::from_millis(2500),
            manager: vec!["/bin/sh".into(), program.into_os_string()],
        };
        let verdict = service.run().await;
        assert_eq!(format!("{}|{}", verdict.status, verdict.output), expect);
    }

    #[tokio::test]
    async fn the_units_state_decides() {
        check(r#"[ "$*" = "is-active -- a.service" ] && echo active"#, "passing|Service \"a.service\" is healthy")
            .await;
        check("echo failed; exit 3", "critical|service status: failed - OS Service unhealthy").await;
        check("echo activating; exit 3", "warning|service status: activating").await;
        check(
            "echo 'Failed to connect to bus: Host is down' >&2; exit 1",
            "warning|Failed to connect to bus: Host is down",
        )
        .await;
    }

    #[tokio::test]
    async fn a_machine_without_systemd_says_so() {
        let service = OsService {
            unit: "a".to_owned(),
            timeout: Duration::from_millis(100),
            manager: vec!["no-such-systemctl".into()],
        };
        assert_eq!(service.run().await.output, "exec: \"no-such-systemctl\": executable file not found in $PATH");
        check("exec sleep 60", "critical|Timed out (2.5s) running check").await;
    }
}
