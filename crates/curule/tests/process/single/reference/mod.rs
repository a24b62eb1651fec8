//! Generates `docs/reference` from the tables in the code, and fails if the files differ.
//!
//! `UPDATE_REFERENCE=1 cargo test -p curule --test process reference::` writes them.

mod openapi;
mod routes;

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

const GENERATED: &str = "<!-- Generated from the code: see CONTRIBUTING.md. -->";

#[track_caller]
fn assert_current(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference").join(name);
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        fs::write(&path, text).expect("the docs can be written");
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|stored| stored == text);
    assert!(is_current, "docs/reference/{name} is outdated; run this test with UPDATE_REFERENCE=1");
}

#[test]
fn the_configuration_keys_are_current() {
    let mut text = format!(
        "# Configuration keys\n\n{GENERATED}\n\n[Configuration](configuration.md) says how files are read and checked. A key \
         without a default here is unset, or\nfollows from other keys. `-dev` has other defaults. `[]` stands for a block that \
         may be repeated.\n\n| key | type | default | meaning |\n|---|---|---|---|\n"
    );
    for config::reference::Row { path, kind, default, note } in config::reference::rows() {
        let default = default.map(|value| format!("`{value}`")).unwrap_or_default();
        writeln!(text, "| `{path}` | {kind} | {default} | {note} |").unwrap();
    }
    assert_current("keys.md", &text);
}

/// Appends a command's help, and then that of its subcommands.
fn describe(command: &[&str], text: &mut String, shared: &mut Vec<String>) {
    let output = Command::new(env!("CARGO_BIN_EXE_curule")).args(command).arg("-help").output().expect("it runs");
    let help = String::from_utf8([output.stdout, output.stderr].concat()).expect("it is text");
    let mut own = help.clone();
    if let Some((before, rest)) = help.split_once("HTTP API Options\n") {
        let (options, after) = rest.split_at(rest.find("Subcommands:\n").unwrap_or(rest.len()));
        shared.extend(options.split("\n\n").map(|option| option.trim_matches('\n').to_owned()));
        own = format!("{before}{after}");
    }
    let title = [&["curule"], command].concat().join(" ");
    writeln!(text, "\n## {title}\n\n```text\n{}\n```", own.trim_end()).expect("a string takes it");
    let listed = help.lines().skip_while(|line| !["Available commands are:", "Subcommands:"].contains(line)).skip(1);
    for name in listed.filter_map(|line| line.split_whitespace().next()) {
        describe(&[command, &[name]].concat(), text, shared);
    }
}

#[test]
fn the_commands_are_current() {
    let (mut commands, mut shared) = (String::new(), Vec::new());
    describe(&[], &mut commands, &mut shared);
    shared.retain(|option| !option.is_empty());
    shared.sort();
    shared.dedup();
    let text = format!(
        "# Commands\n\n{GENERATED}\n\nCommands that call an agent take these options, as far as they apply:\n\n```text\n{}\n```\n{commands}",
        shared.join("\n\n")
    );
    assert_current("commands.md", &text);
}
