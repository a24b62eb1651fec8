//! Project rules that no compiler checks. Each failure says what to do about it.
//!
//! One file per rule. Manifests (from `cargo metadata`) and sources are read once. The rules know crates only by name,
//! so they can also check a tree that does not compile.

mod arrows;
mod conffiles;
mod dependencies;
mod folders;
mod grid;
mod guarantees;
mod included;
mod links;
mod platform;
mod purity;
mod queries;
mod sleeps;
mod sources;
mod stored;
mod tree;

/// Fails a test with a list of everything that is wrong, not just the first thing.
#[track_caller]
pub(crate) fn assert_tidy(rule: &str, wrong: &[String]) {
    assert!(wrong.is_empty(), "{rule}\n  {}\n", wrong.join("\n  "));
}
