//! Processes under measurement: the agent, and the baseline servers.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use conformance::free_port;

use crate::launcher::Process;
use crate::load::{Connection, request};
use crate::usage;

/// A running agent; killed when dropped.
pub(crate) struct Subject {
    child: Process,
    pub http: SocketAddr,
    pub dns: SocketAddr,
    /// From start to the first answer.
    pub ready_in: Duration,
}

/// A running bare server; killed when dropped.
pub(crate) struct Bare {
    child: Child,
    pub address: SocketAddr,
}

impl Drop for Bare {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("CURULE_BIN") {
        return Ok(path.into());
    }
    let own = std::env::current_exe()?;
    let path = own.parent().context("no directory")?.join("curule");
    if !path.exists() {
        bail!("{} is missing: run `cargo xtask package`, and name its binary in CURULE_BIN", path.display());
    }
    Ok(path)
}

impl Subject {
    /// Starts a persistent server, or a -dev agent without a directory.
    pub(crate) async fn start(data_dir: Option<&Path>) -> Result<Self> {
        Subject::start_with(data_dir, serde_json::json!({})).await
    }

    /// The same with more configuration.
    pub(crate) async fn start_with(data_dir: Option<&Path>, settings: serde_json::Value) -> Result<Self> {
        Subject::start_binary(&binary()?, data_dir, settings).await
    }

    /// The same with another binary, which may be Consul.
    pub(crate) async fn start_binary(
        binary: &Path,
        data_dir: Option<&Path>,
        mut settings: serde_json::Value,
    ) -> Result<Self> {
        let grpc = settings["ports"]["grpc"].as_i64().unwrap_or(-1);
        settings["limits"] = serde_json::json!({"http_max_conns_per_client": 8000});
        let (http, dns) = (free_port(), free_port());
        let mut command = Command::new(binary);
        command.arg("agent");
        match data_dir {
            None => command.arg("-dev"),
            Some(dir) => command
                .args(["-server", "-bootstrap-expect=1", "-bind=127.0.0.1"])
                .arg(format!("-data-dir={}", dir.display())),
        };
        let config = tempfile::Builder::new().suffix(".json").tempfile()?;
        std::fs::write(config.path(), settings.to_string())?;
        command
            .arg(format!("-config-file={}", config.path().display()))
            .args([format!("-http-port={http}"), format!("-dns-port={dns}")])
            .args([format!("-server-port={}", free_port()), format!("-serf-lan-port={}", free_port())])
            .args([format!("-serf-wan-port={}", free_port()), "-log-level=error".to_owned()])
            .args([&format!("-grpc-port={grpc}"), "-grpc-tls-port=-1"]);
        let started = Instant::now();
        let child = Process::launch(&mut command)?;
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let mut subject = Subject { child, http: address(http), dns: address(dns), ready_in: Duration::ZERO };
        while started.elapsed() < Duration::from_secs(30) {
            if let Ok(mut connection) = Connection::open(subject.http).await
                && let Ok((200, ..)) = connection.ask(&request("GET", "/v1/status/leader", b"")).await
            {
                subject.ready_in = started.elapsed();
                return Ok(subject);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        bail!("the agent did not become ready")
    }

    /// Resident memory in bytes.
    pub(crate) fn resident(&self) -> Result<u64> {
        usage::resident_bytes(self.pid())
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the agent and waits until it has exited.
    pub(crate) fn kill(mut self) -> Result<()> {
        self.child.end()
    }
}

impl Bare {
    pub(crate) fn http(body: &Path) -> Result<Self> {
        Bare::start(&["bare-http", body.to_str().context("path")?])
    }

    pub(crate) fn epoll(response: &Path) -> Result<Self> {
        Bare::start(&["bare-epoll", response.to_str().context("path")?])
    }

    pub(crate) fn udp() -> Result<Self> {
        Bare::start(&["bare-udp"])
    }

    pub(crate) fn forwarder() -> Result<Self> {
        Bare::start(&["bare-forwarder"])
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    fn start(arguments: &[&str]) -> Result<Self> {
        let mut child = Command::new(std::env::current_exe()?).args(arguments).stdout(Stdio::piped()).spawn()?;
        let mut line = String::new();
        BufReader::new(child.stdout.take().context("no output")?).read_line(&mut line)?;
        Ok(Bare { child, address: SocketAddr::from(([127, 0, 0, 1], line.trim().parse()?)) })
    }
}
