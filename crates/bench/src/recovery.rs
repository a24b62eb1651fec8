//! Failures in a cluster of three: the leader's disk freezes; a server is lost, and its replacement has a gigabyte to
//! catch up on.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use crate::cluster::{Row, VALUE, WAIT_TIMEOUT, ask, leader, measure, ours, ours_at, put, start};
use crate::load::{Connection, request};

/// The data that a new server has to catch up on: this many values, of `LARGE` bytes each.
const VALUES: usize = 2048;
const LARGE: usize = 500 << 10;
/// Size of each server's own disk, in MiB.
const DISK_MIB: u64 = 256;

pub(crate) async fn run() -> Result<Vec<Row>> {
    let mut rows = vec![catch_up().await?];
    match frozen_disk().await {
        Ok(row) => rows.push(row),
        Err(error) => {
            rows.push(("the leader's disk freezes".to_owned(), format!("not measured: {error}"), String::new()))
        }
    }
    Ok(rows)
}

async fn catch_up() -> Result<Row> {
    let mut servers = ours()?;
    let leads = leader(&servers).await?;
    let (address, new) = (servers.addresses[leads], (leads + 1) % 3);
    let rested = measure(address, 16, put).await?;
    servers.children[new].end()?;
    std::fs::remove_dir_all(servers.data_dir(new))?;
    let mut connection = Connection::open(address).await?;
    for at in 0..VALUES {
        let (status, ..) = connection.ask(&request("PUT", &format!("/v1/kv/large/{at}"), &vec![b'x'; LARGE])).await?;
        ensure!(status == 200, "answered with {status}");
    }
    let last = applied_index(address).await.context("the leader reports no index")?;
    servers.children[new] = start(servers.dir(), new, &[])?;
    let begin = Instant::now();
    let meanwhile = tokio::spawn(async move { measure(address, 16, put).await });
    // A stale read would prove nothing: a server without data passes it on.
    while applied_index(servers.addresses[new]).await.is_none_or(|applied| applied < last) {
        ensure!(begin.elapsed() < 4 * WAIT_TIMEOUT, "the server did not catch up");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let took = begin.elapsed().as_secs_f64();
    Ok((
        "a server comes back with nothing and catches up on 1 GB".to_owned(),
        format!("after {took:.1} s; PUTs meanwhile {}", meanwhile.await??),
        format!("at rest {rested}"),
    ))
}

async fn applied_index(server: SocketAddr) -> Option<u64> {
    let (_, body) = ask(server, "GET", "/v1/agent/self", b"").await.ok()?;
    let about: serde_json::Value = serde_json::from_str(&body).ok()?;

    about["Stats"]["raft"]["applied_index"].as_str()?.parse().ok()
}

/// A file system in a file, so that it can be frozen alone.
struct Disk(std::path::PathBuf);

impl Disk {
    fn make(at: &Path) -> Result<Self> {
        let image = std::path::PathBuf::from(format!("{}.img", at.display()));
        std::fs::create_dir_all(at)?;
        std::fs::File::create(&image)?.set_len(DISK_MIB << 20)?;
        command("mkfs.ext4", &["-q", "-F", &image.display().to_string()])?;
        command("mount", &["-o", "loop", &image.display().to_string(), &at.display().to_string()])?;
        Ok(Disk(at.to_owned()))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let at = self.0.display().to_string();
        let _ = command("fsfreeze", &["-u", &at]);
        let _ = command("umount", &["-l", &at]);
    }
}

fn command(name: &str, arguments: &[&str]) -> Result<()> {
    let done = Command::new(name).args(arguments).output()?;
    if !done.status.success() {
        bail!("{name}: {}", String::from_utf8_lossy(&done.stderr).trim());
    }
    Ok(())
}

async fn frozen_disk() -> Result<Row> {
    let dir = crate::cluster::here()?;
    let disks: Vec<Disk> =
        (0..3).map(|at| Disk::make(&dir.path().join(crate::cluster::host(at)))).collect::<Result<_>>()?;
    let mut servers = ours_at(dir)?;
    let leads = leader(&servers).await?;
    let another = servers.addresses[(leads + 1) % 3];
    let (status, _) = ask(another, "PUT", "/v1/kv/before", &[b'x'; VALUE]).await?;
    ensure!(status == 200, "answered with {status}");
    command("fsfreeze", &["-f", &disks[leads].0.display().to_string()])?;
    let begin = Instant::now();
    loop {
        let asked = tokio::time::timeout(Duration::from_millis(300), ask(another, "PUT", "/v1/kv/after", b"x"));
        if matches!(asked.await, Ok(Ok((200, _)))) {
            break;
        }
        ensure!(begin.elapsed() < WAIT_TIMEOUT, "no new leader was elected");
    }
    let took = begin.elapsed().as_millis();

    // A server that loses its disk may end by itself.
    for child in &mut servers.children {
        child.kill()?;
    }
    // Thawed first: a process that waits for its disk cannot end.
    drop(disks);
    drop(servers);
    Ok(("a write is stored after the leader's disk froze".to_owned(), format!("{took} ms"), "2000 ms".to_owned()))
}
