//! The archives for other systems than this one.

use std::fs;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::tree::{MODIFIED, PROGRAM, Tree};
use super::{VERSION, add_manual, debian, installed_files};
use crate::cross::{ARM_ROOT, Target};
use crate::install::debian_packages;
use crate::step::{output, run};

/// Packages `binary`, or else a fully optimized build.
pub(crate) fn for_other(target: Target, binary: Option<&str>) -> Result<()> {
    let binary = binary.map_or_else(|| target.build("dist"), |path| Ok(PathBuf::from(path)))?;
    let content = fs::read(&binary).with_context(|| format!("cannot read {}", binary.display()))?;
    ensure!(is_for(target, &content), "{} is not a program for {}", binary.display(), target.name());
    let dir = absolute("target/packages")?;
    fs::create_dir_all(&dir)?;
    let name = format!("curule_{VERSION}_{}", target.name().trim_start_matches("linux_"));
    let path = |extension| dir.join(format!("{name}.{extension}"));
    let written = match target {
        Target::LinuxArm => {
            debian_packages(&["qemu-user", "libc6-arm64-cross", "binutils"], "the man pages are made with it")?;
            let root = installed_files(&binary, &["qemu-aarch64", "-L", ARM_ROOT])?;
            root.tarball(&name, &path("tar.gz"))?;
            debian::build(&root, "arm64", &arm_libraries(&binary)?, &path("deb"))?;
            vec![path("tar.gz"), path("deb")]
        }
        Target::MacArm | Target::MacIntel => {
            let root = Tree::new()?;
            root.write("bin/curule", content, PROGRAM)?;
            root.link("bin/consul", "curule")?;
            add_manual(&root, "share/doc/curule/")?;
            root.tarball(&name, &path("tar.gz"))?;
            vec![path("tar.gz")]
        }
        Target::Windows => {
            debian_packages(&["zip"], "the archive is made with it")?;
            let root = Tree::new()?;
            root.write("curule.exe", content, PROGRAM)?;
            add_manual(&root, "")?;
            // `zip` would add to an older archive.
            let script =
                r#"rm -f "$0" && find . -exec touch -d "@$1" {} + && find . -type f | sort | zip -q -X -@ "$0""#;
            run(Command::new("sh").args(["-c", script]).arg(path("zip")).arg(MODIFIED).current_dir(root.path("")))?;
            vec![path("zip")]
        }
    };
    written.iter().for_each(|path| println!("{}", path.display()));
    Ok(())
}

/// Looks at the kind of file and its processor.
fn is_for(target: Target, binary: &[u8]) -> bool {
    match target {
        Target::LinuxArm => binary.starts_with(b"\x7fELF") && binary.get(18) == Some(&0xb7),
        Target::Windows => binary.starts_with(b"MZ"),
        Target::MacArm => binary.starts_with(b"\xcf\xfa\xed\xfe\x0c"),
        Target::MacIntel => binary.starts_with(b"\xcf\xfa\xed\xfe\x07"),
    }
}

/// `dpkg-shlibdeps` knows only the libraries of this machine.
fn arm_libraries(binary: &Path) -> Result<String> {
    let needed = output(Command::new("readelf").arg("--version-info").arg(binary))?;
    let minor = |word: &str| word.strip_prefix("GLIBC_2.")?.split('.').next()?.parse::<u32>().ok();
    let newest = needed.split_whitespace().filter_map(minor).max().context("the binary does not use glibc")?;
    Ok(format!("libc6 (>= 2.{newest}), libgcc-s1"))
}
