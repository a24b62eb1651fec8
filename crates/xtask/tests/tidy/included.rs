//! A test in a file that nothing includes never runs, and no tool says so.

use crate::assert_tidy;
use crate::tree::{Source, python_tests, root, sources};

/// Cargo builds each file in these folders by itself.
const TARGET_FOLDERS: [&str; 4] = ["tests", "examples", "benches", "src/bin"];

fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').expect("it is in a folder")
}

fn is_included(source: &Source) -> bool {
    let module = source.path.trim_end_matches(".rs").trim_end_matches("/mod");
    let (dir, name) = split(module);
    let in_crate = dir.splitn(3, '/').nth(2).unwrap_or_default();
    if matches!(name, "lib" | "main" | "build") || TARGET_FOLDERS.contains(&in_crate) {
        return true;
    }

    let declaration = format!("mod {name};");
    let attribute = format!("path = \"{}\")]", &source.path[dir.len() + 1..]);
    let is_parent = |other: &&Source| split(&other.path).0 == dir || other.path.strip_suffix(".rs") == Some(dir);
    let declares = |line: &str| (line.ends_with(&declaration) || line.ends_with(&attribute)) && !line.contains("//");
    sources().iter().filter(is_parent).any(|parent| parent.text.lines().any(declares))
}

#[test]
fn each_rust_file_is_compiled() {
    let lost = sources().iter().filter(|source| source.path.starts_with("crates/") && !is_included(source));
    assert_tidy("add a `mod` line for this file", &Vec::from_iter(lost.map(|source| source.path.clone())));
}

/// A step names the folder, or puts its name into a format string. Python's runner also enters the packages of its folder.
fn has_step(dir: &str) -> bool {
    let (parent, name) = dir.rsplit_once('/').unwrap_or_default();
    let spellings = [[format!("\"{dir}\""), String::new()], [format!("{parent}/{{"), format!("\"{name}\"")]];
    let names_it = |text: &str| spellings.iter().any(|parts| parts.iter().all(|part| text.contains(part)));
    let is_named = sources().iter().any(|it| it.path.starts_with("crates/xtask/src/") && names_it(&it.text));

    is_named || root().join(dir).join("__init__.py").exists() && has_step(parent)
}

#[test]
fn each_python_test_has_a_step() {
    let is_lost = |path: &String| split(path).1.starts_with("test_") && !has_step(split(path).0);
    let lost = python_tests().into_iter().map(|source| source.path).filter(is_lost);

    assert_tidy("add a step for this folder to crates/xtask", &Vec::from_iter(lost));
}
