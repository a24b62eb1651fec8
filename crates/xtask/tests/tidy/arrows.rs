//! Which crate may use which. Adding a dependency between two crates is the most expensive change there is. The commit
//! that adds it here must give the reason in ARCHITECTURE.md.

use crate::assert_tidy;
use crate::tree::packages;

/// The crates that ship, each after those it may use.
const MAY_USE: &[(&str, &[&str])] = &[
    // Pure.
    ("go", &[]),
    ("filter", &["go"]),
    ("hcl", &["go"]),
    ("wire", &["go"]),
    ("acl", &["go", "hcl"]),
    ("ca", &["go", "acl", "wire"]),
    ("bridge", &["wire"]),
    ("state", &["go", "acl", "bridge", "ca", "filter", "wire"]),
    ("local", &["go", "acl", "state", "wire"]),
    ("answers", &["go", "acl", "state", "wire"]),
    ("doctor", &["wire"]),
    ("gossip", &["go", "wire"]),
    ("replica", &["go", "acl", "bridge", "state", "wire"]),
    ("xds", &["go", "acl", "ca", "filter", "state", "wire"]),
    // I/O.
    ("platform", &["go"]),
    ("disk", &["platform", "replica", "state", "wire"]),
    ("net", &["platform", "go", "gossip", "wire"]),
    ("observe", &["platform", "go", "net", "wire"]),
    ("discover", &["platform", "hcl", "net", "wire"]),
    ("backup", &["platform", "go", "discover", "net", "replica", "state", "wire"]),
    ("server", &["platform", "go", "acl", "bridge", "disk", "net", "replica", "state", "wire"]),
    (
        "cluster",
        &[
            "go", "acl", "answers", "backup", "bridge", "ca", "discover", "disk", "doctor", "filter", "local", "net",
            "replica", "server", "state", "wire",
        ],
    ),
    (
        "agent",
        &[
            "platform", "go", "acl", "answers", "ca", "cluster", "discover", "doctor", "gossip", "local", "net",
            "observe", "server", "state", "wire",
        ],
    ),
    // Interfaces.
    ("ui", &[]),
    (
        "api",
        &[
            "platform", "go", "acl", "ca", "agent", "cluster", "filter", "hcl", "local", "net", "observe", "server",
            "state", "ui", "wire", "xds",
        ],
    ),
    // A client of the HTTP API. It compiles beside `server` and `agent`.
    (
        "cli",
        &[
            "platform", "go", "acl", "backup", "ca", "discover", "doctor", "filter", "hcl", "local", "net", "replica",
            "state", "wire", "xds",
        ],
    ),
    (
        "migrate",
        &[
            "platform", "go", "acl", "ca", "agent", "cli", "cluster", "disk", "replica", "server", "state", "wire",
            "xds",
        ],
    ),
    ("proxy", &["platform", "go", "acl", "ca", "cli", "net", "observe", "state"]),
    ("dns", &["platform", "acl", "cluster", "net", "server", "state", "wire"]),
    ("ads", &["go", "acl", "agent", "cluster", "net", "server", "state", "wire", "xds"]),
    // Assembly.
    ("config", &["platform", "go", "acl", "hcl", "wire"]),
    (
        "curule",
        &[
            "platform", "go", "acl", "ads", "ca", "agent", "api", "backup", "cli", "cluster", "config", "discover",
            "dns", "gossip", "local", "migrate", "net", "observe", "proxy", "server", "state", "wire", "xds",
        ],
    ),
];

/// The crates for tests and measurements. Crates that ship may use them only in their tests.
pub(crate) const TEST_CRATES: &[(&str, &[&str])] = &[
    (
        "bench",
        &[
            "acl",
            "agent",
            "api",
            "cluster",
            "conformance",
            "gossip",
            "net",
            "observe",
            "server",
            "state",
            "wire",
            "xds",
        ],
    ),
    // It uses no crate of ours, so that it tests Consul in the same way.
    ("conformance", &[]),
    (
        "fuzzing",
        &[
            "acl", "api", "bridge", "config", "dns", "filter", "gossip", "hcl", "local", "net", "replica", "state",
            "wire",
        ],
    ),
    (
        "sim",
        &["acl", "answers", "bridge", "ca", "cluster", "disk", "gossip", "local", "replica", "server", "state", "wire"],
    ),
    ("xtask", &["conformance"]),
];

/// The tests of the program falsify a log and replay a recorded migration, which needs their formats. They also
/// compare the kinds of findings with the manual. `platform` compares its facts in Go's JSON.
const ONLY_IN_TESTS: [(&str, &str); 5] =
    [("platform", "wire"), ("curule", "bridge"), ("curule", "disk"), ("curule", "doctor"), ("curule", "replica")];

#[test]
fn crates_use_only_what_lies_below_them() {
    let mut wrong = Vec::new();
    for package in packages() {
        let rows = || MAY_USE.iter().chain(TEST_CRATES);
        let Some((_, allowed)) = rows().find(|(name, _)| *name == package.name) else {
            wrong.push(format!("{} is new: give it a row in {}", package.name, file!()));
            continue;
        };
        for used in package.dependencies.iter().filter(|used| used.ours) {
            let is_test_crate = TEST_CRATES.iter().any(|(name, _)| *name == used.name);
            let proves = used.dev && (is_test_crate || ONLY_IN_TESTS.contains(&(&*package.name, &*used.name)));
            if !proves && !allowed.contains(&used.name.as_str()) {
                wrong.push(format!("{} must not use {}", package.name, used.name));
            }
        }
    }
    assert_tidy("dependencies between crates point one way (ARCHITECTURE.md)", &wrong);
}

#[test]
fn the_dependency_table_is_in_order() {
    let wrong: Vec<String> = MAY_USE
        .iter()
        .enumerate()
        .flat_map(|(at, (name, uses))| uses.iter().map(move |used| (at, *name, *used)))
        .filter(|(at, _, used)| !MAY_USE[..*at].iter().any(|(name, _)| name == used))
        .map(|(_, name, used)| format!("{name} may use {used}, which does not stand above it"))
        .collect();
    assert_tidy("each crate stands after those it may use, so that there is no circle", &wrong);
}
