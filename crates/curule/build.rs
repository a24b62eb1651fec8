//! Linker options that make an idle agent smaller, each used only where a program linked with it runs.
//!
//! Most of an idle agent's memory is its own code, and calling one function makes a whole page resident. `order.ld`
//! lists the functions that an agent calls while it starts and idles (`cargo xtask order` updates it). The linker puts
//! them next to each other, so that they take a fraction of the pages. Names that no longer exist, because the code or
//! the compiler changed, are ignored and only reduce the gain.

use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=order.ld");
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    if variable("PROFILE") != "release" || variable("TARGET") != variable("HOST") {
        return;
    }
    let order = PathBuf::from(variable("CARGO_MANIFEST_DIR")).join("order.ld");
    let options = [
        // Relocations in a few pages instead of many.
        "-Wl,-z,pack-relative-relocs".to_owned(),
        format!("-Wl,--no-warn-symbol-ordering,--symbol-ordering-file={}", order.display()),
    ];
    for option in options {
        if works(&variable("RUSTC"), Path::new(&variable("OUT_DIR")), &option) {
            println!("cargo:rustc-link-arg-bins={option}");
        }
    }
}

/// Whether the linker knows the option, and this machine can run the resulting binary.
fn works(rustc: &str, dir: &Path, option: &str) -> bool {
    let (source, program) = (dir.join("probe.rs"), dir.join("probe"));
    if std::fs::write(&source, "fn main() { println!(\"{}\", std::process::id()); }").is_err() {
        return false;
    }
    let mut link = Command::new(rustc);
    link.arg(&source).arg("-o").arg(&program).arg("-C").arg(format!("link-arg={option}"));
    link.output().is_ok_and(|linked| linked.status.success())
        && Command::new(&program).output().is_ok_and(|ran| ran.status.success())
}
