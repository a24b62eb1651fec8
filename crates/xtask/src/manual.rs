//! Runs the commands of the manual, which also tests the packages.
//!
//! A page in `docs/` becomes one Bash script: its blocks fenced as `sh`, and its hidden `<!-- test` comments with setup
//! and checks. The script runs in an empty directory and in its own network namespace, unless the page names another
//! [`Place`]. `<!-- test needs a b -->` names the Debian packages that a page needs.

use std::fs::{self, File};
use std::path::{Path, absolute};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use crate::install::{debian_packages, unpack};
use crate::namespaces::{NAMESPACES, as_root};
use crate::package;
use crate::queue::{Job, Load};
use crate::step::{output, run, shell};

const PAGE_SECONDS_MAX: &str = "600";
const PROGRAMS: &str = "target/debug";
const PACKAGES: &str = "target/debug/packages";
const DEBIAN_ROOT: &str = "target/debian-root";

/// Where a page runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    OwnNetwork,
    /// `<!-- test in a fresh Debian -->`: as root under systemd, with the packages in the working directory.
    FreshDebian,
    /// `<!-- test with downloads -->`: in this machine's network, with an agent at `CONSUL_HTTP_ADDR`.
    Host,
}

#[derive(Debug, PartialEq, Eq)]
struct Page {
    place: Place,
    needs: Vec<String>,
    script: String,
}

/// The pages whose file name contains `filter`. Pages that this machine cannot run are listed as skipped.
pub(crate) fn jobs(filter: &str) -> Result<Vec<Job>> {
    // The page about gRPC uses it.
    crate::python::grpc_environment()?;
    let found = output(Command::new("find").args(["README.md", "docs", "-name", "*.md"]))?;
    let mut paths: Vec<&str> = found.lines().filter(|path| path.contains(filter)).collect();
    paths.sort_unstable();

    let mut jobs = vec![lint()];
    let mut in_debian = Vec::new();
    for path in paths {
        let page = Page::parse(&fs::read_to_string(path)?);
        if page.script.is_empty() {
            continue;
        }

        match page.prepare() {
            Err(reason) => jobs.push(Job::skipped(path, &reason)),
            Ok(()) if page.place == Place::FreshDebian => in_debian.push(page.job(path)),
            Ok(()) => jobs.push(page.job(path)),
        }
    }

    if !in_debian.is_empty() {
        jobs.push(with_packages(in_debian));
    }

    ensure!(jobs.len() > 1, "no page with commands has {filter:?} in its name");
    Ok(jobs)
}

/// These pages run one after the other, because their systems would share one control group.
fn with_packages(pages: Vec<Job>) -> Job {
    let job = Job::new("the packages in a fresh Debian", |tally| {
        build_packages()?;
        pages.into_iter().try_for_each(|page| (page.work)(tally).context(page.name))
    });
    job.costing(Load::Medium, 240)
}

/// Runs one page with the `curule` in this directory. It is never skipped.
pub(crate) fn run_page(path: &Path, programs: &Path) -> Result<()> {
    let page = Page::parse(&fs::read_to_string(path)?);
    page.prepare()?;
    page.run(programs).with_context(|| format!("the commands of {} failed", path.display()))
}

/// Lints the shell scripts of the packages and of these tests.
fn lint() -> Job {
    let lint = shell("shellcheck packaging/debian/[dopr]* packaging/image/* tests/manual/*.sh tests/harness/unit/*.sh");
    let installed = debian_packages(&["shellcheck:shellcheck"], "it lints the shell scripts");
    Job::commands("lints of shell scripts", [lint]).needing(&installed)
}

impl Page {
    fn parse(markdown: &str) -> Self {
        let mut page = Page { place: Place::OwnNetwork, needs: Vec::new(), script: String::new() };
        let mut in_block = false;
        for line in markdown.lines() {
            match line.trim() {
                "```sh" | "<!-- test" => in_block = true,
                "```" | "-->" => in_block = false,
                "<!-- test in a fresh Debian -->" => page.place = Place::FreshDebian,
                "<!-- test with downloads -->" => page.place = Place::Host,
                _ if in_block => page.script.extend([line, "\n"]),
                text => {
                    let needs = text.strip_prefix("<!-- test needs ").unwrap_or_default().trim_end_matches("-->");
                    page.needs.extend(needs.split_whitespace().map(str::to_owned));
                }
            }
        }
        page
    }

    fn job(self, name: &str) -> Job {
        let (load, seconds) = if self.place == Place::Host { (Load::Medium, 100) } else { (Load::Light, 15) };
        Job::new(name, move |tally| self.run(Path::new(PROGRAMS)).map(|()| tally.pass())).costing(load, seconds)
    }

