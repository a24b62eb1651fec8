//! Reports tests that cannot run on this machine.

use std::io::Write as _;

/// What a test needs.
#[derive(Debug, Clone, Copy)]
pub enum Missing<'a> {
    /// A program that `cargo xtask tools` installs into the checkout.
    Tool(&'a str),
    /// A package of Debian.
    Package(&'a str),
    /// Network or mount namespaces.
    Namespaces,
    /// Anything else, with the way to get it.
    Other(&'a str),
}

/// The calling test must return then. The line bypasses the test runner's capture, and `cargo xtask test` counts it.
pub fn skipped(missing: Missing<'_>) {
    let reason = match missing {
        Missing::Tool(name) => format!("{name} is missing; run `cargo xtask tools`"),
        Missing::Package(name) => format!("{name} is missing or cannot be used; run `sudo apt-get install {name}`"),
        Missing::Namespaces => {
            "no namespaces; run `sudo apt-get install iproute2 util-linux`, and allow user namespaces".to_owned()
        }
        Missing::Other(reason) => reason.to_owned(),
    };
    let line = format!("SKIPPED {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));

    // If standard error is closed, there is nowhere to report this.
    let _ = std::io::stderr().write_all(line.as_bytes());
}
