//! Pure crates only compute: time and randomness are arguments, effects are returned.
//!
//! Their `clippy.toml` bans types and functions. This test bans libraries, and words that clippy cannot ban.

use std::collections::BTreeSet;
use std::fs;

use crate::arrows::TEST_CRATES;
use crate::assert_tidy;
use crate::tree::{Package, packages, sources_of};

const PURE: [&str; 14] = [
    "acl", "answers", "bridge", "ca", "doctor", "filter", "go", "gossip", "hcl", "local", "replica", "state", "wire",
    "xds",
];

/// Libraries that compute and do nothing else.
const LIBRARIES: &[&str] = &[
    "arrayvec",
    "aws-lc-rs",
    "base64",
    "data-encoding",
    "blake2",
    "bytes",
    "crc32fast",
    "digest-io",
    "fastcdc",
    "flate2",
    "hex",
    "imbl",
    "ipnet",
    // It iterates in the order of use.
    "lru",
    "pem",
    "percent-encoding",
    "prost",
    "prost-reflect",
    "protobuf",
    "raft",
    // For the trait: the source of randomness is an argument.
    "rand",
    // Only to read keys and to sign: keys are generated outside.
    "rcgen",
    "regex",
    "serde",
    "serde_json",
    "sha2",
    // Only to parse.
    "url",
    "slog",
    // Only for streams.
    "tar",
    "thiserror",
    "weezl",
    "x509-parser",
    "yasna",
];

/// Words that are banned in pure code, and why.
const BANNED: [(&str, &str); 25] = [
    ("Instant::now", "time is an argument"),
    ("SystemTime", "time is an argument"),
    ("UNIX_EPOCH", "time is an argument"),
    ("std::fs", "no files"),
    ("File::", "no files"),
    ("std::env", "no surroundings"),
    ("std::process", "no processes"),
    ("std::thread", "no threads"),
    ("std::os", "nothing of the system"),
    ("TcpStream", "no sockets"),
    ("TcpListener", "no sockets"),
    ("UdpSocket", "no sockets"),
    ("UnixStream", "no sockets"),
    ("ToSocketAddrs", "no name lookups"),
    ("HashMap", "hash order is not deterministic: BTreeMap or OrdMap"),
    ("HashSet", "hash order is not deterministic: BTreeSet or OrdSet"),
    ("RandomState", "hash order is not deterministic"),
    ("rand::rng(", "randomness is an argument"),
    ("rand::rng;", "randomness is an argument"),
    ("thread_rng", "randomness is an argument"),
    ("rand::random", "randomness is an argument"),
    ("SystemRandom", "randomness is an argument"),
    ("SysRng", "randomness is an argument"),
    ("make_rng", "randomness is an argument"),
    ("println!", "the caller chooses the protocol"),
];

/// Methods of `str` and `char` whose results change with the version of Unicode.
const FROM_UNICODE: [&str; 7] =
    ["to_lowercase", "to_uppercase", "is_lowercase", "is_uppercase", "is_alphabetic", "is_alphanumeric", "is_numeric"];

fn pure() -> impl Iterator<Item = &'static Package> {
    packages().iter().filter(|package| PURE.contains(&package.name.as_str()))
}

#[test]
fn every_pure_crate_is_there() {
    assert_eq!(pure().count(), PURE.len(), "the list of pure crates names one that is gone");
}

#[test]
fn pure_crates_use_libraries_that_only_compute() {
    let mut wrong = Vec::new();
    for package in pure() {
        for used in package.dependencies.iter().filter(|used| !used.dev && !used.ours) {
            if !LIBRARIES.contains(&used.name.as_str()) {
                wrong.push(format!("{} uses {}", package.name, used.name));
            }
        }
    }
    assert_tidy("libraries of pure crates compute and do nothing else; the list is in this file", &wrong);
}

#[test]
fn pure_crates_do_no_io() {
    let mut wrong = Vec::new();
    for source in pure().flat_map(sources_of).filter(|source| !source.is_test()) {
        for (at, line) in source.code_lines() {
            let found = BANNED.iter().find(|(word, _)| line.contains(word));
            wrong.extend(found.map(|(word, why)| format!("{}:{at}: {word}: {why}", source.path)));
        }
    }
    assert_tidy("pure crates have no clock, files, sockets, threads, dice or hash order", &wrong);
}

/// An agent that folded a name differently from `apply` would look up another name.
#[test]
fn names_do_not_depend_on_the_compilers_unicode_tables() {
    let uses_state = |package: &&Package| package.dependencies.iter().any(|used| used.name == "state" && !used.dev);
    let ships = |package: &&Package| TEST_CRATES.iter().all(|(name, _)| *name != package.name);
    let packages: Vec<_> = pure().chain(packages().iter().filter(uses_state).filter(ships)).collect();

    let mut wrong = BTreeSet::new();
    for source in packages.into_iter().flat_map(sources_of).filter(|source| !source.is_test()) {
        for (at, line) in source.code_lines() {
            let is_called =
                |name: &&&str| [".", "char::", "str::"].iter().any(|on| line.contains(&format!("{on}{name}")));
            wrong.extend(FROM_UNICODE.iter().find(is_called).map(|name| format!("{}:{at}: {name}", source.path)));
        }
    }
    assert_tidy("use `go::Case`, `go::is_alphabetic` and the like, or the methods for ASCII", &Vec::from_iter(wrong));
}

#[test]
fn pure_crates_share_one_set_of_bans() {
    let bans = |package: &Package| fs::read_to_string(package.dir.join("clippy.toml")).unwrap_or_default();
    let first = pure().next().map(bans).unwrap_or_default();
    assert!(first.contains("std::time::Instant"), "the bans are gone: {first:?}");
    let wrong: Vec<String> = pure()
        .filter(|package| bans(package) != first)
        .map(|package| format!("crates/{}/clippy.toml differs", package.name))
        .collect();
    assert_tidy("clippy.toml is the same in all pure crates", &wrong);
}