    /// Installs what the page needs, also before the agent is built. An error says why this machine cannot run it.
    fn prepare(&self) -> Result<()> {
        let needs: Vec<&str> = self.needs.iter().map(String::as_str).chain(["curl:curl"]).collect();
        debian_packages(&needs, "the manual uses it")?;
        if self.place == Place::FreshDebian {
            debian_packages(&package::TOOLS, "the packages are built with it")?;
            create_debian_root()?;
        }
        if self.place == Place::Host {
            return Ok(());
        }

        let empty = Page { place: self.place, needs: Vec::new(), script: String::new() };
        empty.run(Path::new(PROGRAMS)).context("no place to run it")
    }

    fn run(&self, programs: &Path) -> Result<()> {
        let dir = tempfile::tempdir().context("no temporary directory")?;
        let script = format!(". \"$REPOSITORY/tests/manual/functions.sh\"\nset -x\n{}", self.script);
        fs::write(dir.path().join("page.sh"), script)?;
        let log_path = dir.path().join("page.log");
        let log = File::options().create(true).append(true).open(&log_path)?;
        let path = format!("{}:{}:/usr/sbin", absolute(programs)?.display(), std::env::var("PATH")?);
        let mut command = Command::new("timeout");
        command.args(["--kill-after=10", PAGE_SECONDS_MAX]).current_dir(&dir);
        command.env("PATH", path).env("REPOSITORY", std::env::current_dir()?).env("PACKAGES", absolute(PACKAGES)?);
        command.env_remove("CONSUL_HTTP_ADDR").env_remove("CONSUL_HTTP_TOKEN");
        let agent = (self.place == Place::Host).then(|| conformance::start(&["-dev"]));
        command.envs(agent.iter().map(|agent| ("CONSUL_HTTP_ADDR", agent.http.to_string())));
        match self.place {
            Place::OwnNetwork => {
                command.args(NAMESPACES).args(as_root()).args(["sh", "-c", "ip link set lo up && bash page.sh"])
            }
            Place::FreshDebian => {
                command.args(NAMESPACES).arg(absolute("tests/manual/boot.sh")?).arg(absolute(DEBIAN_ROOT)?)
            }
            Place::Host => command.args(["bash", "page.sh"]),
        };
        let status = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).status()?;
        ensure!(status.success(), "{status}\n{}", String::from_utf8_lossy(&fs::read(log_path)?));
        Ok(())
    }
}

/// Packages the debug build. Without its symbols this takes seconds.
fn build_packages() -> Result<()> {
    let binary = tempfile::NamedTempFile::new().context("no temporary file")?.into_temp_path();
    run(Command::new("strip").args(["target/debug/curule", "-o"]).arg(&binary))?;
    if Path::new(PACKAGES).exists() {
        fs::remove_dir_all(PACKAGES)?;
    }
    package::build(&binary, Path::new(PACKAGES)).map(drop)
}

/// Creates a minimal system of this machine's release, once.
fn create_debian_root() -> Result<()> {
    debian_packages(&["debootstrap", "systemd-nspawn:libsystemd-shared"], "the packages are tested in a fresh Debian")?;
    // Installing it would upgrade the machine's systemd to the same version.
    unpack("systemd-nspawn", &["systemd-container", "libsystemd-shared"])?;
    if Path::new(DEBIAN_ROOT).exists() {
        return Ok(());
    }
    let release = output(Command::new("sh").args(["-c", ". /etc/os-release && echo $VERSION_CODENAME"]))?;
    let dir = tempfile::tempdir_in("target").context("no temporary directory")?;
    let root = dir.path().join("root");
    // In its own mount namespace, an interrupted debootstrap leaves nothing mounted.
    let mut debootstrap = Command::new("unshare");
    debootstrap.args(["--mount", "debootstrap", "--variant=minbase", "--include=systemd,umoci,jq", &release]);
    output(debootstrap.arg(&root))?;
    Ok(fs::rename(root, DEBIAN_ROOT)?)
}

#[cfg(test)]
mod tests {
    use super::{Page, Place};

    #[test]
    fn shell_blocks_and_hidden_blocks_form_the_script() {
        let markdown = "<!-- test needs a b -->\n<!-- test with downloads -->\ntext\n```sh\none\n```\n```hcl\nno\n```\n\
                        <!-- test\ntwo\n-->\n    no\n";
        let expected = Page { place: Place::Host, needs: vec!["a".into(), "b".into()], script: "one\ntwo\n".into() };
        assert_eq!(Page::parse(markdown), expected);
    }
}
