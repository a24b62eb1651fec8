//! Man pages, one for each command. They are generated from the binary's help, so the two cannot differ.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::VERSION;
use crate::step::output;

/// The headings after which a help text lists commands.
const COMMAND_LISTS: [&str; 2] = ["Available commands are:", "Subcommands:"];

/// The name and the roff source of every page.
pub(super) fn pages(emulator: &[&str], binary: &Path) -> Result<Vec<(String, String)>> {
    let mut pages = Vec::new();
    let mut pending = vec![("curule".to_owned(), "A drop-in replacement for HashiCorp Consul".to_owned())];
    while let Some((command, summary)) = pending.pop() {
        let help =
            output(Command::new("env").args(emulator).arg(binary).args(command.split(' ').skip(1)).arg("-help"))?;
        pending.extend(subcommands(&help).map(|(name, summary)| (format!("{command} {name}"), summary.to_owned())));
        let name = command.replace(' ', "-");
        let text = page(&name, &summary, &help);
        pages.push((name, text));
    }
    Ok(pages)
}

/// The name and summary of each command that a help text lists.
fn subcommands(help: &str) -> impl Iterator<Item = (&str, &str)> {
    let listed = help.lines().skip_while(|line| !COMMAND_LISTS.contains(line)).skip(1);
    listed.filter_map(|line| line.trim().split_once(' ')).map(|(name, summary)| (name, summary.trim()))
}

fn page(name: &str, summary: &str, help: &str) -> String {
    let mut roff = vec![
        format!(".TH {} 1 \"\" \"Curule {VERSION}\"", name.to_uppercase()),
        format!(".SH NAME\n{} \\- {}", escape(name), escape(summary)),
    ];
    let mut section = "";
    for line in help.lines().take_while(|line| !COMMAND_LISTS.contains(line)) {
        let text = escape(line.trim());
        let is_option = section.ends_with("Options");
        if let Some(usage) = text.strip_prefix("Usage: ") {
            roff.push(format!(".SH SYNOPSIS\n{usage}"));
        } else if line.is_empty() {
            roff.extend((section == "Description").then(|| ".PP".to_owned()));
        } else if !line.starts_with(' ') {
            section = line;
            roff.push(format!(".SH {}", text.to_uppercase()));
        } else if is_option && line.starts_with("  -") {
            roff.push(format!(".TP\n.B {text}"));
        } else if section.is_empty() {
            section = "Description";
            roff.push(format!(".SH DESCRIPTION\n{text}"));
        } else {
            roff.push(text);
        }
    }
    roff.extend(subcommands(help).next().map(|_| ".SH COMMANDS".to_owned()));
    for (command, summary) in subcommands(help) {
        roff.push(format!(".TP\n.BR {} (1)\n{}", escape(&format!("{name}-{command}")), escape(summary)));
    }
    roff.push(".SH SEE ALSO\nThe manual in /usr/share/doc/curule.\n".to_owned());
    roff.join("\n")
}

/// Keeps roff from reading text as a request or an escape sequence.
fn escape(text: &str) -> String {
    let guard = if text.starts_with(['.', '\'']) { "\\&" } else { "" };
    format!("{guard}{}", text.replace('\\', "\\e").replace('-', "\\-"))
}

#[cfg(test)]
mod tests {
    use super::page;

    #[test]
    fn help_becomes_sections_and_stays_text() {
        let help = "Usage: curule kv [options]\n\n  Reads\n  .hcl files.\n\nCommand Options\n\n  -sep=<string>\n     \
                    Not \\n.\n\nSubcommands:\n    get    Reads a key";
        let page = page("curule-kv", "Keys", help);
        for part in [
            ".SH NAME\ncurule\\-kv \\- Keys\n.SH SYNOPSIS\ncurule kv [options]\n",
            ".SH DESCRIPTION\nReads\n\\&.hcl files.\n",
            ".SH COMMAND OPTIONS\n.TP\n.B \\-sep=<string>\nNot \\en.\n",
            ".SH COMMANDS\n.TP\n.BR curule\\-kv\\-get (1)\nReads a key\n",
        ] {
            assert!(page.contains(part), "{part:?} is missing in:\n{page}");
        }
    }
}
