//! `release`: builds the files of a release, and tests the binary that they contain.
//!
//! Invariants: [`DIR`] exists only after all tests have passed. Nothing is tagged or uploaded.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::install::debian_packages;
use crate::package::{self, VERSION};
use crate::step::{Steps, output, run};
use crate::{manual, upgrade};

const DIR: &str = "target/publish";
const NOTES: &str = "docs/operate/release-notes.md";
const PAGES: [&str; 2] = ["README.md", "docs/start/tutorial.md"];

/// Releases `binary`, or else a fully optimized build.
pub(crate) fn release(binary: Option<&str>) -> Result<()> {
    let changes = git(&["status", "--porcelain"])?;
    ensure!(changes.is_empty(), "a release needs a clean checkout. Commit or remove:\n{changes}");
    check_names(VERSION, &git(&["tag", "--points-at=HEAD", "--list", "v*"])?, &fs::read_to_string(NOTES)?)?;
    let previous = previous_release()?;

    debian_packages(&package::TOOLS, "the packages are built with it")?;
    if Path::new(DIR).exists() {
        fs::remove_dir_all(DIR).with_context(|| format!("cannot remove {DIR}"))?;
    }

    let mut steps = Steps::new(usize::from(binary.is_none()) + 1 + PAGES.len() + upgrade::STEPS);
    let binary = package::given_or_built(binary, &mut steps)?;
    steps.announce("tarball, Debian package, container image and wheel");
    let draft = tempfile::tempdir_in("target").context("no temporary directory")?;
    let files = package::build(&binary, draft.path())?;
    let wheel = package::wheel(&binary, draft.path())?;

    let installed = tempfile::tempdir().context("no temporary directory")?;
    let [_, deb, _] = &files;
    let programs = unpack(deb, installed.path())?;
    for page in PAGES {
        steps.announce(&format!("{page} with the packaged binary"));
        manual::run_page(Path::new(page), &programs)?;
    }
    upgrade::to_binary(&previous, &programs.join("curule"), &mut steps)?;

    let names = files.iter().chain([&wheel]).filter_map(|file| file.file_name());
    let sums = output(Command::new("sha256sum").args(names).current_dir(&draft))?;
    fs::write(draft.path().join("SHA256SUMS"), format!("{sums}\n"))?;
    run(Command::new("chmod").arg("755").arg(draft.path()))?;
    fs::rename(draft.keep(), DIR)?;

    steps.done();
    println!("{DIR}/SHA256SUMS:\n{sums}");
    Ok(())
}

fn git(arguments: &[&str]) -> Result<String> {
    output(Command::new("git").args(arguments))
}

/// `tags` has those of this commit, one on each line.
fn check_names(version: &str, tags: &str, notes: &str) -> Result<()> {
    let own_tag = format!("v{version}");
    ensure!(
        tags.lines().all(|tag| tag == own_tag),
        "Cargo.toml has version {version}, but this commit's tag is {tags}"
    );

    let heading = format!("## {}", version.strip_suffix(".0").unwrap_or(version));
    ensure!(notes.lines().any(|line| line == heading), "{NOTES} lacks the section {heading:?}");
    Ok(())
}

/// The last tag before this version. Without one, the last commit that had another version.
pub(crate) fn previous_release() -> Result<String> {
    let first = git(&["log", "-1", "--format=%H", &format!("-G^version = \"{VERSION}\""), "--", "Cargo.toml"])?;
    let before = git(&["rev-parse", "--verify", &format!("{first}^")]).context("a release needs the whole history")?;

    Ok(git(&["describe", "--tags", "--abbrev=0", "--match=v*", &before]).unwrap_or(before))
}

/// Returns the directory of the package's programs. They must be from this commit.
fn unpack(deb: &Path, root: &Path) -> Result<PathBuf> {
    run(Command::new("dpkg-deb").arg("--extract").arg(deb).arg(root))?;
    let programs = root.join("usr/bin");

    let expected = format!("Curule {VERSION}, commit {:.8},", git(&["rev-parse", "HEAD"])?);
    let said = output(Command::new(programs.join("curule")).arg("version"))?;
    ensure!(said.contains(&expected), "the binary is not from this commit. It says:\n{said}");
    Ok(programs)
}

#[cfg(test)]
mod tests {
    use super::check_names;

    #[test]
    fn a_release_needs_its_notes_and_no_other_tag() {
        let notes = "# Release notes\n\n## 0.10\n\n## 0.9.1\n";
        let cases = [("0.10.0", ""), ("0.9.1", "v0.9.1"), ("0.9.1", "v0.9.2"), ("0.9.0", ""), ("0.10.1", "v0.10.1")];

        let verdicts = cases.map(|(version, tags)| check_names(version, tags, notes).is_ok());
        assert_eq!(verdicts, [true, true, false, false, false]);
    }
}
