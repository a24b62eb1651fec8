//! Builds for other systems, and the static one, on Debian or Ubuntu. The missing tools are installed.

use std::fs;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::install::debian_packages;
use crate::python;
use crate::step::{cargo, output, run, shell};

const DIR: &str = "target/platforms";
/// Only musl's `memcpy` for x86-64 has this second name.
const MUSL_MEMCPY_ALIAS: &str = "__memcpy_fwd";
/// Where Debian puts the C library for ARM.
pub(crate) const ARM_ROOT: &str = "/usr/aarch64-linux-gnu";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    LinuxArm,
    Windows,
    MacArm,
    MacIntel,
}

impl Target {
    const ALL: [Target; 4] = [Target::LinuxArm, Target::Windows, Target::MacArm, Target::MacIntel];

    pub(crate) fn named(name: &str) -> Result<Target> {
        let known = Target::ALL.map(Target::name).join(", ");
        let found = Target::ALL.into_iter().find(|target| target.name() == name);
        found.with_context(|| format!("no such system: {name:?}. These are known: {known}"))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Target::LinuxArm => "linux_arm64",
            Target::Windows => "windows_amd64",
            Target::MacArm => "darwin_arm64",
            Target::MacIntel => "darwin_amd64",
        }
    }

    fn triple(self) -> &'static str {
        match self {
            Target::LinuxArm => "aarch64-unknown-linux-gnu",
            Target::Windows => "x86_64-pc-windows-gnu",
            Target::MacArm => "aarch64-apple-darwin",
            Target::MacIntel => "x86_64-apple-darwin",
        }
    }

    /// Builds the binary with the profile `dev` or `dist`, and returns its path.
    pub(crate) fn build(self, profile: &str) -> Result<PathBuf> {
        let mut build = if matches!(self, Target::MacArm | Target::MacIntel) {
            let mut build = self.cargo("rustc")?;
            // Apple's SDK may be used only on its machines. These files name the few functions that the linker needs.
            build.args(["--profile", profile, "-p", "curule", "--"]);
            let stubs = absolute("packaging/macos")?;
            build.args(["framework", "native"].map(|kind| format!("-L{kind}={}", stubs.display())));
            build
        } else {
            let mut build = self.cargo("build")?;
            build.args(["--profile", profile]);
            build
        };
        run(&mut build)?;
        let name = if self == Target::Windows { "curule.exe" } else { "curule" };
        let dir = Path::new(DIR).join(self.triple()).join(if profile == "dev" { "debug" } else { profile });
        Ok(absolute(dir.join(name))?)
    }

    /// A subcommand of Cargo for this target.
    pub(crate) fn cargo(self, subcommand: &str) -> Result<Command> {
        let triple = self.triple();
        add_standard_library(triple)?;

        let mut command = cargo(subcommand);
        match self {
            Target::LinuxArm => {
                debian_packages(&["gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross", "qemu-user"], "ARM needs it")?;
                command.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc");
                command.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER", format!("qemu-aarch64 -L {ARM_ROOT}"));
            }
            Target::Windows => debian_packages(&["gcc-mingw-w64-x86-64", "nasm"], "Windows needs it")?,
            Target::MacArm | Target::MacIntel => {
                let python = python_with_zig()?;
                command = Command::new(python.with_file_name("cargo-zigbuild"));
                command.arg(subcommand).env("CARGO_ZIGBUILD_PYTHON_PATH", python);
            }
        }
        command.args(["--locked", "--target", triple, "--target-dir", DIR]);
        Ok(command)
    }
}

/// Builds a fully optimized binary for this machine that needs no C library, and returns its path.
pub(crate) fn static_binary() -> Result<PathBuf> {
    let triple = format!("{}-unknown-linux-musl", std::env::consts::ARCH);
    add_standard_library(&triple)?;
    debian_packages(&["musl-tools"], "the binary is linked with musl")?;

    let mut build = cargo("rustc --locked --profile dist -p curule --bin curule");
    build.args(["--target", &triple, "--target-dir", DIR]);
    if cfg!(target_arch = "x86_64") {
        build.args(["--", "-lstatic=copying", "-L"]).arg(copying_library()?);
    }
    run(&mut build)?;

    let binary = Path::new(DIR).join(triple).join("dist/curule");
    let symbols = output(Command::new("nm").arg(&binary))?;
    ensure!(!symbols.contains(MUSL_MEMCPY_ALIAS), "the linker has taken musl's slow memcpy");
    Ok(binary)
}

/// Builds a library with `memcpy` and `memmove` from Zig's runtime, and returns its directory.
///
/// On x86-64, musl needs over ten times as long for short copies. That is a tenth of a busy server's CPU time. A link with
/// Zig itself would lose the symbols and address randomization.
fn copying_library() -> Result<PathBuf> {
    let python = python_with_zig()?;
    let dir = absolute(Path::new(DIR).join("copying"))?;
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("copying.zig"), "")?;

    let zig = "-m ziglang build-obj copying.zig -target x86_64-linux-musl -OReleaseFast -fcompiler-rt -fPIC -fstrip -ffunction-sections";
    run(Command::new(python).args(zig.split(' ')).current_dir(&dir))?;
    run(shell("objcopy -G memcpy -G memmove copying.o && ar rcs libcopying.a copying.o").current_dir(&dir))?;
    Ok(dir)
}

fn python_with_zig() -> Result<PathBuf> {
    Ok(absolute(python::environment("zig", &["cargo-zigbuild==0.25.1", "ziglang==0.17.1"], "ziglang")?)?)
}

fn add_standard_library(triple: &str) -> Result<()> {
    let libraries = output(Command::new("rustc").args(["--print=target-libdir", "--target", triple]))?;
    if Path::new(&libraries).exists() {
        return Ok(());
    }

    run(Command::new("rustup").args(["target", "add", triple]))
}
