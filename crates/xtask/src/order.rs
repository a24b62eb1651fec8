//! `order`: lists the functions that a starting or idle agent calls, so that the linker can place them together.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::step::{Steps, cargo, run, succeeds};

const ORDER: &str = "crates/curule/order.ld";
/// After this time an agent under valgrind has started and is idle.
const REST: Duration = Duration::from_secs(30);

/// Replaces the list with one from a run of the release build.
pub(crate) fn order() -> Result<()> {
    ensure!(succeeds(Command::new("valgrind").arg("--version")), "valgrind is missing: install it and run again");
    let mut steps = Steps::new(2);
    steps.run(&mut cargo("build --release -p curule"))?;
    steps.announce("an agent starts under callgrind");
    let dir = tempfile::tempdir().context("no temporary directory")?;
    let profile = dir.path().join("profile");
    let mut agent = Command::new("valgrind")
        .args(["--tool=callgrind", "--demangle=no"])
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .args(["target/release/curule-with-symbols", "agent", "-server", "-bootstrap-expect=1", "-bind=127.0.0.1"])
        .arg(format!("-data-dir={}", dir.path().join("data").display()))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .context("failed to start valgrind")?;
    std::thread::sleep(REST);
    run(Command::new("kill").args(["-INT", &agent.id().to_string()]))?;
    agent.wait().context("failed to wait for valgrind")?;
    let called = called(&fs::read_to_string(&profile).context("callgrind has left no profile")?);
    ensure!(called.len() > 1000, "only {} functions were called: did the agent start?", called.len());
    fs::write(ORDER, called.into_iter().map(|name| name + "\n").collect::<String>())?;
    steps.done();
    Ok(())
}

/// The functions of a profile: each is named once, where it first occurs, as `fn=(number) name` or `cfn=(number) name`.
fn called(profile: &str) -> BTreeSet<String> {
    let named = profile.lines().filter_map(|line| {
        let (_, name) = line.strip_prefix('c').unwrap_or(line).strip_prefix("fn=(")?.split_once(") ")?;
        // The depth of a recursion follows after an apostrophe.
        name.split('\'').next().filter(|name| name.starts_with("_R") || name.starts_with("_ZN")).map(str::to_owned)
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use super::called;

    #[test]
    fn functions_are_found_where_they_are_named() {
        let profile = "fn=(1) _ZN1aE\n1 2\ncfn=(2) _ZN1bE'2\ncalls=1 0\nfn=(2)\nfn=(3) memcpy\nob=(1) /x\n";
        assert_eq!(called(profile).into_iter().collect::<Vec<_>>(), ["_ZN1aE", "_ZN1bE"]);
    }
}
