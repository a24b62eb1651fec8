//! The page of guarantees names tests that exist, and at least one in each section.

use std::fs;

use crate::assert_tidy;
use crate::tree::root;

const PAGE: &str = "docs/reference/guarantees.md";

fn page() -> String {
    fs::read_to_string(root().join(PAGE)).expect("it is in the repository")
}

/// The name and the file of each link that has code as its text and a source file as its target.
fn named_tests(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split("[`").skip(1).filter_map(|link| {
        let (name, rest) = link.split_once('`')?;
        let (file, _) = rest.strip_prefix("](")?.split_once(')')?;

        [".rs", ".py"].iter().any(|extension| file.ends_with(extension)).then_some((name, file))
    })
}

fn exists(name: &str, file: &str) -> bool {
    let target = root().join(PAGE).with_file_name(file);
    let source = fs::read_to_string(target).unwrap_or_default();

    ["fn", "def"].iter().any(|keyword| source.contains(&format!("{keyword} {name}(")))
}

#[test]
fn named_tests_exist() {
    let text = page();

    let missing = named_tests(&text).filter(|(name, file)| !exists(name, file));
    let wrong: Vec<_> = missing.map(|(name, file)| format!("{name} in {file}")).collect();

    assert_tidy(&format!("{PAGE} names these tests, which do not exist. Link the ones that replace them:"), &wrong);
}

#[test]
fn each_section_names_a_test() {
    let text = page();

    let untested = text.split("\n## ").skip(1).filter(|section| named_tests(section).next().is_none());
    let wrong: Vec<_> = untested.filter_map(|section| section.lines().next()).map(str::to_owned).collect();

    assert_tidy(&format!("These sections of {PAGE} name no test. Link one after each promise:"), &wrong);
}
