//! Replaces this process with Envoy.
//!
//! Invariants: the bootstrap configuration, which contains the token, is in no named file and on no command line.

use std::convert::Infallible;
use std::process::Command;

use go::flags::Parsed;
use platform::{Feature, programs};
use xds::Version;

/// Without one of these options, hot restart is turned off, so that several proxies can run on one machine.
const HOT_RESTART: [&str; 5] =
    ["--disable-hot-restart", "--drain-time-s", "--hot-restart-version", "--parent-shutdown-time-s", "--restart-epoch"];

/// The program to run, if its version is supported.
pub(super) fn binary(parsed: &Parsed) -> Result<&str, String> {
    const HINT: &str = "To run it anyway, use -ignore-envoy-compatibility.";
    Feature::StartingEnvoy.require().map_err(|error| error.to_string())?;
    let binary = Some(parsed.text("envoy-binary")).filter(|path| !path.is_empty()).unwrap_or("envoy");
    if parsed.bool("ignore-envoy-compatibility") {
        return Ok(binary);
    }
    let output = Command::new(binary).arg("--version").output();
    let output = output.map_err(|error| format!("Couldn't find envoy binary: {binary}: {}", go::reason(&error)))?;
    // It prints `<path>  version: <commit>/1.38.3/Clean/RELEASE/BoringSSL`.
    let text = String::from_utf8_lossy(&output.stdout);
    let words = text.rsplit("version:").next().unwrap_or_default().split(['/', ' ']);
    let version = words.filter(|word| word.contains('.')).find_map(Version::parse);
    let version = version.ok_or_else(|| format!("Couldn't get envoy version from `{binary} --version`. {HINT}"))?;
    version.check_supported().map_err(|error| format!("{error}. {HINT}"))?;
    Ok(binary)
}

pub(super) fn exec(binary: &str, bootstrap: &str, arguments: &[String]) -> Result<Infallible, String> {
    let error = programs::exec_with_secret_file(bootstrap.as_bytes(), |path| {
        let mut command = Command::new(binary);
        command.args(["--config-path", path]);
        if !arguments.iter().any(|argument| HOT_RESTART.iter().any(|option| argument.starts_with(option))) {
            command.arg("--disable-hot-restart");
        }
        command.args(arguments);
        command
    });
    Err(format!("Failed to exec envoy: {binary}: {}", go::reason(&error)))
}
