//! The Debian package, built by `dpkg-deb`.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::VERSION;
use super::tree::{FILE, MODIFIED, PROGRAM, Tree};
use crate::step::{output, run};

const CHANGELOG: &str = "usr/share/doc/curule/changelog";

/// Adds the control files to `root`, and packs it.
pub(super) fn build(root: &Tree, architecture: &str, libraries: &str, package: &Path) -> Result<()> {
    root.copy("packaging/debian/lintian-overrides", "usr/share/lintian/overrides/curule", FILE)?;
    for name in ["data-dir", "own-agent", "restore-unit", "return-files"] {
        root.copy(format!("packaging/debian/{name}"), &format!("usr/lib/curule/{name}"), PROGRAM)?;
    }
    root.copy("docs/operate/release-notes.md", CHANGELOG, FILE)?;
    run(Command::new("gzip").args(["--best", "--no-name"]).arg(root.path(CHANGELOG)))?;

    let size = output(Command::new("du").args(["-sk", "--apparent-size"]).arg(root.path("")))?;
    let control = fs::read_to_string("packaging/debian/control")?
        .replace("@VERSION@", VERSION)
        .replace("@ARCHITECTURE@", architecture)
        .replace("@SIZE@", size.split('\t').next().unwrap_or_default())
        .replace("@DEPENDS@", format!("passwd, {libraries}").trim_end_matches(", "));
    root.write("DEBIAN/control", control, FILE)?;
    for (name, mode) in
        [("conffiles", FILE), ("preinst", PROGRAM), ("postinst", PROGRAM), ("prerm", PROGRAM), ("postrm", PROGRAM)]
    {
        root.copy(format!("packaging/debian/{name}"), &format!("DEBIAN/{name}"), mode)?;
    }
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.env("SOURCE_DATE_EPOCH", MODIFIED).args(["--root-owner-group", "-Zgzip", "-z6", "--build"]);
    output(dpkg.arg(root.path("")).arg(package)).map(drop)
}

/// The packages of the shared libraries that `binary` needs, with their minimum versions. A static one needs none.
pub(super) fn libraries(binary: &Path) -> Result<String> {
    // dpkg-shlibdeps only runs in a source package.
    let source = Tree::new()?;
    source.write("debian/control", "Source: curule\n", FILE)?;

    let mut search = Command::new("dpkg-shlibdeps");
    search.args(["-O", &format!("-l{}", library_dir())]).arg(binary).current_dir(source.path(""));
    let line = output(&mut search)?;
    Ok(line.trim_start_matches("shlibs:Depends=").to_owned())
}

/// Where Debian's own libraries are. A compiler from another source may put its `libgcc_s` before them.
pub(super) fn library_dir() -> String {
    format!("/lib/{}-linux-gnu", std::env::consts::ARCH)
}
