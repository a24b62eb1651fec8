//! Shell completion. As with Consul, `complete -C curule curule` makes the shell run the binary itself, with the
//! unfinished command line in `COMP_LINE` and the cursor's position in `COMP_POINT`.

pub(crate) mod install;

use std::collections::BTreeSet;
use std::env;

use cli::commands;
use cli::completion::Names;

use crate::commands::ADDED;

/// The command line up to the cursor, if a shell is asking for completions.
pub(crate) fn requested_line() -> Option<String> {
    let line = env::var("COMP_LINE").ok().filter(|line| !line.is_empty())?;
    let cursor = env::var("COMP_POINT").ok().and_then(|point| point.parse().ok()).unwrap_or(usize::MAX);
    Some(line.chars().take(cursor).collect())
}

/// The commands, flags, services or keys that complete the last word of `line`. `look_up` asks the agent.
pub(crate) fn candidates(line: &str, look_up: impl Fn(&Names) -> Vec<String>) -> BTreeSet<String> {
    let Some((finished, word)) = line.rsplit_once(char::is_whitespace) else { return BTreeSet::new() };
    let words: Vec<String> = finished.split_whitespace().skip(1).map(str::to_owned).collect();
    let plain = words.iter().take_while(|word| !word.starts_with('-')).count();

    let is_command = |length: &usize| commands::find(ADDED, &words[..*length].join(" ")).is_some();
    let length = (1..=plain).rev().find(is_command).unwrap_or(plain);
    let path = words[..length].join(" ");

    let all = if word.starts_with('-') {
        flags(&path)
    } else if let Some(names) = Names::of(&path, &words[length..], word) {
        look_up(&names)
    } else {
        subcommands(&words[..plain].join(" "))
    };
    all.into_iter().filter(|candidate| candidate.starts_with(word)).collect()
}

fn subcommands(path: &str) -> Vec<String> {
    let paths = commands::all(ADDED).map(|command| command.path).chain(["agent"]);
    let split = paths.map(|other| other.rsplit_once(' ').unwrap_or(("", other)));
    split.filter(|(parent, _)| *parent == path).map(|(_, name)| name.to_owned()).collect()
}

fn flags(path: &str) -> Vec<String> {
    let flags = match path {
        "agent" => config::flags::all(),
        _ => commands::find(ADDED, path).map(|command| command.flags.concat()).unwrap_or_default(),
    };
    flags.iter().filter(|flag| !flag.is_hidden).map(|flag| format!("-{}", flag.name)).collect()
}

#[cfg(test)]
mod tests {
    use super::candidates;

    #[test]
    fn commands_flags_and_names_are_completed() {
        for (line, expected) in [
            ("consul key", "keygen keyring"),
            ("consul a", "acl agent"),
            ("consul  kv ", "delete diff export get history import purge put retention rollback"),
            ("consul kv get -token x -rec", "-recurse"),
            ("consul agent -bootstrap", "-bootstrap -bootstrap-expect"),
            ("consul kv get -recurse w", "web"),
            ("consul kv get -token ", ""),
            ("consul kv put key ", ""),
            ("consul catalog history ", "db web"),
            ("consul catalog history web -si", "-since"),
            ("consul unknown -", ""),
            ("consul", ""),
        ] {
            let found = candidates(line, |_| vec!["db".to_owned(), "web".to_owned()]);
            assert_eq!(Vec::from_iter(found).join(" "), expected, "{line}");
        }
    }
}
