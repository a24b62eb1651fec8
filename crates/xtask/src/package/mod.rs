//! `package`: builds a tarball, a Debian package, a container image and a wheel from the files in `packaging/`.
//!
//! It runs on Debian or Ubuntu. The binary is static, unless the caller brings another one.

mod debian;
mod image;
mod man;
mod manual;
mod others;
mod tree;
mod wheel;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use self::manual::add_manual;
pub(crate) use self::others::for_other;
use self::tree::{FILE, PROGRAM, Tree};
pub(crate) use self::wheel::wheel;
use crate::cross;
use crate::install::debian_packages;
use crate::step::{Steps, output, run};

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The Debian packages that building needs.
pub(crate) const TOOLS: [&str; 10] = [
    "dpkg-dev",
    "busybox:busybox",
    "python3-venv",
    "tini",
    "curl",
    "ca-certificates",
    "jq",
    "openssl",
    "dumb-init",
    "tzdata",
];

/// Packages `binary`, or else a fully optimized build.
pub(crate) fn package(binary: Option<&str>) -> Result<()> {
    debian_packages(&TOOLS, "the packages are built with it")?;
    let mut steps = Steps::new(1 + usize::from(binary.is_none()));
    let binary = given_or_built(binary, &mut steps)?;
    steps.announce("tarball, Debian package, container image and wheel");
    let dir = Path::new("target/packages");
    for path in build(&binary, dir)?.into_iter().chain([wheel(&binary, dir)?]) {
        println!("{}", path.display());
    }
    steps.done();
    Ok(())
}

/// Building takes one step.
pub(crate) fn given_or_built(binary: Option<&str>, steps: &mut Steps) -> Result<PathBuf> {
    if let Some(binary) = binary {
        return Ok(binary.into());
    }

    steps.announce("a static binary with full optimization");
    cross::static_binary()
}

/// Writes the three packages into `dir`, and returns their paths.
pub(crate) fn build(binary: &Path, dir: &Path) -> Result<[PathBuf; 3]> {
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let name = format!("curule_{VERSION}_{architecture}");
    let [tarball, deb, oci] = ["tar.gz", "deb", "oci.tar"].map(|extension| dir.join(format!("{name}.{extension}")));
    let root = installed_files(binary, &[])?;
    root.tarball(&name, &tarball)?;
    debian::build(&root, &architecture, &debian::libraries(&root.path("usr/bin/curule"))?, &deb)?;
    image::build(&root.path("usr/bin/curule"), &architecture, &oci)?;
    Ok([tarball, deb, oci])
}

/// The files of the tarball and the Debian package. `emulator` has the words that run a binary for another machine.
fn installed_files(binary: &Path, emulator: &[&str]) -> Result<Tree> {
    let root = Tree::new()?;
    root.copy(binary, "usr/bin/curule", PROGRAM)?;
    for (source, target) in [
        ("packaging/consul.service", "usr/lib/systemd/system/consul.service"),
        ("packaging/consul.socket", "usr/lib/systemd/system/consul.socket"),
        ("packaging/curule-user.service", "usr/lib/systemd/system/curule-user.service"),
        ("packaging/needrestart.conf", "etc/needrestart/conf.d/curule.conf"),
        ("packaging/consul.hcl", "etc/consul.d/consul.hcl"),
        ("packaging/consul.env", "etc/consul.d/consul.env"),
        ("packaging/completions/curule.bash", "usr/share/bash-completion/completions/curule"),
        ("packaging/completions/curule.zsh", "usr/share/zsh/vendor-completions/_curule"),
        ("packaging/completions/curule.fish", "usr/share/fish/vendor_completions.d/curule.fish"),
        ("LICENSE", "usr/share/doc/curule/copyright"),
    ] {
        root.copy(source, target, FILE)?;
    }
    add_manual(&root, "usr/share/doc/curule/")?;
    for (name, text) in man::pages(emulator, &root.path("usr/bin/curule"))? {
        root.write(&format!("usr/share/man/man1/{name}.1"), text, FILE)?;
    }
    run(Command::new("gzip").args(["--best", "--no-name", "--recursive"]).arg(root.path("usr/share/man")))?;
    for (link, target) in [
        ("usr/bin/consul", "curule"),
        ("usr/share/man/man1/consul.1.gz", "curule.1.gz"),
        ("usr/share/bash-completion/completions/consul", "curule"),
        ("usr/share/fish/vendor_completions.d/consul.fish", "curule.fish"),
    ] {
        root.link(link, target)?;
    }
    Ok(root)
}
