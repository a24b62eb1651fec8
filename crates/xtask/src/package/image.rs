//! The container image, as an OCI archive that `docker load` reads too.
//!
//! It needs no daemon, registry or root. Its few programs and their libraries come from this machine's Debian packages.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::VERSION;
use super::tree::{DIRECTORY, FILE, PROGRAM, Tree};
use crate::step::{output, run, succeeds};

/// A shell, an init process that reaps the children of script checks, a way to drop root, and the programs of Consul's
/// image that health checks and entry points use.
const PROGRAMS: [&str; 7] = [
    BUSYBOX,
    "/usr/bin/tini",
    "/usr/bin/setpriv",
    "/usr/bin/curl",
    "/usr/bin/jq",
    "/usr/bin/openssl",
    "/usr/bin/dumb-init",
];
const TIME_ZONES: &str = "/usr/share/zoneinfo";
const BUSYBOX: &str = "/bin/busybox";
const ENTRYPOINT: &str = "/usr/local/bin/docker-entrypoint.sh";
/// The user and group of Consul's image, so that its volumes stay readable.
const USER: u32 = 100;
const GROUP: u32 = 1000;
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

pub(super) fn build(binary: &Path, architecture: &str, archive: &Path) -> Result<()> {
    let layout = Tree::new()?;
    let layers = [add_layer(&layout, &programs(binary)?, 0, 0)?, add_layer(&layout, &volumes()?, USER, GROUP)?];
    let config = configuration(architecture, &layers).to_string();
    let config = add_blob(&layout, "application/vnd.oci.image.config.v1+json", config.as_bytes())?;
    let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers});
    let mut manifest = add_blob(&layout, MANIFEST, manifest.to_string().as_bytes())?;
    let tag = format!("curule:{VERSION}");
    manifest["annotations"] = json!({
        "org.opencontainers.image.ref.name": tag,
        "io.containerd.image.name": format!("docker.io/library/{tag}"),
    });
    layout.write("index.json", json!({"schemaVersion": 2, "manifests": [manifest]}).to_string(), FILE)?;
    layout.write("oci-layout", json!({"imageLayoutVersion": "1.0.0"}).to_string(), FILE)?;
    let docker = json!([{"Config": blob_path(&config), "RepoTags": [tag], "Layers": layers.each_ref().map(blob_path)}]);
    layout.write("manifest.json", docker.to_string(), FILE)?;
    run(layout.tar(archive).args(["oci-layout", "index.json", "manifest.json", "blobs"]))
}

fn configuration(architecture: &str, layers: &[Value]) -> Value {
    json!({
        "architecture": architecture,
        "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": layers.iter().map(|layer| &layer["digest"]).collect::<Vec<_>>()},
        "config": {
            "Entrypoint": ["/usr/bin/tini", "-s", "--", ENTRYPOINT],
            "Cmd": ["agent", "-dev", "-client", "0.0.0.0"],
            "Env": ["PATH=/usr/local/bin:/usr/bin:/bin"],
            "Volumes": {"/consul/data": {}},
            "ExposedPorts": {
                "8300/tcp": {}, "8301/tcp": {}, "8301/udp": {}, "8302/tcp": {}, "8302/udp": {},
                "8500/tcp": {}, "8600/tcp": {}, "8600/udp": {},
            },
            "Labels": {"org.opencontainers.image.title": "Curule", "org.opencontainers.image.version": VERSION},
        },
    })
}

