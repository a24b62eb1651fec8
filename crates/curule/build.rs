//! Passes the commit that is built, and its date, to the compiler.

#![expect(clippy::disallowed_macros, clippy::disallowed_methods, reason = "a build script may block")]

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-env=CURULE_COMMIT={}", commit().as_deref().unwrap_or("unknown"));
    println!("cargo:rustc-env=CURULE_DATE={}", date().as_deref().unwrap_or("1970-01-01T00:00:01Z"));
}

/// `None` outside a checkout.
fn git(arguments: &[&str]) -> Option<String> {
    // With a fixed directory, a repository further up is not taken for ours.
    let output = Command::new("git").arg("--git-dir=../../.git").args(arguments).env("TZ", "UTC").output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn date() -> Option<String> {
    git(&["log", "-1", "--no-show-signature", "--format=%cd", "--date=format-local:%Y-%m-%dT%H:%M:%SZ"])
}

/// The first digits of the commit.
fn commit() -> Option<String> {
    for file in ["HEAD", "logs/HEAD"] {
        if let Some(path) = git(&["rev-parse", "--git-path", file]).filter(|path| Path::new(path).exists()) {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}
