//! The manual as it is packaged: without the sources that its pages link to.

use std::fs;
use std::process::Command;

use anyhow::Result;

use super::tree::{FILE, Tree};
use crate::step::output;

const PACKAGED: [&str; 7] =
    ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE", "docs", "examples"];

/// `prefix` is empty, or ends with a slash.
pub(super) fn add_manual(root: &Tree, prefix: &str) -> Result<()> {
    let files = output(Command::new("find").args(PACKAGED).args(["-type", "f", "-not", "-path", "*/__pycache__/*"]))?;
    for file in files.lines() {
        let name = format!("{prefix}{file}");
        if file.ends_with(".md") {
            root.write(&name, without_source_links(&fs::read_to_string(file)?), FILE)?;
        } else {
            root.copy(file, &name, FILE)?;
        }
    }
    Ok(())
}

/// Such a link becomes its text, followed by the file's path in the repository.
fn without_source_links(page: &str) -> String {
    let mut parts = page.split("](");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let source = part.trim_start_matches("../").split_once(')').filter(|(target, _)| is_source(target));
        match source.zip(plain.rfind('[')) {
            Some(((path, rest), opening)) => {
                plain.remove(opening);
                plain.extend([" (`", path, "` in the sources)", rest]);
            }
            None => plain.extend(["](", part]),
        }
    }
    plain
}

fn is_source(target: &str) -> bool {
    ["crates/", "tests/", "deny.toml"].iter().any(|start| target.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::without_source_links;

    #[test]
    fn only_links_to_sources_become_text() {
        let page = "See [disks](../operate/disks.md). Test: [`a_test`](../../crates/sim/a.rs), [more](#more).";
        let plain =
            "See [disks](../operate/disks.md). Test: `a_test` (`crates/sim/a.rs` in the sources), [more](#more).";

        assert_eq!(without_source_links(page), plain);
    }
}
