//! Finds the crates that an edit concerns.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::step::{cargo, output};

/// These files concern all crates.
const SHARED_FILES: [&str; 3] = ["Cargo.toml", "Cargo.lock", ".cargo/config.toml"];

/// Each crate with those that it or its tests use.
type Graph = BTreeMap<String, Vec<String>>;

/// Without a base, the uncommitted changes count, or else the last commit.
pub(crate) fn affected_crates(base: Option<&str>) -> Result<BTreeSet<String>> {
    let mut files = files_since(base.unwrap_or("HEAD"))?;
    if files.is_empty() && base.is_none() {
        files = files_since("HEAD~")?;
    }
    Ok(affected(&files, &graph()?))
}

fn files_since(base: &str) -> Result<Vec<String>> {
    let git = |arguments: &[&str]| output(Command::new("git").args(arguments));
    let changed = git(&["diff", "-z", "--name-only", "--no-renames", "--end-of-options", base, "--"])?;
    let new = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;

    Ok((changed + &new).split_terminator('\0').map(str::to_owned).collect())
}

fn graph() -> Result<Graph> {
    let metadata: Value = serde_json::from_str(&output(&mut cargo("metadata --format-version=1 --no-deps"))?)?;
    let name = |item: &Value| item["name"].as_str().unwrap_or_default().to_owned();
    let used = |package: &Value| package["dependencies"].as_array().into_iter().flatten().map(name).collect();

    let packages = metadata["packages"].as_array().context("Cargo lists no packages")?;
    Ok(packages.iter().map(|package| (name(package), used(package))).collect())
}

fn affected(files: &[String], graph: &Graph) -> BTreeSet<String> {
    if files.iter().any(|file| SHARED_FILES.contains(&file.as_str())) {
        return graph.keys().cloned().collect();
    }

    let mut found = BTreeSet::new();
    let mut waiting: Vec<&str> =
        files.iter().filter_map(|file| file.strip_prefix("crates/")?.split('/').next()).collect();
    while let Some(name) = waiting.pop() {
        if found.insert(name.to_owned()) {
            let users = graph.iter().filter(|(_, used)| used.iter().any(|one| one == name));
            waiting.extend(users.map(|(user, _)| user.as_str()));
        }
    }

    // Cargo does not know that the conformance tests start the binary, or that the tidy test reads all files.
    if found.contains("curule") {
        found.insert("conformance".to_owned());
    }
    found.insert("xtask".to_owned());
    found
}

#[cfg(test)]
mod tests {
    use super::affected;

    fn crates_for(file: &str) -> String {
        let arrows = [("state", "serde"), ("sim", "state"), ("agent", "state"), ("api", "agent"), ("curule", "api")];
        let graph = arrows.map(|(user, used)| (user.to_owned(), vec![used.to_owned()])).into();

        Vec::from_iter(affected(&[file.to_owned()], &graph)).join(" ")
    }

    #[test]
    fn an_edit_concerns_its_crate_and_all_users() {
        assert_eq!(crates_for("crates/agent/src/lib.rs"), "agent api conformance curule xtask");
        assert_eq!(crates_for("crates/sim/Cargo.toml"), "sim xtask");
        assert_eq!(crates_for("docs/use/dns.md"), "xtask");
        assert_eq!(crates_for("Cargo.lock"), "agent api curule sim state");
    }
}