/// The files that belong to root.
fn programs(binary: &Path) -> Result<Tree> {
    let root = Tree::new()?;
    root.copy(binary, "bin/curule", PROGRAM)?;
    root.link("bin/consul", "curule")?;
    root.copy("LICENSE", "usr/share/doc/curule/copyright", FILE)?;
    root.copy("packaging/image/docker-entrypoint.sh", ENTRYPOINT, PROGRAM)?;
    root.copy("packaging/image/su-exec", "usr/local/bin/su-exec", PROGRAM)?;
    // `ldd` fails for a static program, such as the BusyBox of Ubuntu Server.
    let all = PROGRAMS.map(Path::new).into_iter().chain([binary]);
    let dynamic = all.filter(|program| succeeds(Command::new("ldd").arg(program)));
    let linked = output(Command::new("ldd").env("LD_LIBRARY_PATH", super::debian::library_dir()).args(dynamic))?;
    let libraries = linked.split_whitespace().filter(|word| word.starts_with('/') && !word.ends_with(':'));
    let files: BTreeSet<&str> = libraries.chain(PROGRAMS).collect();
    for file in &files {
        root.copy(file, file, PROGRAM)?;
    }
    add_licenses(&root, &files)?;
    for applet in output(Command::new(BUSYBOX).arg("--list"))?.lines().filter(|applet| *applet != "busybox") {
        root.link(&format!("bin/{applet}"), "busybox")?;
    }
    root.link("usr/bin/env", BUSYBOX)?;
    root.write("etc/ssl/certs/ca-certificates.crt", public_authorities()?, FILE)?;
    root.link("usr/lib/ssl/cert.pem", "/etc/ssl/certs/ca-certificates.crt")?;
    root.write("usr/lib/ssl/openssl.cnf", "", FILE)?;
    run(Command::new("cp").arg("--archive").arg(TIME_ZONES).arg(root.path("usr/share")))?;
    // On some build machines, everyone may write to these files.
    run(Command::new("chmod").args(["--recursive", "go-w"]).arg(root.path(TIME_ZONES)))?;
    let users = format!("root:x:0:0::/root:/bin/sh\nconsul:x:{USER}:{GROUP}::/home/consul:/bin/false\n");
    root.write("etc/passwd", users, FILE)?;
    root.write("etc/group", format!("root:x:0:\nconsul:x:{GROUP}:\n"), FILE)?;
    root.write("etc/nsswitch.conf", "hosts: files dns\n", FILE)?;
    root.directory("root", 0o700)?;
    root.directory("tmp", 0o1777)?;
    Ok(root)
}

/// Copies the copyright notices of the Debian packages that hold these files.
fn add_licenses(root: &Tree, files: &BTreeSet<&str>) -> Result<()> {
    // The pattern also finds a file of /lib that its package lists under /usr/lib.
    let owners = output(Command::new("dpkg-query").arg("--search").args(files.iter().map(|file| format!("*{file}"))))?;
    let packages = owners.lines().filter_map(|line| line.split(':').next());
    for package in packages.chain(["ca-certificates", "tzdata"]) {
        let notice = format!("/usr/share/doc/{package}/copyright");
        if Path::new(&notice).exists() {
            root.copy(&notice, &notice, FILE)?;
        }
    }
    Ok(())
}

/// Mozilla's root certificates. This machine's own bundle may hold private authorities, which must not be shipped.
fn public_authorities() -> Result<String> {
    output(Command::new("sh").args(["-c", "awk 1 /usr/share/ca-certificates/mozilla/*.crt"]))
}

/// The directories that belong to the agent's user.
fn volumes() -> Result<Tree> {
    let root = Tree::new()?;
    root.directory("consul/data", DIRECTORY)?;
    root.directory("consul/config", DIRECTORY)?;
    root.directory("home/consul", DIRECTORY)?;
    Ok(root)
}

fn add_layer(layout: &Tree, files: &Tree, user: u32, group: u32) -> Result<Value> {
    let tar = tempfile::NamedTempFile::new().context("no temporary file")?;
    // The layer must not contain `.`, which would set the owner of the root directory.
    let names = fs::read_dir(files.path(""))?.map(|entry| Ok(entry?.file_name())).collect::<Result<BTreeSet<_>>>()?;
    run(files.tar(tar.path()).arg(format!("--owner={user}")).arg(format!("--group={group}")).args(names))?;
    add_blob(layout, "application/vnd.oci.image.layer.v1.tar", &fs::read(tar.path())?)
}

/// Stores `content` under its digest, and returns its descriptor.
fn add_blob(layout: &Tree, media_type: &str, content: &[u8]) -> Result<Value> {
    let digest = format!("sha256:{}", hex::encode(Sha256::digest(content)));
    let descriptor = json!({"mediaType": media_type, "digest": digest, "size": content.len()});
    layout.write(&blob_path(&descriptor), content, FILE)?;
    Ok(descriptor)
}

fn blob_path(descriptor: &Value) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replace(':', "/"))
}
