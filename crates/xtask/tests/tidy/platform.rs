//! Only the crate `platform` knows which system it runs on. Tests and developer tools need Linux, and are exempt.

use crate::arrows::TEST_CRATES;
use crate::assert_tidy;
use crate::tree::{Package, packages, sources_of};

/// Words that tie code to one system.
const BANNED: [&str; 12] = [
    "(unix",
    "(windows",
    "target_os",
    "target_family",
    "cfg_select!",
    "std::os::",
    "nix::",
    "libc::",
    "tokio::signal",
    "\"/proc",
    "\"proc/",
    "\"/sys/",
];
const LIBRARIES: [&str; 5] = ["libc", "nix", "pprof", "rustix", "sysinfo"];

fn portable() -> impl Iterator<Item = &'static Package> {
    let is_exempt = |name: &str| name == "platform" || TEST_CRATES.iter().any(|(exempt, _)| *exempt == name);
    packages().iter().filter(move |package| !is_exempt(&package.name))
}

fn banned_in(line: &str) -> Option<&'static str> {
    // The first two are also names of variables.
    BANNED.into_iter().find(|word| line.contains(word) && (!word.starts_with('(') || line.contains("cfg")))
}

#[test]
fn only_platform_depends_on_the_system() {
    let mut wrong = Vec::new();
    for package in portable() {
        let libraries = package.dependencies.iter().filter(|used| !used.dev && LIBRARIES.contains(&&*used.name));
        wrong.extend(libraries.map(|used| format!("{} uses {}", package.name, used.name)));
        if package.manifest.contains("[target.") {
            wrong.push(format!("{} has dependencies for one system", package.name));
        }
        // `stand_in.rs` is the agent of the command line's tests.
        let is_for_tests = |path: &str| path.ends_with("_tests.rs") || path.ends_with("/stand_in.rs");
        for source in sources_of(package).filter(|source| !source.is_test() && !is_for_tests(&source.path)) {
            let found = source.code_lines().filter_map(|(at, line)| Some((at, banned_in(line)?)));
            wrong.extend(found.map(|(at, word)| format!("{}:{at}: {word}", source.path)));
        }
    }
    assert_tidy("what differs between systems belongs in crates/platform", &wrong);
}

#[test]
fn the_rule_knows_the_usual_forms() {
    for line in ["#[cfg(not(unix))]", "if cfg!(windows) {", "use tokio::net::unix::pipe;", r#"read("/proc/stat")"#] {
        assert!(banned_in(line).is_some(), "{line}");
    }
    assert_eq!(banned_in("GoTime::from_unix(unix_seconds)"), None);
}
