//! `-autocomplete-install` and `-autocomplete-uninstall`: one line in the start-up file of each shell that the user has.

#![expect(clippy::disallowed_methods, reason = "no agent runs")]

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use cli::Io;

/// Marks our lines, so that they are found again after the program has moved.
const MARK: &str = "# added by -autocomplete-install for";

/// Returns the exit code if the arguments ask for one of the two.
pub(crate) fn run(name: &str, arguments: &[String], io: &mut Io) -> Option<u8> {
    let [flag] = arguments else { return None };
    let installs = match flag.strip_prefix('-')?.trim_start_matches('-') {
        "autocomplete-install" => true,
        "autocomplete-uninstall" => false,
        _ => return None,
    };

    Some(match change_all(name, installs, io) {
        Ok(()) => 0,
        Err(error) => {
            io.complain(format_args!("Error: {error}"));
            1
        }
    })
}

fn change_all(name: &str, installs: bool, io: &mut Io) -> Result<(), String> {
    let home = io.environment.get("HOME").filter(|home| !home.is_empty()).ok_or("HOME is not set")?;
    let program = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    let program = program.to_string_lossy();
    if !format!("{program}{name}").chars().all(|c| go::is_alphanumeric(c) || "/-_.+@".contains(c)) {
        return Err(format!("a shell would need quotes for the path {program:?}"));
    }

    let files = start_up_files(Path::new(home), name, &program);
    if files.is_empty() {
        return Err(format!("{home} has no .bashrc, .bash_profile, .zshrc or .config/fish/config.fish"));
    }

    let mark = format!(" {MARK} {name}");
    for (path, line) in files {
        let changed = change(&path, installs.then_some(&line), &mark);
        let done = match (changed.map_err(|error| format!("{}: {}", path.display(), go::reason(&error)))?, installs) {
            (true, true) => "completion is installed. It works in new shells",
            (false, true) => "completion is installed already",
            (true, false) => "completion is removed",
            (false, false) => "completion was not installed",
        };
        io.say(format_args!("{}: {done}.", path.display()));
    }
    Ok(())
}

/// The files that exist, each with its line.
fn start_up_files(home: &Path, name: &str, program: &str) -> Vec<(PathBuf, String)> {
    let bash = format!("complete -o default -C {program} {name}");
    let zsh =
        format!("autoload -U +X compinit bashcompinit; (( $+functions[compdef] )) || compinit; bashcompinit; {bash}");
    let fish =
        format!("complete -c {name} -a '(env COMP_LINE=(commandline --cut-at-cursor --current-process) {program})'");

    let shells: [(&[&str], String); 3] =
        [(&[".bashrc", ".bash_profile"], bash), (&[".zshrc"], zsh), (&[".config/fish/config.fish"], fish)];
    let existing = |names: &[&str]| names.iter().map(|name| home.join(name)).find(|path| path.is_file());
    shells.into_iter().filter_map(|(names, line)| Some((existing(names)?, line))).collect()
}

/// Leaves the file with this marked line, or with none. Returns whether it has changed.
fn change(path: &Path, line: Option<&str>, mark: &str) -> io::Result<bool> {
    let old = fs::read(path)?;
    let wanted = line.map(|line| format!("{line}{mark}\n"));
    let (ours, others): (Vec<&[u8]>, Vec<&[u8]>) =
        old.split_inclusive(|byte| *byte == b'\n').partition(|line| line.trim_ascii_end().ends_with(mark.as_bytes()));
    if ours.concat() == wanted.as_deref().unwrap_or_default().as_bytes() {
        return Ok(false);
    }

    let rest = others.concat();
    if !ours.is_empty() {
        // The file may be a link, so it is written in place. It is not emptied first, in case the disk is full.
        let mut file = OpenOptions::new().write(true).open(path)?;
        file.write_all(&rest)?;
        file.set_len(rest.len() as u64)?;
    }
    if let Some(wanted) = wanted {
        let line_break = if rest.is_empty() || rest.ends_with(b"\n") { "" } else { "\n" };
        OpenOptions::new().append(true).open(path)?.write_all(format!("{line_break}{wanted}").as_bytes())?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::change;

    #[test]
    fn only_our_line_is_added_replaced_and_removed() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join(".bashrc");
        fs::write(&path, b"mine \xff").unwrap();

        for (line, has_changed, text) in [
            (Some("one"), true, &b"mine \xff\none # us\n"[..]),
            (Some("one"), false, b"mine \xff\none # us\n"),
            (Some("moved"), true, b"mine \xff\nmoved # us\n"),
            (None, true, b"mine \xff\n"),
            (None, false, b"mine \xff\n"),
        ] {
            assert_eq!(change(&path, line, " # us").unwrap(), has_changed);
            assert_eq!(fs::read(&path).unwrap(), text);
        }
    }
}
