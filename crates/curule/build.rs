//! Passes the commit that is built to the compiler.

#![expect(clippy::disallowed_macros, clippy::disallowed_methods, reason = "a build script may block")]

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-env=CURULE_COMMIT={}", commit().as_deref().unwrap_or("unknown"));
}

/// The first digits of the commit; `None` outside a checkout.
fn commit() -> Option<String> {
    let git = |arguments: &[&str]| {
        // With a fixed directory, a repository further up is not taken for ours.
        let output = Command::new("git").args(["--git-dir=../../.git", "rev-parse"]).args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    for file in ["HEAD", "logs/HEAD"] {
        if let Some(path) = git(&["--git-path", file]).filter(|path| Path::new(path).exists()) {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    git(&["--short=8", "HEAD"])
}
