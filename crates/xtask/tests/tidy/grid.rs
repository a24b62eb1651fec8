//! A concept has the same name in three crates: `state/src/<concept>` defines what it means, `api/src/<concept>/`
//! contains its HTTP routes, and `cli/src/<concept>/` its commands.

use std::fs;

use crate::assert_tidy;
use crate::tree::{root, sources};

/// The folder of `api` that is not a concept: it processes the requests of all concepts.
const PIPELINE: &str = "http";
/// Concepts without replicated state of their own: they are about the agent, the servers, or other concepts.
const API_ONLY: [&str; 5] = ["agent", "debug", "operator", "status", "ui"];
/// Concepts with commands only, which send requests that belong to other concepts or to Envoy.
const CLI_ONLY: [&str; 3] = ["connect", "lock", "troubleshoot"];

fn folders(of: &str) -> Vec<String> {
    let entries = fs::read_dir(root().join(of)).expect("the crate is there");
    let entries = entries.map(|entry| entry.expect("the directory can be read"));
    let mut names: Vec<String> = entries
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

fn has(path: &str) -> bool {
    root().join(path).exists()
}

#[test]
fn api_concepts_exist_in_state() {
    let mut wrong = Vec::new();
    for concept in folders("crates/api/src") {
        let concept = concept.as_str();
        if concept == PIPELINE {
            continue;
        }
        if !has(&format!("crates/api/src/{concept}/http.rs")) && !has(&format!("crates/api/src/{concept}/http")) {
            wrong.push(format!("api/src/{concept} has no http"));
        }
        let home = format!("crates/state/src/{concept}");
        if !API_ONLY.contains(&concept) && !has(&home) && !has(&format!("{home}.rs")) {
            wrong.push(format!("api/src/{concept} has no home of the same name in state"));
        }
    }
    assert_tidy("a concept has two homes of the same name", &wrong);
}

#[test]
fn cli_concepts_exist_in_api() {
    let wrong: Vec<String> = folders("crates/cli/src")
        .into_iter()
        .filter(|concept| !CLI_ONLY.contains(&concept.as_str()) && !has(&format!("crates/api/src/{concept}")))
        .map(|concept| format!("cli/src/{concept} has no folder of the same name in api"))
        .collect();
    assert_tidy("commands are filed under the concept of their routes", &wrong);
}

#[test]
fn folders_have_module_docs() {
    let mut wrong = Vec::new();
    for of in ["crates/state/src", "crates/api/src", "crates/cli/src"] {
        for folder in folders(of) {
            let path = format!("{of}/{folder}/mod.rs");
            match sources().iter().find(|source| source.path == path) {
                None => wrong.push(format!("{path} is missing")),
                // The docs of a concept in `state` say at least what it is and what is always true of it.
                Some(source) if of.contains("state") => {
                    let doc = source.text.lines().take_while(|line| line.starts_with("//!")).count();
                    if doc < 3 {
                        wrong.push(format!("{path}: {doc} lines of doc do not say what is always true"));
                    }
                }
                Some(_) => {}
            }
        }
    }
    assert_tidy("a concept's folder opens with what it is", &wrong);
}
