//! The result of `migrate check`.

use std::collections::BTreeSet;

use serde::Serialize;

/// Sentences for the operator, by their consequence.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Findings {
    /// What would stop working.
    pub(super) blockers: BTreeSet<String>,
    /// What could not be read, and may hide a blocker.
    pub(super) unchecked: BTreeSet<String>,
    /// What needs care during the move.
    pub(super) warnings: BTreeSet<String>,
    pub(super) notes: BTreeSet<String>,
}

impl Findings {
    pub(super) fn is_ready(&self) -> bool {
        self.blockers.is_empty() && self.unchecked.is_empty()
    }

    pub(super) fn text(&self) -> String {
        let sections = [
            ("Found", &self.notes),
            ("Warnings", &self.warnings),
            ("Not checked", &self.unchecked),
            ("Blockers", &self.blockers),
        ];
        let mut text = String::new();
        for (title, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
            text.extend([title, ":\n"]);
            text.extend(lines.iter().flat_map(|line| ["  - ", line, "\n"]));
            text.push('\n');
        }
        text + match (self.blockers.is_empty(), self.unchecked.is_empty()) {
            (false, _) => "The move is blocked.",
            (true, false) => "The check is incomplete.",
            (true, true) => "Nothing blocks the move.",
        }
    }
}

/// The first few names, and the number of the others.
pub(super) fn some_of(names: &BTreeSet<&str>) -> String {
    const SHOWN_MAX: usize = 10;
    let shown = names.iter().take(SHOWN_MAX).map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(SHOWN_MAX) {
        0 => shown,
        others => format!("{shown} and {others} more"),
    }
}
