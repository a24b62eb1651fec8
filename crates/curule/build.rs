//! The commit that is built, and linker options that make the binary and an idle agent smaller. Each option is used only
//! where a program linked with it runs.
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
    println!("cargo:rerun-if-changed=compress-symbols.sh");
    println!("cargo:rustc-env=CURULE_COMMIT={}", commit().as_deref().unwrap_or("unknown"));
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    if variable("PROFILE") != "release" || variable("TARGET") != variable("HOST") {
        return;
    }
    let (sources, out) = (variable("CARGO_MANIFEST_DIR"), PathBuf::from(variable("OUT_DIR")));
    // Next to the binary.
    let with_symbols = out.join("../../../curule-with-symbols");
    let options: [&[&str]; _] = [
        // Relocations in a few pages instead of many.
        &["-Wl,-z,pack-relative-relocs"],
        // Many instances of generic functions have the same code.
        &["-Wl,--icf=all"],
        &[&format!("-Wl,--no-warn-symbol-ordering,--symbol-ordering-file={sources}/order.ld")],
        &["-wrapper", &format!("sh,{sources}/compress-symbols.sh,{}", with_symbols.display())],
    ];
    for argument in options.into_iter().filter(|option| works(&variable("RUSTC"), &out, option)).flatten() {
        println!("cargo:rustc-link-arg-bins={argument}");
    }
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

/// Whether the linker knows the option, and this machine can run the resulting binary.
fn works(rustc: &str, dir: &Path, option: &[&str]) -> bool {
    let (source, program) = (dir.join("probe.rs"), dir.join("probe"));
    if std::fs::write(&source, "fn main() { println!(\"{}\", std::process::id()); }").is_err() {
        return false;
    }
    let mut link = Command::new(rustc);
    link.arg(&source).arg("-o").arg(&program).args(option.iter().map(|argument| format!("-Clink-arg={argument}")));
    link.output().is_ok_and(|linked| linked.status.success())
        && Command::new(&program).output().is_ok_and(|ran| ran.status.success())
}
